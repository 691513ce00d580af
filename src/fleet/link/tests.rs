//! Real links on loopback, under rosters that the tests change.
#![expect(clippy::disallowed_methods, reason = "sockets of the test's own")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_base::background::Background;
use holdfast_base::sync::lock;
use holdfast_base::tls::certificate::OPERATOR_NAME;
use holdfast_base::tls::cluster_ca::Authority;
use holdfast_cluster::net::Listener;
use holdfast_cluster::node_name;
use holdfast_core::queue::feature_level::NEWEST;
use holdfast_core::queue::fleet::{Contact, FleetMember, Roster};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::frame::{Frame, FrameWriter, Kind};
use super::trust::{Identity, View};
use super::{Link, LinkError, Service};

const PATIENCE: Duration = Duration::from_secs(20);

struct Node {
    link: Arc<Link>,
    view: Arc<Mutex<Option<View>>>,
    authority: Authority,
    address: String,
}

fn identity(authority: &Authority, name: &str) -> Identity {
    let (certificate, key) = authority.issue(vec![name.into()], "test", 1).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    Identity::new(&[], chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap()
}

impl Node {
    /// Starts node 2 of a cluster. It echoes `Copy` after the first byte's hundredths of a second.
    async fn start(name: &str) -> Node {
        let view = Arc::new(Mutex::new(None));
        let authority = Authority::generate(name).unwrap();
        let shared = view.clone();
        let link =
            Link::with_view(Box::new(move || lock(&shared).clone()), 2, Background::new(Arc::new(|_| {})));
        link.set_identity(identity(&authority, &node_name(2)));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        link.accept_from(address, Listener::Tcp(listener));
        link.serve(
            Service::Copy,
            Arc::new(|_, request: Bytes| {
                Box::pin(async move {
                    tokio::time::sleep(Duration::from_millis(10 * u64::from(request[0]))).await;
                    request
                })
            }),
        );
        link.serve(Service::Bulk, Arc::new(|_, _| Box::pin(std::future::pending())));
        Node { link, view, authority, address: address.to_string() }
    }

    fn member(&self, name: &str) -> FleetMember {
        let authorities = vec![self.authority.certificate().der().to_vec()];
        let contact = Contact { version: 1, authorities, nodes: [(2, self.address.clone())].into() };
        FleetMember { name: name.into(), contact, ..FleetMember::default() }
    }

    fn edit(&self, change: impl FnOnce(&mut View)) {
        change(lock(&self.view).as_mut().unwrap());
    }

    /// Waits until this node has recorded a refusal with these words.
    async fn has_refused(&self, words: &str) {
        let recorded = async {
            while !self.link.refusals().iter().any(|refusal| refusal.contains(words)) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(
            tokio::time::timeout(PATIENCE, recorded).await.is_ok(),
            "{words}: {:?}",
            self.link.refusals()
        );
    }

    async fn call(&self, service: Service, request: &[u8]) -> Result<Bytes, LinkError> {
        self.link.call(0, 2, service, Bytes::copy_from_slice(request), PATIENCE).await
    }
}

/// Returns `la`, which answers, and `lv`, which calls.
async fn fleet() -> (Node, Node) {
    let la = Node::start("la").await;
    let lv = Node::start("lv").await;
    let mut roster = Roster::found(7, "us".into(), la.member("la"));
    roster.invite(lv.member("lv")).unwrap();
    for (own, node) in [(0, &la), (1, &lv)] {
        *lock(&node.view) = Some(View { own, level: NEWEST, roster: roster.clone() });
    }
    (la, lv)
}

fn lv_of(view: &mut View) -> &mut FleetMember {
    view.roster.members.get_mut(&1).unwrap()
}

#[tokio::test]
async fn calls_overtake_each_other_and_outlive_a_timeout() {
    let (_la, lv) = fleet().await;
    let large: Vec<u8> = (0..3 << 20).map(|at: u32| (at % 251) as u8).collect();
    let hurried = lv.link.call(0, 2, Service::Copy, vec![50].into(), Duration::from_millis(50));
    let (slow, quick, hurried) =
        tokio::join!(lv.call(Service::Copy, &[70]), lv.call(Service::Copy, &large), hurried);
    assert!(slow.unwrap() == [70][..] && quick.unwrap() == large);
    assert_eq!(hurried, Err(LinkError::Timeout));
    assert!(lv.call(Service::Sync, b"").await.unwrap_err().to_string().contains("does not offer"));
}

#[tokio::test]
async fn each_refusal_has_its_reason_on_both_sides() {
    type Spoil = fn(&Node, &Node);
    let cases: [(Spoil, &str); 9] = [
        (
            |_, lv| lv.link.set_identity(identity(&Authority::generate("x").unwrap(), &node_name(2))),
            "foreign authority",
        ),
        (
            |_, lv| lv.link.set_identity(identity(&Authority::generate("lv").unwrap(), &node_name(2))),
            "foreign authority",
        ),
        (
            |la, _| la.link.set_identity(identity(&Authority::generate("x").unwrap(), &node_name(2))),
            "foreign authority",
        ),
        (|_, lv| lv.link.set_identity(identity(&lv.authority, OPERATOR_NAME)), "not that of node 2 of lv"),
        (|la, lv| lv.link.set_identity(identity(&la.authority, &node_name(2))), "not that of node 2 of lv"),
        (|la, _| la.edit(|view| view.roster.id = 8), "la belongs to another fleet"),
        (
            |la, _| la.edit(|view| lv_of(view).contact.nodes = [(3, String::new())].into()),
            "node 2 is no member of lv",
        ),
        (|_, lv| lv.edit(|view| view.level += 1), "upgrade la"),
        (|la, _| la.edit(|view| view.level += 1), "upgrade lv"),
    ];
    for (spoil, words) in cases {
        let (la, lv) = fleet().await;
        spoil(&la, &lv);
        let error = lv.call(Service::Copy, &[0]).await.unwrap_err();
        std::assert_matches!(&error, LinkError::Refused(why) if why.contains(words), "{words}: {error:?}");
        la.has_refused(words).await;
    }
}

#[tokio::test]
async fn a_removal_ends_open_connections() {
    let (la, lv) = fleet().await;
    let removal = async {
        lv.call(Service::Copy, &[20]).await.unwrap();
        la.edit(|view| lv_of(view).is_removed = true);
    };
    assert_eq!(tokio::join!(lv.call(Service::Bulk, b""), removal).0, Err(LinkError::Removed));
    assert_eq!(lv.call(Service::Report, b"").await, Err(LinkError::Removed));
    la.has_refused("lv was removed").await;
}

#[tokio::test]
async fn a_node_in_no_fleet_passes_a_probe_and_takes_no_call() {
    let (la, lv) = fleet().await;
    *lock(&la.view) = None;
    assert!(lv.call(Service::Copy, &[0]).await.unwrap_err().to_string().contains("in no fleet"));
    assert_eq!(lv.link.probe(0, 2).await, Ok(()));
    assert!(lv.link.probe(0, 3).await.is_err());
}

#[tokio::test]
async fn a_cut_or_repeated_frame_ends_its_connection_with_the_reason() {
    let (la, lv) = fleet().await;
    let view = lock(&lv.view).clone().unwrap();
    let mut writer = FrameWriter::default();
    let frames = [
        view.hello(2, 0, Service::Bulk).frame(),
        Frame { kind: Kind::Request, call: 1, payload: "mail".into() },
    ];
    let [hello, request] = frames.map(|frame| {
        let mut bytes = BytesMut::new();
        writer.put_header(&frame, &mut bytes);
        [&bytes[..], &frame.payload[..]].concat()
    });
    assert_eq!(request, b"\0\0\0\x04\x03\0\0\0\x01\0\0\0\0\0\0\0\x01mail");
    assert_eq!(
        &hello[17..],
        format!(r#"{{"fleet":7,"cluster":1,"node":2,"level":{NEWEST},"to":0,"service":"bulk"}}"#).as_bytes()
    );
    let too_long = [&[0xff; 4], &request[4..]].concat();
    for (rest, words) in
        [(request.repeat(2), "repeated"), (request[..19].into(), "cut off"), (too_long, "too long")]
    {
        let tls = identity(&lv.authority, &node_name(2)).connector(&view.roster.members[&0]).unwrap();
        let stream = TcpStream::connect(&la.address).await.unwrap();
        let mut stream = tls.connect(ServerName::try_from(node_name(2)).unwrap(), stream).await.unwrap();
        stream.write_all(&[&hello[..], &rest[..]].concat()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut answer = Vec::new();
        drop(stream.read_to_end(&mut answer).await);
        assert!(String::from_utf8_lossy(&answer).contains(words), "{words}");
        la.has_refused(words).await;
    }
}

#[tokio::test]
async fn a_frozen_node_takes_a_bounded_number_of_bytes() {
    let (_la, lv) = fleet().await;
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = frozen.local_addr().unwrap().to_string();
    lv.edit(|view| view.roster.members.get_mut(&0).unwrap().contact.nodes = [(2, address)].into());
    let request = Bytes::from(vec![0; 8 << 20]);
    for _ in 0..2 {
        let calls =
            (0..6).map(|_| lv.link.call(0, 2, Service::Copy, request.clone(), Duration::from_millis(20)));
        let outcomes = futures_util::future::join_all(calls).await;
        assert_eq!(outcomes.iter().filter(|outcome| **outcome == Err(LinkError::Timeout)).count(), 4);
        assert!(outcomes[5].as_ref().unwrap_err().to_string().contains("too many calls"));
    }
}

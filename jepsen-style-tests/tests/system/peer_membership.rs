//! Only members of the cluster may propose and fetch bodies.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

// Numbers from cluster/src/peer/frame.rs. bincode writes a number up to 250 as one byte.
const PROTOCOL: u8 = 3;
const PURPOSE_REQUEST: u8 = 1;
const REQUEST_PROPOSE: u8 = 3;
const REQUEST_BODY: u8 = 6;
const ANSWER_PROPOSED: u8 = 2;
const ANSWER_NOT_LEADER: u8 = 4;
const ANSWER_BODY: u8 = 7;
const ANSWER_FAILED: u8 = 14;
/// A command without effect: feature level, `Tick`, time 0.
const TICK: [u8; 3] = [2, 4, 0];

const TIMEOUT: Duration = Duration::from_secs(20);

/// A connection to a node's peer port.
struct PeerConnection(StreamOwned<ClientConnection, TcpStream>);

impl PeerConnection {
    /// Connects to node `to` with the certificate of node `from`.
    fn open(nodes: &Nodes, from: u64, to: u64) -> PeerConnection {
        let pki = nodes.dir().join("pki");
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(pki.join("ca.crt")).unwrap()).unwrap();
        let certificate = CertificateDer::from_pem_file(pki.join(format!("node-{from}.crt"))).unwrap();
        let key = PrivateKeyDer::from_pem_file(pki.join(format!("node-{from}.key"))).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)
            .unwrap();
        let name = ServerName::try_from(format!("node-{to}.peer.holdfast.internal")).unwrap();
        let tls = ClientConnection::new(Arc::new(config), name).unwrap();
        let socket = TcpStream::connect(cluster_setting(nodes, to, "listen")).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut connection = PeerConnection(StreamOwned::new(tls, socket));
        let cluster = cluster_setting(nodes, to, "id");
        let mut hello = vec![PROTOCOL, cluster.len() as u8];
        hello.extend(cluster.bytes());
        hello.extend([from as u8, to as u8, PURPOSE_REQUEST]);
        connection.send(&hello, &[]);
        connection
    }

    fn send(&mut self, head: &[u8], raw: &[u8]) {
        let length = ((12 + head.len() + raw.len()) as u32).to_le_bytes();
        let head_length = (head.len() as u32).to_le_bytes();
        self.0.write_all(&[&length[..], &[0; 8], &head_length, head, raw].concat()).unwrap();
        self.0.flush().unwrap();
    }

    /// Returns the kind of the answer, and the rest of its frame as text.
    fn ask(&mut self, head: &[u8], raw: &[u8]) -> (u8, String) {
        self.send(head, raw);
        let mut length = [0; 4];
        self.0.read_exact(&mut length).unwrap();
        let mut frame = vec![0; u32::from_le_bytes(length) as usize];
        self.0.read_exact(&mut frame).unwrap();
        (frame[12], String::from_utf8_lossy(&frame[13..]).into_owned())
    }

    /// Proposes [`TICK`] in any term, without placement, and returns the kind of the answer.
    fn propose(&mut self) -> u8 {
        self.ask(&[REQUEST_PROPOSE, TICK.len() as u8, 0, 0, 250], &TICK).0
    }

    fn gets_the_message(&mut self, index: u8) -> bool {
        let (kind, body) = self.ask(&[REQUEST_BODY, index], &[]);
        kind == ANSWER_BODY && body.contains("canary-waiting-line")
    }

    #[track_caller]
    fn assert_refused(&mut self, index: u8) {
        let (kind, text) = self.ask(&[REQUEST_BODY, index], &[]);
        assert!(kind == ANSWER_FAILED && text.ends_with("is not a member"), "{kind}: {text}");
        assert_eq!(self.propose(), ANSWER_NOT_LEADER);
    }
}

/// Reads a string from the `[cluster]` section of a node file.
fn cluster_setting(nodes: &Nodes, id: u64, key: &str) -> String {
    let file = std::fs::read_to_string(nodes.config(id)).unwrap();
    let mut section = file.lines().skip_while(|line| *line != "[cluster]");
    section.find_map(|line| line.strip_prefix(key)?.strip_prefix(" = ")).unwrap().trim_matches('"').into()
}

#[test]
fn only_members_propose_and_fetch_bodies() {
    let customer = Customer::start();
    customer.set_down(true);
    let nodes = Nodes::start_with(|_, text| text);
    nodes.route("test.example", customer.address());
    nodes.wait_healthy();
    let leader = nodes.wait_leader();
    let leaving = leader % 3 + 1;
    let staying = (leader + 1) % 3 + 1;
    let mut client = Client::connect(leader, &nodes.smtp(leader)).unwrap();
    assert_eq!(client.transact("waiting", &["r"], &message("waiting", 600)).outcome, Outcome::Ok);

    let mut kept_open = PeerConnection::open(&nodes, leaving, leader);
    let index = (0..=250).find(|index| kept_open.gets_the_message(*index)).expect("a member gets the body");
    assert_eq!(kept_open.propose(), ANSWER_PROPOSED);

    // Node 4 has a certificate and was never added.
    let pki = nodes.dir().join("pki").display().to_string();
    let issued = holdfast(&["pki", "node", "4", "--host", "127.0.0.1", "--dir", &pki]);
    assert!(issued.status.success(), "{issued:?}");
    for to in 1..=3 {
        PeerConnection::open(&nodes, 4, to).assert_refused(index);
    }

    // The removed node stays in every node file.
    let removed = nodes.ask(&["cluster", "remove", &leaving.to_string()]);
    assert!(removed.status.success(), "{removed:?}");
    for to in [leader, staying] {
        let mut connection = PeerConnection::open(&nodes, leaving, to);
        wait_for("the removal to be applied", || !connection.gets_the_message(index));
        connection.assert_refused(index);
    }
    kept_open.assert_refused(index);

    let mut member = PeerConnection::open(&nodes, staying, leader);
    assert!(member.gets_the_message(index));
    assert_eq!(member.propose(), ANSWER_PROPOSED);
}

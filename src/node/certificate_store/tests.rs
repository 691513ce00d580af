//! Tests of a node's checks on certificates, and of its files after each write.
#![expect(clippy::disallowed_methods, reason = "files of the test's own")]

use holdfast_base::tls::cluster_ca::Authority;

use super::*;
use crate::tls::{admin_tls, peer_tls};

const DAY_S: i64 = 86_400;

struct Node {
    dir: tempfile::TempDir,
    config: Config,
    authority: Authority,
    store: CertificateStore,
}

/// Returns 90 days that begin `days` from now.
fn from_day(days: i64) -> Validity {
    Validity::starting(clock::unix_s() as i64 + days * DAY_S, 90 * DAY_S)
}

fn install(certificate: X509, successors: Vec<X509>) -> PkiRequest {
    PkiRequest::Install { port: Port::Cluster, certificate, successors }
}

impl Node {
    fn new() -> Node {
        let dir = tempfile::tempdir().unwrap();
        let pki = dir.path().join("pki");
        let file = dir.path().join("node.toml");
        std::fs::create_dir_all(&pki).unwrap();
        let authority = Authority::create(&pki, "test").unwrap();
        (1..=2).for_each(|id| authority.node(&pki, id, "::1").unwrap());
        std::fs::write(&file, include_str!("../../../config/node-1.toml")).unwrap();
        let mut config = Config::load(&file).unwrap();
        config.node.data_dir = dir.path().join("data");
        config.pki.self_renew = true;
        Node { dir, config, authority, store: CertificateStore::default() }
    }

    /// Returns the certificate with which the node would start.
    fn starts_with(&self) -> X509 {
        peer_tls(&self.config, &[]).unwrap();
        admin_tls(&self.config).unwrap();
        ports(&self.config).unwrap().remove(0).certificate
    }

    fn ask(&mut self, request: &PkiRequest) -> anyhow::Result<NodePki> {
        self.store.answer(&self.config, request)
    }
}

#[test]
fn a_bad_request_is_refused_and_writes_nothing() {
    let mut node = Node::new();
    let own = node.starts_with();
    let other = X509::read(&node.dir.path().join("pki/node-2.crt")).unwrap();
    let ours = &node.authority;
    let foreign = &Authority::generate("test").unwrap();
    let by = |issuer: &Authority, subject: &X509, key: &X509, day| {
        issuer.reissue(subject, &key.public_key(), from_day(day)).unwrap()
    };
    let trust = |endorsement| PkiRequest::Trust { authority: foreign.certificate().clone(), endorsement };
    let cases = [
        (install(by(ours, &own, &other, 0), vec![]), "not for this node's key"),
        (install(by(ours, &other, &own, 0), vec![]), "not that of node 1"),
        (install(by(foreign, &own, &own, 0), vec![]), "not under [cluster] ca"),
        (install(by(ours, &own, &own, -91), vec![]), "clock says"),
        (install(by(ours, &own, &own, 2), vec![]), "clock says"),
        (install(own.clone(), vec![by(ours, &own, &other, 60)]), "another key"),
        (install(own.clone(), vec![by(foreign, &own, &own, 60)]), "not under [cluster] ca"),
        (install(own.clone(), vec![own.clone(); SUCCESSORS_MAX + 1]), "more than"),
        (trust(foreign.endorse(foreign.certificate()).unwrap()), "endorsed"),
        (trust(ours.endorse(&other).unwrap()), "endorsed"),
        (trust(by(ours, &own, foreign.certificate(), 0)), "endorsed"),
        (PkiRequest::Retire { authority: ours.certificate().clone() }, "still from"),
    ];
    for (request, expected) in cases {
        let error = format!("{:#}", node.ask(&request).unwrap_err());
        assert!(error.contains(expected), "{expected}: {error}");
        assert!(!node.config.node.data_dir.exists(), "{expected}");
    }
}

#[test]
fn a_node_can_start_after_each_write_of_a_rotation() {
    let mut node = Node::new();
    let first = node.starts_with();
    let next = Authority::generate("next").unwrap();
    let endorsement = node.authority.endorse(next.certificate()).unwrap();
    node.ask(&PkiRequest::Trust { authority: next.certificate().clone(), endorsement }).unwrap();
    let key = node.ask(&PkiRequest::NewKey).unwrap().new_key.unwrap();
    let [due, later] = [-61, -1].map(|day| next.reissue(&first, &key, from_day(day)).unwrap());
    let request = install(due.clone(), vec![later.clone()]);

    // A directory in place of the temporary file stops the request between its two writes.
    let obstacle = node.config.node.data_dir.join("pki/cluster.pem.tmp");
    std::fs::create_dir_all(&obstacle).unwrap();
    assert!(node.ask(&request).is_err());
    assert_eq!(node.starts_with(), first);
    assert_eq!(ports(&node.config).unwrap()[0].renews_until, None);
    std::fs::remove_dir(&obstacle).unwrap();
    std::fs::write(&obstacle, "torn").unwrap();

    node.ask(&request).unwrap();
    assert_eq!((node.starts_with(), due.names()), (due, first.names()));
    node.ask(&PkiRequest::Retire { authority: node.authority.certificate().clone() }).unwrap();
    node.config.pki.self_renew = false;
    assert!(!self_renew(&node.config));
    node.config.pki.self_renew = true;
    assert!(self_renew(&node.config) && !self_renew(&node.config));
    assert_eq!(node.starts_with(), later);

    // Files that an operator copies to the node take over again.
    let (certificate, key) = next.issue(first.names(), "node 1", 40).unwrap();
    std::fs::write(&node.config.cluster.cert, &certificate).unwrap();
    std::fs::write(&node.config.cluster.key, key).unwrap();
    assert_eq!(node.starts_with().pem(), certificate);
}

#[test]
fn the_successor_follows_the_clock_in_both_directions() {
    let series = [0, 60, 120].map(|from| Validity { from, until: from + 90 });
    assert!(is_fresh(series[0], 59) && !is_fresh(series[0], 60));
    for (current, now, expected) in [
        (0, 60, Some(1)),
        (0, 130, Some(2)),
        (0, 200, Some(2)),
        (2, 200, None),
        (0, 211, None),
        (2, 5, Some(0)),
    ] {
        assert_eq!(successor(series[current], &series, now), expected, "{current} at {now}");
    }
}

//! This node's identity on the link, and the rules by which it admits a node of another cluster.
//!
//! TLS admits a certificate from any authority in the roster, so a removed cluster can be told.
//! [`View::admit`] then ties that certificate to the cluster and the node that the hello claims.

use std::io;
use std::sync::{Arc, Mutex};

use holdfast_base::background::Background;
use holdfast_base::cause::plain;
use holdfast_base::sync::lock;
use holdfast_cluster::node_name;
use holdfast_core::queue::feature_level::NEWEST;
use holdfast_core::queue::fleet::{ClusterNumber, FleetMember, Roster};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::hello::{Hello, Refusal};
use super::vocabulary::{Caller, Service};

/// This node's peer certificate and key, and its cluster's authorities.
pub(super) struct Identity {
    provider: Arc<CryptoProvider>,
    key: Arc<SingleCertAndKey>,
    pub(super) authorities: Vec<Vec<u8>>,
}

impl Identity {
    pub(super) fn new(
        authorities: &[CertificateDer<'_>],
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Identity, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let key = Arc::new(CertifiedKey::from_der(chain, key, &provider)?.into());
        Ok(Identity { provider, key, authorities: authorities.iter().map(|der| der.to_vec()).collect() })
    }

    /// Returns TLS for a call to a node of `member`.
    pub(super) fn connector(&self, member: &FleetMember) -> Result<TlsConnector, rustls::Error> {
        let config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots(&mut member.contact.authorities.iter()))
            .with_client_cert_resolver(self.key.clone());
        Ok(Arc::new(config).into())
    }

    /// Returns TLS for a caller. Without a roster it asks for no certificate, and serves only to refuse.
    pub(super) fn acceptor(&self, roster: Option<&Roster>) -> Result<TlsAcceptor, rustls::Error> {
        let members = roster.into_iter().flat_map(|roster| roster.members.values());
        let roots = Arc::new(roots(&mut members.flat_map(|member| &member.contact.authorities)));
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, self.provider.clone()).build();
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier.unwrap_or_else(|_| WebPkiClientVerifier::no_client_auth()))
            .with_cert_resolver(self.key.clone());
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config).into())
    }
}

fn roots(authorities: &mut dyn Iterator<Item = &Vec<u8>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.map(|der| CertificateDer::from(der.as_slice())));
    roots
}

/// The fleet as this node's cluster knows it at one moment.
#[derive(Clone)]
pub(super) struct View {
    pub(super) own: ClusterNumber,
    /// The feature level in effect.
    pub(super) level: u8,
    pub(super) roster: Roster,
}

/// The sources of trust, which change while the node runs.
pub(super) struct Trust {
    pub(super) node: u64,
    /// Returns `None` while the cluster is in no fleet.
    pub(super) view: Box<dyn Fn() -> Option<View> + Send + Sync>,
    pub(super) identity: Mutex<Option<Arc<Identity>>>,
    /// Times the connections' heartbeats and checks.
    pub(super) background: Background,
}

impl Trust {
    pub(super) fn identity(&self) -> Option<Arc<Identity>> {
        lock(&self.identity).clone()
    }

    /// Checks that the roster still admits `peer`.
    pub(super) fn recheck(&self, peer: &Admitted) -> Result<(), Refusal> {
        let view = (self.view)().ok_or_else(Refusal::in_no_fleet)?;
        let member = view.member(peer.caller)?;
        if member.contact.authorities.contains(&peer.authority) {
            return Ok(());
        }
        Err(Refusal::new(format!("{} has given up the authority of this connection", member.name)))
    }
}

/// A node that has passed [`View::admit`].
pub(super) struct Admitted {
    pub(super) caller: Caller,
    /// The authority that issued its certificate.
    authority: Vec<u8>,
}

impl View {
    pub(super) fn hello(&self, node: u64, to: ClusterNumber, service: Service) -> Hello {
        Hello { fleet: self.roster.id, cluster: self.own, node, level: self.level, to, service }
    }

    /// Returns the cluster of `node`, unless that cluster or that node has left.
    pub(super) fn member(&self, Caller { cluster, node }: Caller) -> Result<&FleetMember, Refusal> {
        let member = self.other(cluster)?;
        let FleetMember { name, contact, .. } = member;
        if member.is_removed {
            return Err(Refusal {
                is_removed: true,
                ..Refusal::new(format!("{name} was removed from the fleet"))
            });
        }
        // Ids only rise, so a higher one is that of a node whose addition has not spread yet.
        if contact.nodes.range(node..).next().is_some_and(|(listed, _)| *listed != node) {
            return Err(Refusal::new(format!("node {node} is no member of {name}")));
        }
        Ok(member)
    }

    fn other(&self, cluster: ClusterNumber) -> Result<&FleetMember, Refusal> {
        let member = self.roster.members.get(&cluster).filter(|_| cluster != self.own);
        member.ok_or_else(|| Refusal::new(format!("{} knows no other cluster {cluster}", self.own_name())))
    }

    fn own_name(&self) -> &str {
        self.roster.members.get(&self.own).map_or("this cluster", |own| &own.name)
    }

    /// Decides on the other side of a new connection, which has proved that it has the key of `chain`.
    pub(super) fn admit(&self, hello: &Hello, chain: &[CertificateDer<'_>]) -> Result<Admitted, Refusal> {
        let own = self.own_name();
        let caller = Caller { cluster: hello.cluster, node: hello.node };
        if hello.fleet != self.roster.id {
            return Err(Refusal::new(format!("{own} belongs to another fleet")));
        }
        let FleetMember { name, contact, .. } = self.other(caller.cluster)?;
        let authority =
            contact.authorities.iter().find(|authority| is_node_under(chain, caller.node, authority));
        let authority = authority.cloned().ok_or_else(|| {
            Refusal::new(format!("the certificate is not that of node {} of {name}", caller.node))
        })?;
        self.member(caller)?;
        if hello.to != self.own {
            return Err(Refusal::new(format!("{own} is cluster {}, and not cluster {}", self.own, hello.to)));
        }
        if hello.level > NEWEST {
            let level = hello.level;
            return Err(Refusal::new(format!(
                "{name} is at feature level {level}, and a node of {own} knows only {NEWEST}: upgrade {own}"
            )));
        }
        Ok(Admitted { caller, authority })
    }
}

/// True if `chain` leads to `authority` and names `node`. No operator's certificate has such a name.
fn is_node_under(chain: &[CertificateDer<'_>], node: u64, authority: &[u8]) -> bool {
    let check = || {
        let (leaf, intermediates) = chain.split_first()?;
        let leaf = webpki::EndEntityCert::try_from(leaf).ok()?;
        let authority = CertificateDer::from(authority);
        leaf.verify_is_valid_for_subject_name(&ServerName::try_from(node_name(node)).ok()?).ok()?;
        let anchors = [webpki::anchor_from_trusted_cert(&authority).ok()?];
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        let now = UnixTime::now();
        let usage = webpki::KeyUsage::client_auth();
        leaf.verify_for_usage(algorithms, &anchors, intermediates, now, usage, None, None).ok().map(drop)
    };
    check().is_some()
}

/// Words a failure of TLS. Returns `None` for a failure of the network.
pub(super) fn tls_refusal(error: &io::Error) -> Option<String> {
    // Authorities may share a name, and a foreign one then shows as a wrong signature.
    Some(match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "its certificate is from a foreign authority".into(),
        rustls::Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "it takes this node's certificate for one from a foreign authority".into()
        }
        other => plain(other),
    })
}

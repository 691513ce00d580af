//! The order for the child. It looks up no name, and reaches only addresses that passed the guard.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use holdfast_base::cause::plain;
use holdfast_filter::reading::one_line;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::deliver::host::guard::{Blocked, MAIL_PORTS};
use holdfast_relay::deliver::tls::client::ClientTls;
use holdfast_relay::deliver::tls::https;
use holdfast_tenancy::directory::reading::Targets;
use holdfast_tenancy::directory::settings::Source;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

/// The ports of LDAP, LDAPS, and the global catalog of both.
const LDAP_PORTS: [u16; 4] = [389, 636, 3268, 3269];
/// Most characters of a server's words in a failure.
const QUOTED_CHARS_MAX: usize = 300;

/// One reading to be made.
#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    pub(super) source: Source,
    pub(super) targets: Targets,
    addresses: BTreeMap<String, Vec<IpAddr>>,
    /// `[delivery] bind`: customers let in only the addresses from which we deliver.
    bind: Vec<IpAddr>,
    /// The trusted certificates beside WebPKI, in DER.
    authorities: Vec<Vec<u8>>,
}

/// The reason why a source cannot be contacted, as a sentence.
pub(crate) enum Unreachable {
    /// The guard forbids it.
    Forbidden(String),
    /// DNS gives no address now.
    Unknown(String),
}

/// Words an error of a library or a server on one bounded line.
pub(crate) fn quoted(error: impl std::fmt::Display) -> String {
    one_line(&plain(format!("{error:#}")).replace('`', "'"), QUOTED_CHARS_MAX).trim_end_matches('.').into()
}

/// Reads certificates in PEM; `None` unless all are usable.
pub(crate) fn authorities_in(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().ok()?;
    (!all.is_empty() && ClientTls::new(all.clone()).is_ok()).then_some(all)
}

impl Order {
    /// Looks up the source's hosts, and applies the guard.
    pub(crate) async fn new(
        delivery: &DeliveryEngine,
        source: &Source,
        targets: Targets,
    ) -> Result<Order, Unreachable> {
        let guard = delivery.guard().await;
        let config = delivery.config();
        let (dns, tls) = config.resolver.dns_and_tls();
        let (hosts, extra_port, own) = match source {
            Source::Ldap(it) => (
                vec![&*it.host],
                Some(it.port).filter(|port| !LDAP_PORTS.contains(port)),
                authorities_in(&it.authority),
            ),
            Source::Graph(it) => (it.cloud.hosts().into(), None, None),
        };
        let wrong_port = || Unreachable::Forbidden("Use port 636, 389, 3269 or 3268.".into());
        if extra_port.is_some_and(|port| !guard.may_allow_port(port) || MAIL_PORTS.contains(&port)) {
            return Err(wrong_port());
        }
        let mut addresses = BTreeMap::new();
        for host in hosts {
            let found = https::addresses_of(host, dns, Some(&guard)).await.map_err(|why| {
                match why.downcast::<Blocked>() {
                    Ok(blocked) => Unreachable::Forbidden(format!("We cannot connect to {host}: {blocked}.")),
                    Err(_) => Unreachable::Unknown(format!(
                        "DNS gives no address for {host}. Check the name, which must be public."
                    )),
                }
            })?;
            if extra_port
                .is_some_and(|port| found.iter().any(|it| guard.check(SocketAddr::new(*it, port)).is_err()))
            {
                return Err(wrong_port());
            }
            addresses.insert(host.into(), found);
        }
        let authorities = tls.listed().iter().chain(own.iter().flatten()).map(|it| it.to_vec()).collect();
        Ok(Order {
            source: source.clone(),
            targets,
            addresses,
            bind: config.dialer.bind.clone(),
            authorities,
        })
    }

    pub(super) fn tls(&self) -> Result<ClientTls, String> {
        ClientTls::new(self.authorities.iter().cloned().map(Into::into).collect()).map_err(quoted)
    }

    pub(super) async fn connect(&self, host: &str, port: u16) -> anyhow::Result<TcpStream> {
        https::connect(self.addresses.get(host).map_or(&[], Vec::as_slice), port, &self.bind).await
    }
}

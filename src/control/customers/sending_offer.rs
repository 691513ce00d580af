//! The facts of the node file that customers need in order to send through us.
//!
//! If an address from which we send is missing from our SPF record, the panel proposes single
//! addresses to customers in place of the include. Without a usable name for Microsoft, a
//! credential's page shows a warning in place of the connector's settings.

use holdfast_base::config::{Cloud, Config, DnsSection, ListenerTls};
use schemars::JsonSchema;
use serde::Serialize;

/// A port at which customers hand in mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SubmissionPort {
    /// The number.
    pub port: u16,
    /// True if TLS begins with the first byte; otherwise STARTTLS is required.
    pub implicit_tls: bool,
}

/// The service's part in outgoing mail.
#[derive(Clone, Debug)]
pub struct SendingOffer {
    /// The value of `[panel] smarthost`.
    pub(super) host: String,
    pub(super) microsoft_host: Option<String>,
    /// At least one port, the usual one first.
    pub(super) ports: Vec<SubmissionPort>,
    pub(super) spf_include: String,
    pub(super) clouds: Vec<Cloud>,
    pub(super) dns: DnsSection,
}

impl SendingOffer {
    /// Reads it; `None` without a listener for customers.
    pub fn of(config: &Config) -> Option<SendingOffer> {
        let listeners = config.smtp.listener.iter().filter(|listener| listener.customers);
        let mut ports = Vec::from_iter(listeners.map(|it| SubmissionPort {
            port: it.address.port(),
            implicit_tls: it.tls == ListenerTls::Implicit,
        }));
        ports.sort_by_key(|it| (it.port == 25, it.implicit_tls, it.port));
        ports.dedup();
        (!ports.is_empty()).then(|| SendingOffer {
            host: config.panel.smarthost.clone(),
            microsoft_host: config.microsoft_smarthost().map(String::from),
            ports,
            spf_include: config.authentication.spf_include(),
            clouds: config.authentication.clouds.clone(),
            dns: config.dns.clone(),
        })
    }
}

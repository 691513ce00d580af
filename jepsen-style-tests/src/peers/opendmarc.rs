//! A receiver of Postfix, OpenDKIM and OpenDMARC, which judges mail and passes it on with its results.
//!
//! Both filters ask the name server at port 53 of loopback, so the test needs a network of its own.

use super::milter::Milter;
use super::postfix::Postfix;
use crate::tools::free_port;

/// The running receiver; it ends with this value.
pub struct OpenDmarc {
    /// Its mail server.
    pub postfix: Postfix,
    _filters: [Milter; 2],
}

impl OpenDmarc {
    /// Starts it in front of `relay`, a port of loopback. It checks no SPF, and believes the results of `trusted`.
    pub fn start(relay: u16, trusted: &str) -> Option<OpenDmarc> {
        let filters = [
            Milter::start(
                "opendkim",
                "-x",
                "Mode v\nNameservers 127.0.0.1\nResolverConfiguration unbound.conf\n",
            )?,
            Milter::start(
                "opendmarc",
                "-c",
                &format!("TrustedAuthservIDs {trusted}\nIgnoreHosts /dev/null\n"),
            )?,
        ];
        let settings = format!(
            "relayhost = [127.0.0.1]:{relay}\nsmtpd_milters = inet:127.0.0.1:{}, inet:127.0.0.1:{}\n",
            filters[0].port, filters[1].port
        );
        Some(OpenDmarc { postfix: Postfix::start_with(free_port(), &settings)?, _filters: filters })
    }
}

//! Pure. Words the failure of a connection to a host: its cause, and what mends it.

use std::fmt::Display;

use crate::cause::plain;

const TRUST: &str =
    "the host needs one from a public authority with its intermediates, or an entry in [delivery] ca";
const CLIENT_CERTIFICATE: &str = "see the route's --client-certificate and [delivery] client_cert";

/// Words of a cause, and its remedy. The first match wins.
const REMEDIES: [(&str, &str); 12] = [
    ("Connection refused", "check the port, and that the server runs"),
    ("No route to host", "check the address, and the firewalls on the way"),
    ("Network is unreachable", "this node has no route there"),
    ("Cannot assign requested address", "check [delivery] bind"),
    ("no trusted authority", TRUST),
    ("not trusted", TRUST),
    ("not valid for name", "route to a name in the certificate, or replace the certificate"),
    ("certificate expired", "the host must renew it"),
    ("certificate not valid", "check the clocks"),
    ("client certificate", CLIENT_CERTIFICATE),
    ("our certificate", CLIENT_CERTIFICATE),
    ("does not speak TLS", "check the port: only 465 begins with TLS"),
];

/// Returns `error` in plain words, with its remedy if one is known.
pub(super) fn explained(error: &dyn Display) -> String {
    let cause = plain(error);
    match REMEDIES.iter().find(|(words, _)| cause.contains(words)) {
        Some((_, remedy)) => format!("{cause}; {remedy}"),
        None => cause,
    }
}

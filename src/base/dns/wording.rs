//! Pure. Words the failures of lookups for people.

use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;

use crate::cause::plain;

/// The failure of a name that DNS cannot hold.
pub(super) const BAD_NAME: &str = "it is no valid name in DNS";

/// Returns the cause of `error`, and where to look.
pub(super) fn describe(error: &NetError) -> String {
    match error {
        NetError::Dns(DnsError::ResponseCode(code)) => describe_code(*code),
        NetError::Dns(DnsError::NoRecordsFound(none)) if none.response_code == ResponseCode::NXDomain => {
            "it does not exist".into()
        }
        NetError::Dns(DnsError::NoRecordsFound(_)) => "it has no such record".into(),
        NetError::Dns(DnsError::DnssecBogus | DnsError::Nsec { .. }) => {
            "DNSSEC validation failed; the zone's owner must repair its signatures or its DS record".into()
        }
        NetError::Timeout => "request timed out; check the name servers".into(),
        NetError::NoConnections => "no name server can be reached; check [dns] servers".into(),
        NetError::Io(error) => {
            format!("no name server can be reached: {}; check [dns] servers", plain(error))
        }
        NetError::Proto(_) => "the name or the name server's answer is malformed".into(),
        other => plain(other),
    }
}

/// Returns the meaning of a response code that is neither an answer nor a denial.
pub(super) fn describe_code(code: ResponseCode) -> String {
    match code {
        ResponseCode::ServFail => {
            "the resolver says SERVFAIL; check the zone's name servers and DNSSEC".into()
        }
        ResponseCode::Refused => "the resolver refuses the query; check [dns] servers".into(),
        code => format!("the resolver says {code}"),
    }
}

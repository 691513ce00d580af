//! Pure. Reads from a header whose mail it is, and whether we may vouch for its author.

use holdfast_authentication::author::{self, Author, organizational_domain};
use holdfast_authentication::header::Header;
use memchr::memmem;

use crate::tenancy::sending::grant::domain_of;

/// The fields in which a server names the mailbox that forwards or bounces, the most telling first.
const TELLING_FIELDS: [&str; 8] =
    ["Delivered-To", "X-Original-To", "Resent-From", "Sender", "X-Failed-Recipients", "Received", "To", "Cc"];
/// Most addresses that are read of the fields of one name.
const ADDRESSES_MAX: usize = 4;

/// Lists the domains in `header` that may be those of the forwarding customer.
pub(super) fn telling_domains(header: &Header<'_>) -> Vec<String> {
    let of_field = |name| header.values(name).flat_map(author::addresses).take(ADDRESSES_MAX);
    TELLING_FIELDS.into_iter().flat_map(of_field).map(|address| domain_of(&address).into()).collect()
}

/// True if a receiver could align From with one of the service's `names`, for which SPF passes.
pub(crate) fn poses_as(header: &Header<'_>, names: &[&str]) -> bool {
    let sites = || names.iter().map(|name| organizational_domain(name).to_ascii_lowercase());
    match author::find(header.values("From")) {
        Author::One { domain, .. } if header.values("From").all(|it| author::sloppy_name(it).is_none()) => {
            sites().any(|site| site == organizational_domain(&domain))
        }
        // Comments and spaces may stand between the labels.
        _ => header.values("From").any(|value| {
            let value = String::from_utf8_lossy(value).to_lowercase();
            let words = Vec::from_iter(value.split(|c: char| !c.is_alphanumeric() && c != '-'));
            sites().any(|site| site.split('.').all(|label| words.contains(&label)))
        }),
    }
}

/// True if the message has come in through us, and neither passed DMARC nor had another author than one of
/// `domain`. The customer's server may then only forward what a stranger wrote.
pub(super) fn came_in_unproven(fields: &[u8], service_domain: &str, domain: &str) -> bool {
    let is_ours = |at: &usize| {
        let host = fields[..*at].rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
        organizational_domain(&String::from_utf8_lossy(host).to_lowercase())
            == organizational_domain(service_domain)
    };
    // The stranger wrote all that stands below our `Received`.
    let received = memmem::find_iter(fields, " (Holdfast)").find(is_ours);
    let above = Header::parse(&fields[..received.unwrap_or(fields.len())]);
    // Our own `Authentication-Results` has this name once it comes back.
    let verdict = above.values("X-Untrusted-Auth-Field").find_map(|value| {
        let value = String::from_utf8_lossy(value);
        let words = || value.split(|c: char| c.is_whitespace() || c == ';').filter(|word| !word.is_empty());
        (words().next() == Some(service_domain)).then(|| {
            words().all(|word| word != "dmarc=pass")
                && words().find_map(|word| word.strip_prefix("header.from=")).is_none_or(|it| it == domain)
        })
    });
    verdict.unwrap_or(received.is_some())
}

/// True if no server has taken the message by SMTP, as with a web form's or a cron job's.
pub(super) fn is_first_hand(header: &Header<'_>) -> bool {
    header.values("Received").all(|value| memmem::find(&value.to_ascii_lowercase(), b"smtp").is_none())
}

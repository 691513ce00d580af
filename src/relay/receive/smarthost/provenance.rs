//! Pure. Reads from a header whose mail it is, and whether we may vouch for its author.

use holdfast_authentication::author::{self, Author, organizational_domain};
use holdfast_authentication::header::Header;
use holdfast_tenancy::sending::grant::domain_of;
use memchr::memmem;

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

/// What we found when a message came in through us. The customer's server may only be forwarding it.
pub(super) struct Arrival {
    /// The words of our `Authentication-Results`; none if we did not check.
    results: Vec<String>,
}

impl Arrival {
    /// Reads it from the header's `fields`; `None` if the message has not come in through us.
    pub(super) fn of(fields: &[u8], service_domain: &str) -> Option<Arrival> {
        let is_ours = |at: &usize| {
            let host = fields[..*at].rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
            organizational_domain(&String::from_utf8_lossy(host).to_lowercase())
                == organizational_domain(service_domain)
        };
        // The stranger wrote all that stands below our `Received`.
        let received = memmem::find_iter(fields, " (Holdfast)").find(is_ours);
        let above = Header::parse(&fields[..received.unwrap_or(fields.len())]);
        // Our own `Authentication-Results` has this name once it comes back.
        let results = above.values("X-Untrusted-Auth-Field").find_map(|value| {
            let value = String::from_utf8_lossy(value);
            let words = value.split(|c: char| c.is_whitespace() || c == ';').filter(|word| !word.is_empty());
            let words = Vec::from_iter(words.map(String::from));
            words.first().is_some_and(|it| it == service_domain).then_some(words)
        });
        results.or(received.map(|_| Vec::new())).map(|results| Arrival { results })
    }

    fn property(&self, name: &str) -> Option<&str> {
        self.results.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    /// True if it neither passed DMARC nor had another author than one of `domain`.
    pub(super) fn doubts_author(&self, domain: &str) -> bool {
        self.property("dmarc") != Some("pass") && self.property("header.from").is_none_or(|it| it == domain)
    }

    /// True if it had an envelope sender of `domain`, for which SPF did not pass.
    pub(super) fn doubts_sender(&self, domain: &str) -> bool {
        self.property("spf") != Some("pass") && self.property("smtp.mailfrom") == Some(domain)
    }
}

/// True if no server has taken the message by SMTP or LMTP, as with a web form's or a cron job's.
pub(super) fn is_first_hand(header: &Header<'_>) -> bool {
    // Hosts and addresses may be called `smtp` too, and Exim's `local-smtp` is a pipe.
    let is_protocol = |word: &str| {
        (word.contains("smtp") || word.contains("lmtp"))
            && !word.contains(['.', '@'])
            && !word.starts_with("local-")
    };
    header.values("Received").all(|value| {
        let value = String::from_utf8_lossy(value).to_ascii_lowercase();
        let words = value.split(|c: char| c.is_whitespace() || c == ';');
        !words.skip_while(|word| *word != "with").any(is_protocol)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_protocol_shows_an_earlier_server() {
        for (hop, expected) in [
            ("by smtp.office.lan (Postfix, from userid 33) id 1; Thu", true),
            ("from www-data by smtp with local-esmtp (Exim 4.96) for smtp@a.example; Thu", true),
            ("(qmail 7 invoked by uid 33); Thu", true),
            ("from a by b (Postfix)\r\n\twith ESMTPS id 1; Thu", false),
            ("from a by b with Microsoft SMTP Server (version=TLS1_2) id 15.2; Thu", false),
            ("from a by b with (DHE-RSA-AES256-SHA encrypted) SMTP; 31 Dec", false),
            ("from a by b with LMTP; Thu", false),
        ] {
            let field = format!("Received: {hop}\r\n");
            assert_eq!(is_first_hand(&Header::parse(field.as_bytes())), expected, "{hop}");
        }
    }
}

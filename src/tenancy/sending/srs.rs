//! Pure. The Sender Rewriting Scheme: `SRS0=HASH=DAY=DOMAIN=LOCAL@HOST`.
//!
//! A forwarded message leaves under such a sender, so that SPF passes and bounces come to us.
//! `HOST` is ours and not the customer's, or a forged From of the customer would pass DMARC.
//! The hash is keyed with the cluster's secret, which a fleet shares and a backup keeps.
//!
//! Such an address takes mail only from the null sender. Each node passes on 50 bounces an hour to
//! one outside sender, and defers the rest. For an original sender in a domain that we serve, that
//! domain's rules for incoming mail apply instead.
//!
//! If the message came from a TLS partner or went to one, DAY has a leading zero, which earlier
//! versions ignore. Its bounce may quote it, and so travels only encrypted.

use data_encoding::BASE32_NOPAD;
use holdfast_core::smtp::address::Mailbox;

use crate::secret::{self, ClusterSecret};
use crate::view::View;

/// Days for which strangers can use an address. The mail may wait with us, and at the next hop.
const VALID_DAYS: u64 = 45;
/// The marks of an address literal, and those that stand for them in a local part.
const LITERAL_MARKS: [(&str, &str); 3] = [("[", "{"), ("]", "}"), (":", "~")];

/// The key and the day.
pub struct Srs {
    secret: String,
    today: u64,
}

/// Splits a local part into its opening quote, if it has one, and the rest.
fn unquote(local: &str) -> (&str, &str) {
    local.split_at(usize::from(local.starts_with('"')))
}

/// Returns hash, day and original sender of an SRS address, without checking them.
pub fn split(address: &str) -> Option<(&str, &str, String)> {
    let (quote, local) = unquote(address.rsplit_once('@')?.0);
    let rest = local.split_at_checked(5).filter(|it| it.0.eq_ignore_ascii_case("SRS0="))?.1;
    let [hash, day, domain, local] = Vec::from_iter(rest.splitn(4, '='))[..] else { return None };
    let domain = LITERAL_MARKS.iter().fold(String::from(domain), |it, (mark, ours)| it.replace(ours, mark));
    Some((hash, day, format!("{quote}{local}@{domain}")))
}

/// True if `address` has the form. It needs no records.
pub fn has_form(address: &Mailbox) -> bool {
    address.local().contains("0=") && split(&address.to_string()).is_some()
}

/// True if a bounce to `address`, which must be one of ours, needs TLS.
pub fn needs_tls(address: &Mailbox) -> bool {
    split(&address.to_string()).is_some_and(|(_, day, _)| day.starts_with('0'))
}

impl Srs {
    /// Reads the key; `None` until the cluster has one.
    pub fn of(view: &View<'_>) -> Option<Srs> {
        Some(Srs { secret: view.peek(&ClusterSecret::key()).ok()??.secret, today: view.now().0 / 86_400 })
    }

    /// Some servers change the case of an address, so that does not count.
    fn hash(&self, day: &str, sender: &str) -> String {
        let text = format!("{day} {sender}").to_lowercase();
        BASE32_NOPAD.encode(&secret::keyed_hash(self.secret.as_bytes(), "srs", text.as_bytes())[..5])
    }

    /// Rewrites `sender`. Returns `None` if the result is too long, or no address.
    pub fn rewrite(&self, sender: &Mailbox, host: &str, is_for_partner: bool) -> Option<Mailbox> {
        let original = self.original(sender);
        let mark = if is_for_partner || original.is_some() && needs_tls(sender) { "0" } else { "" };
        let sender = original.unwrap_or_else(|| sender.clone());
        let day = format!("{mark}{:x}", self.today);
        let (quote, local) = unquote(sender.local());
        let hash = self.hash(&day, &sender.to_string());
        let domain = LITERAL_MARKS
            .iter()
            .fold(String::from(sender.domain()), |it, (mark, ours)| it.replace(mark, ours));
        Mailbox::parse_international(&format!("{quote}SRS0={hash}={day}={domain}={local}@{host}")).ok()
    }

    /// Returns the sender behind an address that we made, at any time.
    pub fn original(&self, address: &Mailbox) -> Option<Mailbox> {
        let address = address.to_string();
        let (hash, day, sender) = split(&address)?;
        secret::equal(&hash.to_ascii_uppercase(), &self.hash(day, &sender))
            .then(|| Mailbox::parse_international(&sender).ok())?
    }

    /// As [`Srs::original`], for an address that has not expired.
    pub fn recent_original(&self, address: &Mailbox) -> Option<Mailbox> {
        let day = u64::from_str_radix(split(&address.to_string())?.1, 16).ok()?;
        self.original(address).filter(|_| self.today.abs_diff(day) <= VALID_DAYS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_recent_addresses_lead_back() {
        let srs = |secret: &str, today| Srs { secret: secret.into(), today };
        let parse = |text: &str| Mailbox::parse_international(text).unwrap();
        for local in ["ann", "o'neil+7=x", "\"front@ desk\"", "jörg", "srs0=abcd=tt=far.example=eve"] {
            let sender = parse(&format!("{local}@lab.example"));
            let ours = srs("a", 20_000);
            let address = ours.rewrite(&sender, "mx.example", false).unwrap();
            assert!(has_form(&address));
            assert_eq!(ours.rewrite(&address, "mx.example", false), Some(address.clone()), "forwarded twice");
            assert_eq!(ours.original(&parse(&address.to_string().to_lowercase())), Some(sender.clone()));
            assert_eq!(ours.original(&parse(&address.to_string().replace("lab.", "lob."))), None);
            let found = [("a", 20_045), ("a", 20_046), ("b", 20_000)]
                .map(|(key, day)| srs(key, day).recent_original(&address));
            assert_eq!(found, [Some(sender.clone()), None, None]);
            let marked = ours.rewrite(&sender, "mx.example", true).unwrap();
            let again = ours.rewrite(&marked, "mx.example", false).unwrap();
            assert_eq!([&address, &marked, &again].map(needs_tls), [false, true, true]);
            assert_eq!(ours.recent_original(&marked), Some(sender));
            assert_eq!(ours.original(&parse(&marked.to_string().replace("=04e20=", "=4e20="))), None);
        }
        for sender in ["ups@[192.0.2.7]", "ups@[IPv6:2001:db8::7]"].map(parse) {
            let ours = srs("a", 20_000);
            assert_eq!(ours.original(&ours.rewrite(&sender, "mx.example", false).unwrap()), Some(sender));
        }
    }
}

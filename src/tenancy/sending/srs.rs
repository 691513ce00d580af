//! Pure. The Sender Rewriting Scheme: `SRS0=HASH=DAY=DOMAIN=LOCAL@HOST`.
//!
//! A forwarded message leaves under such a sender, so that SPF passes and bounces come to us.
//! `HOST` is ours and not the customer's, or a forged From of the customer would pass DMARC.
//! The hash is keyed with the cluster's secret, which a fleet shares and a backup keeps. After a
//! rotation, strangers can use the former key's addresses until those would have expired, unless
//! the operator has ended that. Our own bounces find their way under any key.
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
pub const VALID_DAYS: u64 = 45;
const DAY_S: u64 = 86_400;
/// The marks of an address literal, and those that stand for them in a local part.
const LITERAL_MARKS: [(&str, &str); 3] = [("[", "{"), ("]", "}"), (":", "~")];

/// The keys and the day.
pub struct Srs {
    secret: ClusterSecret,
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

/// Some servers change the case of an address, so that does not count.
fn hash(key: &str, day: &str, sender: &str) -> String {
    let text = format!("{day} {sender}").to_lowercase();
    BASE32_NOPAD.encode(&secret::keyed_hash(key.as_bytes(), "srs", text.as_bytes())[..5])
}

/// Returns the sender behind an address that one of `keys` has signed.
fn original_under<'a>(mut keys: impl Iterator<Item = &'a str>, address: &Mailbox) -> Option<Mailbox> {
    let address = address.to_string();
    let (found, day, sender) = split(&address)?;
    let is_ours = keys.any(|key| secret::equal(&found.to_ascii_uppercase(), &hash(key, day, &sender)));
    is_ours.then(|| Mailbox::parse_international(&sender).ok())?
}

impl Srs {
    /// Reads the keys; `None` until the cluster has one.
    pub fn of(view: &View<'_>) -> Option<Srs> {
        Some(Srs { secret: view.peek(&ClusterSecret::key()).ok()??, today: view.now().0 / DAY_S })
    }

    /// Rewrites `sender`. Returns `None` if the result is too long, or no address.
    pub fn rewrite(&self, sender: &Mailbox, host: &str, is_for_partner: bool) -> Option<Mailbox> {
        let original = self.original(sender);
        let mark = if is_for_partner || original.is_some() && needs_tls(sender) { "0" } else { "" };
        let sender = original.unwrap_or_else(|| sender.clone());
        let day = format!("{mark}{:x}", self.today);
        let (quote, local) = unquote(sender.local());
        let hash = hash(self.secret.signing_key(), &day, &sender.to_string());
        let domain = LITERAL_MARKS
            .iter()
            .fold(String::from(sender.domain()), |it, (mark, ours)| it.replace(mark, ours));
        Mailbox::parse_international(&format!("{quote}SRS0={hash}={day}={domain}={local}@{host}")).ok()
    }

    /// Returns the sender behind an address that we made, at any time.
    pub fn original(&self, address: &Mailbox) -> Option<Mailbox> {
        original_under(self.secret.signing_keys(), address)
    }

    /// As [`Srs::original`], for an address that has not expired.
    pub fn recent_original(&self, address: &Mailbox) -> Option<Mailbox> {
        let is_recent = |day| self.today.abs_diff(day) <= VALID_DAYS;
        let day = u64::from_str_radix(split(&address.to_string())?.1, 16).ok()?;
        // A thief can sign any day.
        let keys = self.secret.keys_in_grace(|replaced| is_recent(replaced.0 / DAY_S));
        original_under(keys, address).filter(|_| is_recent(day))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timestamp::Timestamp;

    fn srs(secret: &str, today: u64) -> Srs {
        Srs { secret: serde_json::from_value(serde_json::json!({ "secret": secret })).unwrap(), today }
    }

    fn parse(text: &str) -> Mailbox {
        Mailbox::parse_international(text).unwrap()
    }

    #[test]
    fn a_rotation_loses_no_bounce_and_ends_the_use_of_a_stolen_key() {
        let sender = parse("ann@lab.example");
        let stolen_on = |day| srs("a", day).rewrite(&sender, "mx.example", false).unwrap();
        let mut ours = srs("a", 20_000);
        ours.secret.rotate([1; 32], Timestamp(20_000 * DAY_S), false);
        let new = ours.rewrite(&sender, "mx.example", false).unwrap();
        assert_eq!(srs("a", 20_000).original(&new), None);
        let mut leads_back_on = |day, address: &Mailbox| {
            ours.today = day;
            ours.recent_original(address).is_some()
        };
        assert!(leads_back_on(20_045, &stolen_on(20_000)) && leads_back_on(20_045, &new));
        assert!(!leads_back_on(20_046, &stolen_on(20_046)));

        ours.today = 20_001;
        ours.secret.rotate([2; 32], Timestamp(20_001 * DAY_S), false);
        let earlier = [stolen_on(20_000), new];
        assert!(earlier.iter().all(|it| ours.recent_original(it).is_some()), "a second rotation");
        ours.secret.rotate([3; 32], Timestamp(20_001 * DAY_S), true);
        ours.secret.rotate([4; 32], Timestamp(20_001 * DAY_S), false);
        assert!(earlier.iter().all(|it| ours.recent_original(it).is_none()), "the grace was ended");
        assert_eq!(ours.original(&stolen_on(20_000)), Some(sender), "our own bounce");
    }

    #[test]
    fn only_our_own_recent_addresses_lead_back() {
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

//! Pure. Finds senders that pose as a known person or domain. The first row that holds decides.
//!
//! | the header has | cause |
//! | --- | --- |
//! | the service's own domain in From, without SPF or DKIM | poses as us |
//! | one of the customer's domains likewise, if it protects them | own domain |
//! | a protected name, without proof that the address is theirs | protected name |
//! | an address of the customer or the service, beside a foreign author | protected name |
//! | a look-alike of a known domain in From, or in Reply-To | look-alike |
//!
//! Case, word order, accents, titles and look-alike letters make no difference to a name. Proof is
//! SPF or DKIM for an address that is in the customer's domains, or listed for that name. Known
//! domains are the customer's, ours, its partners' and those that its list allows. A look-alike
//! appears identical to one; from six letters on, it may also differ by one letter or two swapped
//! ones. If a DNS failure prevents the proof, mail that would be quarantined for its lack is
//! deferred.

use std::collections::BTreeSet;

use holdfast_authentication::author::{addresses, is_within, organizational_domain};
use holdfast_core::queue::quarantine::Cause;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::filter::protected::Protected;
use holdfast_tenancy::filter::senders::spelling;
use holdfast_tenancy::unicode::readable;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_security::skeleton;

use super::reading::{Names, shown_author};

/// Fewest letters in the first label of a domain for which one edit makes a look-alike.
const EDITED_LETTERS_MIN: usize = 6;

/// Titles and degrees that stand beside names.
const TITLES: &str = "adm aprn capt cdr ceo cfo cio col coo cpa cto dds dmd dnp do dpt dr esq gen ii iii ing jd jr lt \
                      maj mba md med miss mph mr mrs ms msn np pa-c pharmd phd prof rev rn sgt sr";

/// All that one domain knows.
#[derive(Default)]
pub struct Known {
    /// True if it looks for impersonation.
    pub is_on: bool,
    /// True if it takes mail in the name of its own domains only with SPF or DKIM.
    pub protects_own: bool,
    /// The service's own domain.
    pub service: String,
    /// The customer's domains.
    pub own: Vec<String>,
    /// Its names and partners. The partners include the domains that it allows.
    pub protected: Protected,
}

/// Returns `text` so that all that looks alike is equal (UTS 39), without case and accents.
fn shape(text: &str) -> String {
    let lower = String::from_iter(text.nfkc()).to_lowercase();
    String::from_iter(skeleton(&lower).filter(|it| !is_combining_mark(*it))).to_lowercase()
}

/// Lists the words of a name. A capital I looks like an l.
fn words(name: &str) -> Vec<String> {
    let shape = shape(name).replace('i', "l");
    shape.split(|c: char| !c.is_alphanumeric()).filter(|it| !it.is_empty()).map(String::from).collect()
}

/// The words of From without what stood between them, and the offsets at which they meet.
struct Shown(String, BTreeSet<usize>);

impl Shown {
    fn of(text: &str) -> Shown {
        let mut all = Shown(String::new(), BTreeSet::from([0]));
        for word in words(text) {
            all.0 += &word;
            all.1.insert(all.0.len());
        }
        all
    }

    /// True if one word is `wanted`, or several in a row are.
    fn has(&self, wanted: &str) -> bool {
        self.1.iter().any(|at| self.0[*at..].starts_with(wanted) && self.1.contains(&(at + wanted.len())))
    }
}

/// True if `shown` has the name, in any order and with further words. Titles and initials may be missing.
fn shows(shown: &Shown, name: &str) -> bool {
    let is_main = |word: &&str| {
        let bare = word.replace('.', "");
        bare.chars().count() > 1 && !TITLES.split(' ').any(|it| it.eq_ignore_ascii_case(&bare))
    };
    let main = Vec::from_iter(name.split([' ', ',']).filter(is_main));
    let needed = words(&if main.len() > 1 { main.join(" ") } else { name.into() });
    !needed.is_empty() && (needed.iter().all(|it| shown.has(it)) || shown.has(&needed.concat()))
}

/// True if one character is added, dropped or changed, or two neighbors are swapped.
fn is_one_edit(a: &[char], b: &[char]) -> bool {
    let start = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let a = &a[start..];
    let b = &b[start..];
    let end = a.iter().rev().zip(b.iter().rev()).take_while(|(a, b)| a == b).count();
    match (&a[..a.len() - end], &b[..b.len() - end]) {
        ([] | [_], [] | [_]) => true,
        ([a, b], [c, d]) => (a, b) == (d, c),
        _ => false,
    }
}

/// An organisation's domain as people see it.
struct Look {
    letters: Vec<char>,
    shape: String,
}

impl Look {
    fn of(domain: &str) -> Look {
        let name = readable(domain);
        Look { letters: name.chars().collect(), shape: shape(&name) }
    }

    fn is_imitated_by(&self, other: &Look) -> bool {
        let is_long = self.letters.iter().take_while(|it| **it != '.').count() >= EDITED_LETTERS_MIN;
        is_long && is_one_edit(&self.letters, &other.letters) || self.shape == other.shape
    }
}

impl Known {
    /// True if `address` is in one of the customer's domains.
    pub fn is_own(&self, address: &Mailbox) -> bool {
        self.own.iter().any(|it| is_within(address.domain(), it))
    }

    fn is_service(&self, address: &Mailbox) -> bool {
        is_within(address.domain(), &self.service)
    }

    fn shows_person(&self, start: &[u8], names: &Names, is_authenticated: bool) -> bool {
        let is_ours = |it: &Mailbox| self.is_own(it) || self.is_service(it);
        let shown = shown_author(start);
        let mut decoded = addresses(shown.as_bytes()).filter_map(|it| Mailbox::parse_international(&it).ok());
        if !names.author.as_ref().is_some_and(is_ours)
            && (names.named().iter().any(is_ours) || decoded.any(|it| is_ours(&it)))
        {
            return true;
        }
        if self.protected.protected_names.is_empty() {
            return false;
        }
        let domain = format!("@{}", names.author.as_ref().map_or("", Mailbox::domain));
        let shown = Shown::of(&shown.to_lowercase().replace(&domain.to_lowercase(), " "));
        let named =
            Vec::from_iter(self.protected.protected_names.iter().filter(|it| shows(&shown, &it.name)));
        let is_theirs =
            |author| self.is_own(author) || named.iter().any(|it| it.addresses.contains(&spelling(author)));
        !(named.is_empty() || is_authenticated && names.author.as_ref().is_some_and(is_theirs))
    }

    fn look_alike(&self, names: &Names) -> Option<Cause> {
        // A sibling of a known subdomain belongs to the same organisation.
        let all = self.own.iter().chain(&self.protected.partner_domains).chain([&self.service]);
        let known =
            BTreeSet::from_iter(all.filter(|it| it.contains('.')).map(|it| organizational_domain(it)));
        let looks = Vec::from_iter(known.iter().map(|it| Look::of(it)));
        let has_one = |addresses: &[Mailbox]| {
            let foreign =
                addresses.iter().filter(|it| !known.iter().any(|known| is_within(it.domain(), known)));
            let mut shown = foreign.map(|it| Look::of(organizational_domain(it.domain())));
            shown.any(|shown| looks.iter().any(|it| it.is_imitated_by(&shown)))
        };
        let in_from = has_one(names.named()).then_some(Cause::LookAlike);
        in_from.or_else(|| has_one(names.reply_to()).then_some(Cause::LookAlikeReply))
    }

    /// Applies the table to a message's first piece and its `names`.
    pub fn check(&self, start: &[u8], names: &Names, is_authenticated: bool) -> Option<Cause> {
        let unproven = if is_authenticated { &[] } else { names.named() };
        if self.is_on && unproven.iter().any(|it| self.is_service(it)) {
            Some(Cause::PosesAsUs)
        } else if self.protects_own && unproven.iter().any(|it| self.is_own(it)) {
            Some(Cause::OwnDomain)
        } else if !self.is_on {
            None
        } else if self.shows_person(start, names, is_authenticated) {
            Some(Cause::ProtectedName)
        } else {
            self.look_alike(names)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn impostors_are_found_and_namesakes_of_a_part_are_not() {
        let names = json!([{ "name": "Dr. Miriam J. Okoye", "addresses": ["mo@home.example"] }, { "name": "Lee, Ann MD" },
            { "name": "De La Cruz, Maria" }]);
        let mut known = Known {
            is_on: true,
            protects_own: true,
            service: "relay.example".into(),
            own: vec!["hillside.example".into(), "acme.example".into()],
            protected: serde_json::from_value(
                json!({ "protected_names": names, "partner_domains": ["mail.citylab.example"] }),
            )
            .unwrap(),
        };
        let check = |known: &Known, from: &str, is_authenticated| {
            let start = format!("From: {from}\r\n\r\n").into_bytes();
            known.check(&start, &Names::of(&start), is_authenticated)
        };
        for (from, expected) in [
            ("Miriam Okoye <x@far.example>", Some(Cause::ProtectedName)),
            ("\"OKOYE, MlRIAM (CEO)\" <x@far.example>", Some(Cause::ProtectedName)),
            ("=?utf-8?q?Miri=D0=B0m_Ok=C3=B6ye?= <x@far.example>", Some(Cause::ProtectedName)),
            ("Okoye, Miriam <x@far.example>", Some(Cause::ProtectedName)),
            ("x@far.example\r\nFrom: Miriam Okoye", Some(Cause::ProtectedName)),
            ("\"boss@acme.example\" <x@far.example>", Some(Cause::ProtectedName)),
            ("=?utf-8?q?boss=40acme.example?= <x@far.example>", Some(Cause::ProtectedName)),
            (&format!("{}Ann Lee <x@far.example>", " ".repeat(5000)), Some(Cause::ProtectedName)),
            ("A n n L e e <x@far.example>", Some(Cause::ProtectedName)),
            ("Pedro De La Cruz <x@far.example>", None),
            ("Ann Stone <ann@lee.example>", None),
            ("Ann Lee <mo@home.example>", Some(Cause::ProtectedName)),
            ("Miriam Okoye <MO@home.example>", None),
            ("Miriam Okoye <desk@hillside.example>", None),
            ("Miriam Stone <x@far.example>", None),
            ("Joann Leeds <x@far.example>", None),
            ("x@hilside.example", Some(Cause::LookAlike)),
            ("x@news.hillsdie.example", Some(Cause::LookAlike)),
            ("x@acrne.example", Some(Cause::LookAlike)),
            ("x@xn--cme-5cd.example", Some(Cause::LookAlike)),
            ("x@city1ab.example", Some(Cause::LookAlike)),
            ("x@far.example\r\nReply-To: y@hillside.exampl", Some(Cause::LookAlikeReply)),
            ("x@acne.example", None),
            ("x@hillsidepark.example", None),
            ("x@billing.citylab.example", None),
            ("x@relay.example", None),
        ] {
            assert_eq!(check(&known, from, true), expected, "{from}");
        }
        assert_eq!(check(&known, "panel@mx.relay.example", false), Some(Cause::PosesAsUs));
        assert_eq!(check(&known, "x@far.example, boss@acme.example", false), Some(Cause::OwnDomain));
        known.protects_own = false;
        assert_eq!(check(&known, "Miriam Okoye <mo@acme.example>", false), Some(Cause::ProtectedName));
        assert_eq!(check(&known, "Copier <scan@acme.example>", false), None);
    }
}

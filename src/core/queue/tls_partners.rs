//! Pure. The domains with which a domain exchanges mail only within TLS.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::named_setting::quoted;
use crate::smtp::address::Mailbox;

/// Most partners of one domain.
pub const PARTNERS_MAX: usize = 200;

/// Domains in the queue's form, in order. A text holds them, so that a copy is cheap.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(try_from = "Typed", into = "Vec<String>")]
pub struct TlsPartners(String);

#[derive(Deserialize)]
#[serde(untagged, expecting = "a list of domains, such as lab.example")]
enum Typed {
    List(Vec<String>),
    Text(String),
}

impl TlsPartners {
    /// Reads a list as people type it, also as `@lab.example; *.bank.example` or with whole addresses.
    ///
    /// # Errors
    /// The entry that is no domain, or the bound.
    pub fn parse(text: &str) -> Result<TlsPartners, String> {
        let words = text.split(|it: char| it.is_whitespace() || ",;|[]\"".contains(it));
        let mut all = BTreeSet::new();
        for word in words.filter(|it| !it.is_empty()) {
            let name = word.rsplit('@').next().unwrap_or_default().trim_matches(['*', '.', '>', '\u{feff}']);
            let is_name = |it: &Mailbox| {
                it.domain().rsplit_once('.').is_some_and(|(_, top)| top.parse::<u8>().is_err())
            };
            let mailbox = Mailbox::parse_international(&format!("x@{name}")).ok().filter(is_name);
            let fault =
                || format!("{} is no domain; write the part after the @, such as lab.example", quoted(word));
            all.insert(mailbox.ok_or_else(fault)?.domain().to_owned());
            if all.len() > PARTNERS_MAX {
                return Err(format!("name at most {PARTNERS_MAX} domains"));
            }
        }
        Ok(TlsPartners(Vec::from_iter(all).join(" ")))
    }

    /// Lists them.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split_whitespace()
    }

    /// Returns the partner that is `domain`, or one of its parents.
    pub fn covering(&self, domain: &str) -> Option<&str> {
        self.iter()
            .find(|it| domain.strip_suffix(it).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
    }
}

impl TryFrom<Typed> for TlsPartners {
    type Error = String;

    fn try_from(typed: Typed) -> Result<TlsPartners, String> {
        match typed {
            Typed::List(all) => Self::parse(&all.join(" ")),
            Typed::Text(text) => Self::parse(&text),
        }
    }
}

impl From<TlsPartners> for Vec<String> {
    fn from(all: TlsPartners) -> Vec<String> {
        all.iter().map(String::from).collect()
    }
}

impl JsonSchema for TlsPartners {
    fn schema_name() -> Cow<'static, str> {
        "TlsPartners".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "array", "items": { "type": "string" }, "maxItems": PARTNERS_MAX })
    }
}

#[test]
fn a_partner_covers_its_subdomains_and_no_look_alike() {
    let partners =
        TlsPartners::parse("@Lab.Example; *.bank.example,\r\n<ann@bücher.example> lab.example.").unwrap();
    assert_eq!(Vec::from(partners.clone()), ["bank.example", "lab.example", "xn--bcher-kva.example"]);
    let covering = ["lab.example", "mx.lab.example", "biolab.example", "lab.example.net"]
        .map(|it| partners.covering(it));
    assert_eq!(covering, [Some("lab.example"), Some("lab.example"), None, None]);
    for typed in ["com", "192.0.2.1", "https://lab.example", "lab example"] {
        assert!(TlsPartners::parse(typed).unwrap_err().contains("is no domain"), "{typed}");
    }
}

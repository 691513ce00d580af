//! Pure. Ids of customers, people and keys. They are random, because a counter would reveal how
//! many hidden objects exist.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Random bytes in an id, which is written as twice as many hexadecimal digits.
pub(super) const ID_BYTES: usize = 10;

macro_rules! id {
    ($name:ident, $doc:literal) => {
        #[doc = $doc]
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        pub struct $name(String);

        impl $name {
            /// Reads an id. `None` if `text` has another form.
            pub fn parse(text: &str) -> Option<$name> {
                let is_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
                (is_hex && text.len() == 2 * ID_BYTES).then(|| $name(text.into()))
            }

            /// Returns the id as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<[u8; ID_BYTES]> for $name {
            fn from(bytes: [u8; ID_BYTES]) -> $name {
                $name(data_encoding::HEXLOWER.encode(&bytes))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

id!(CustomerId, "The id of a customer.");
id!(ResellerId, "The id of a reseller.");
id!(PersonId, "The id of a person.");
id!(DirectoryId, "The id of a directory.");
id!(KeyId, "The id of an API key.");
id!(CredentialId, "The id of a credential for sending.");

/// The organization to which people, keys and activity belong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Realm {
    /// The staff who run the service.
    Staff,
    /// One customer.
    Customer(CustomerId),
    /// One reseller.
    Reseller(ResellerId),
}

/// A realm as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RealmName<'a> {
    /// The staff.
    Staff,
    /// The customer with this id.
    Customer(&'a str),
    /// The reseller with this id.
    Reseller(&'a str),
}

impl Realm {
    /// Returns the customer, if the realm is one.
    pub fn customer(&self) -> Option<&CustomerId> {
        if let Realm::Customer(id) = self { Some(id) } else { None }
    }

    /// Returns the reseller, if the realm is one.
    pub fn reseller(&self) -> Option<&ResellerId> {
        if let Realm::Reseller(id) = self { Some(id) } else { None }
    }

    /// Reads what [`fmt::Display`] has written.
    pub fn parse(text: &str) -> Option<Realm> {
        match text.strip_prefix("reseller-") {
            Some(id) => ResellerId::parse(id).map(Realm::Reseller),
            None if text == "staff" => Some(Realm::Staff),
            None => CustomerId::parse(text).map(Realm::Customer),
        }
    }
}

impl fmt::Display for Realm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Realm::Staff => f.write_str("staff"),
            Realm::Customer(id) => id.fmt(f),
            Realm::Reseller(id) => write!(f, "reseller-{id}"),
        }
    }
}

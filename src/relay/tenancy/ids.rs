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
id!(PersonId, "The id of a person.");
id!(DirectoryId, "The id of a directory.");
id!(KeyId, "The id of an API key.");
id!(CredentialId, "The id of a credential for sending.");

/// The organisation to which people, keys and activity belong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Realm {
    /// The staff who run the service.
    Staff,
    /// One customer.
    Customer(CustomerId),
}

impl Realm {
    /// Returns the customer; `None` for staff.
    pub fn customer(&self) -> Option<&CustomerId> {
        match self {
            Realm::Staff => None,
            Realm::Customer(id) => Some(id),
        }
    }
}

impl fmt::Display for Realm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.customer().map_or("staff", CustomerId::as_str))
    }
}

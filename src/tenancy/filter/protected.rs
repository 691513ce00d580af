//! Pure. The people and partners whom strangers must not pose as toward one domain.

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::record_change::VALUE_BYTES_MAX;
use holdfast_core::smtp::address::Mailbox;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::packed_senders;
use super::place::{self, segment};
use super::senders;
use crate::error::{ServiceError, ServiceResult};
use crate::kind::Kind;
use crate::record::{Key, decode, encode_new};
use crate::view::View;
use crate::{input, pasted};

/// Most names, and most partners.
const ENTRIES_MAX: usize = 500;
const NAMES: &str = "protected_names";
const PARTNERS: &str = "partner_domains";

/// A person whose name is protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProtectedName {
    /// The name, such as `Ann Lee`.
    pub name: String,
    /// The addresses outside your domains from which they write.
    #[serde(default)]
    pub addresses: Vec<String>,
}

/// A domain's record of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protected {
    /// The people.
    pub protected_names: Vec<ProtectedName>,
    /// The partners' domains.
    pub partner_domains: Vec<String>,
}

/// A copy of that record and of the allowed domains, so that decoding does not hold up the queue.
pub struct Stored(Option<Vec<u8>>, Vec<String>);

impl Stored {
    /// Copies them. An alias has those of its main domain.
    pub fn read(view: &View<'_>, owner: &QuarantineOwner) -> Stored {
        let main = place::followed(view, owner);
        let list = senders::list(&main, None);
        let all = packed_senders::scan(view, list.as_str()).map(|([_, name], entry)| (name, entry));
        let allowed = all.filter(|(name, entry)| !name.contains('@') && entry.allows());
        let domains = allowed.map(|it| it.0).filter(|it| senders::narrow_network(it).is_none());
        Stored(view.bytes(Protected::key(&main).as_str()).map(Vec::from), domains.map(String::from).collect())
    }

    /// Decodes them. Each allowed domain counts as a partner.
    pub fn decode(self) -> ServiceResult<Protected> {
        let mut protected: Protected = self.0.as_deref().map(decode).transpose()?.unwrap_or_default();
        protected.partner_domains.extend(self.1);
        Ok(protected)
    }
}

impl Protected {
    /// Returns the key.
    pub fn key(owner: &QuarantineOwner) -> Key<Protected> {
        place::prefix(Kind::Protected, owner).key(&segment(None))
    }

    /// Reads it. An alias has that of its main domain.
    pub fn load(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<Protected> {
        Ok(view.get(&Self::key(&place::followed(view, owner)))?.unwrap_or_default())
    }

    /// Checks what a person has typed, and gives it its stored form.
    pub fn checked(names: &[ProtectedName], partners: &[String]) -> ServiceResult<Protected> {
        for (field, count) in [(NAMES, names.len()), (PARTNERS, partners.len())] {
            if count > ENTRIES_MAX {
                return Err(ServiceError::invalid(
                    field,
                    format!("Enter at most {ENTRIES_MAX}, not {count}."),
                ));
            }
        }
        let person = |typed: &ProtectedName| {
            let name = input::name(NAMES, &typed.name)?;
            let address = |typed: &String| {
                let fault = |_| format!("An address of {name} is not valid. Write it like ann@example.org.");
                let mailbox = Mailbox::parse_international(&pasted::address(typed));
                mailbox.map(|it| senders::spelling(&it)).map_err(|it| ServiceError::invalid(NAMES, fault(it)))
            };
            let addresses = typed.addresses.iter().map(address).collect::<ServiceResult<_>>()?;
            if name.chars().filter(|it| it.is_alphabetic()).count() > 1 && !name.contains('@') {
                Ok(ProtectedName { name, addresses })
            } else {
                Err(ServiceError::invalid(
                    NAMES,
                    format!("\"{name}\" is no name. Write the name first, then any addresses."),
                ))
            }
        };
        let partner = |typed: &String| {
            input::domain(PARTNERS, pasted::host(typed.rsplit('@').next().unwrap_or_default()))
        };
        let all = Protected {
            protected_names: names.iter().map(person).collect::<ServiceResult<_>>()?,
            partner_domains: partners.iter().map(partner).collect::<ServiceResult<_>>()?,
        };
        if encode_new(&all).len() <= VALUE_BYTES_MAX {
            Ok(all)
        } else {
            Err(ServiceError::invalid(
                NAMES,
                "Names, addresses and partners take more than 64 KiB. Leave out the addresses in your own domains, which always count.",
            ))
        }
    }
}

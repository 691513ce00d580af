//! Pure. The service as its customers know it: name, address and support contact.

use super::error::ServiceResult;
use super::ids::{Realm, ResellerId};
use super::reseller::Reseller;
use super::view::View;

/// The name of a service that has chosen none.
pub const PRODUCT: &str = "Holdfast";

/// The service's face: that from `[panel]`, or a reseller's.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// The start of links, without a final slash.
    pub url: String,
    /// The service's name.
    pub name: String,
    /// The way to reach support. Without its own, a reseller has the service's.
    pub support: String,
    /// The reseller whose face it is, with the version of its logo.
    pub reseller: Option<(ResellerId, Option<String>)>,
}

impl Site {
    /// Returns the face that the people of `realm` see.
    pub fn of(&self, view: &View<'_>, realm: &Realm) -> ServiceResult<Site> {
        Ok(Reseller::of(view, realm)?.map_or(self.clone(), |Reseller { id, name, support, logo, .. }| Site {
            url: self.url.clone(),
            name,
            support: if support.is_empty() { self.support.clone() } else { support },
            reseller: Some((id, logo)),
        }))
    }

    /// Returns `text` with the lines that end each of the service's mails.
    pub fn signed(&self, text: String) -> String {
        match (self.name == PRODUCT, self.support.is_empty()) {
            (true, true) => text,
            (_, true) => format!("{text}\n-- \n{}\n", self.name),
            (_, false) => format!("{text}\n-- \n{}\nSupport: {}\n", self.name, self.support),
        }
    }
}

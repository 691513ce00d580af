//! Pure. The one who has made a credential, a contact or a directory.

use serde::{Deserialize, Serialize};

use super::customer::Customer;
use super::error::ServiceResult;
use super::ids::ResellerId;
use super::principal::Principal;
use super::reseller_accounts::is_held_by;
use super::view::View;

/// A maker. Earlier versions recorded none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maker {
    /// The person or key, as the activity names them.
    pub name: String,
    /// The reseller for which they work, or which may hold their account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reseller: Option<ResellerId>,
}

impl Maker {
    /// Describes a caller who makes something for `customer`.
    pub fn of(view: &View<'_>, caller: &Principal, customer: &Customer) -> ServiceResult<Maker> {
        let account =
            caller.person.as_ref().filter(|it| it.realm.customer().is_some() && caller.withheld.is_some());
        let mut reseller = caller.reseller.clone();
        if let Some((account, present)) = account.zip(customer.reseller_id())
            && let Some(person) = view.get(&account.key())?
            && is_held_by(view, &person, present)?
        {
            reseller = Some(present.clone());
        }
        Ok(Maker { name: caller.actor.name.clone(), reseller })
    }
}

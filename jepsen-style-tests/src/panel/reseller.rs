//! Set-up of resellers, their people and their customers.

use serde_json::{Value, json};

use super::api::Api;
use super::cluster::{PEOPLE, Panel};
use super::http::Response;
use super::person::Person;
use super::setup::Tenant;

/// The first level with resellers.
pub const RESELLERS_LEVEL: u64 = 27;

/// A reseller of the panel.
pub struct Reseller {
    /// Its id.
    pub id: String,
    /// `/resellers/ID`, for pages and for the API.
    pub path: String,
    /// Its first administrator.
    pub owner: Person,
    /// A client with all rights of that administrator.
    pub api: Api,
}

impl Panel {
    /// A new reseller, whose administrator is `OWNER@people.example`.
    pub fn reseller(&self, name: &str, owner: &str) -> Reseller {
        self.nodes.wait_level(RESELLERS_LEVEL);
        let address = format!("{owner}@{PEOPLE}");
        let created = self.api().post("/resellers", json!({ "name": name, "administrator": address }));
        let id = created.string("/id");
        let link = created.string("/link");
        let path = format!("/resellers/{id}");
        let owner = Person::accept(self.browser(), &link, &path, &address);
        Reseller { api: self.key(&owner, &[]), id, path, owner }
    }

    /// A new person of a reseller, `NAME@people.example`, invited with these further fields and logged in.
    pub fn colleague(&self, reseller: &Reseller, name: &str, mut fields: Value) -> Person {
        let address = format!("{name}@{PEOPLE}");
        fields["address"] = address.as_str().into();
        let link = reseller.api.post(&format!("{}/people", reseller.path), fields).string("/link");
        Person::accept(self.browser(), &link, &reseller.path, &address)
    }

    /// Has a marked superuser give a customer to a reseller, which then sees its subjects.
    pub fn resell(&self, tenant: &Tenant, reseller: &Reseller) {
        self.api().patch(&format!("{}/reseller", tenant.path), json!({ "id": reseller.id })).assert_ok();
    }
}

impl Person {
    /// Chooses in the panel what the reseller of this person's customer sees.
    pub fn let_reseller_see(&self, mail_access: &str) -> Response {
        let form = self.browser.open(&format!("{}/settings/reseller", self.scope)).form_with("mail_access");
        self.browser.submit(form.set("mail_access", mail_access))
    }
}

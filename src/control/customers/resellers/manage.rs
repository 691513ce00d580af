//! Creates, lists, changes and removes resellers.
//!
//! A reseller has no resellers of its own. Its people see a restricted customer, or create one,
//! only with the mark of a US person. Its defaults, senders and brand apply to restricted customers
//! even if an unmarked administrator sets them, who learns nothing of those. Its people hear of a
//! new customer's running outage with the next daily reminder. Removing one of them removes no
//! account that they have invited.

use std::collections::BTreeSet;

use data_encoding::BASE64;
use holdfast_core::queue::feature_level;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::filter::defaults::FilterDefaults;
use holdfast_tenancy::invitation::{self, Invitee};
use holdfast_tenancy::logo::Logo;
use holdfast_tenancy::person::{Person, PersonRef};
use holdfast_tenancy::reseller::{RESELLERS_MAX, Reseller};
use holdfast_tenancy::site::Site;
use holdfast_tenancy::{
    CustomerId, Event, Page, PageRequest, Permission, Realm, RealmName, ResellerId, Role, ServiceError,
    ServiceResult, Timestamp, Transaction, Version, Versioned, View, input,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::defaults;
use crate::customers::caller::Caller;
use crate::customers::context::{Service, require_level};
use crate::customers::filter::settings::differences;

/// A reseller to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewReseller {
    /// The name that its customers see on pages and in mail.
    #[schemars(length(min = 1, max = 100), example = &"Example IT")]
    pub name: String,
    /// The address to which the first administrator's invitation is sent.
    #[schemars(example = &"owner@it.example")]
    pub administrator: String,
}

/// A change of a reseller. A missing field stays as it is.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResellerChange {
    /// The name that its customers see.
    #[schemars(length(min = 1, max = 100))]
    pub name: Option<String>,
    /// An address, a phone number or an https URL at which they get support; empty for none.
    #[schemars(length(max = 100))]
    pub support: Option<String>,
    /// A PNG or JPEG file of at most 40 KiB, in base64; empty for none.
    #[schemars(example = &"")]
    pub logo: Option<String>,
    /// All defaults for its customers' domains.
    pub defaults: Option<FilterDefaults>,
}

/// A reseller.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Reseller")]
pub struct ResellerInfo {
    /// The id. A customer enters it to move to this reseller.
    pub id: ResellerId,
    /// The name that its customers see.
    pub name: String,
    /// The way in which they get support; empty if none is named.
    pub support: String,
    /// The path of its logo in the panel.
    pub logo: Option<String>,
    /// The settings that its customers' domains have until somebody chooses their own.
    pub defaults: FilterDefaults,
    /// The time of creation.
    pub created_at: Timestamp,
}

/// A reseller in a list.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResellerSummary {
    /// The settings.
    #[serde(flatten)]
    pub reseller: ResellerInfo,
    /// The number of its customers that the caller sees.
    pub customer_count: usize,
}

/// A new reseller and its first invitation.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct CreatedReseller {
    /// The settings.
    #[serde(flatten)]
    pub reseller: ResellerInfo,
    /// The address to which the invitation was sent.
    pub administrator: String,
    /// The link in the invitation. It is not shown again.
    pub link: String,
    /// The end of the link.
    pub link_expires_at: Timestamp,
}

/// Returns the path of a version of a reseller's logo.
pub fn logo_path(id: &ResellerId, version: &str) -> String {
    format!("/logo?reseller={id}&v={version}")
}

impl From<Reseller> for ResellerInfo {
    fn from(Reseller { id, name, support, logo, defaults, created_at }: Reseller) -> ResellerInfo {
        ResellerInfo { logo: logo.map(|it| logo_path(&id, &it)), id, name, support, defaults, created_at }
    }
}

/// Stores or deletes a logo, and returns its version.
fn set_logo(tx: &mut Transaction<'_>, id: &ResellerId, base64: &str) -> ServiceResult<Option<String>> {
    if base64.is_empty() {
        tx.delete(&Reseller::logo_key(id));
        return Ok(None);
    }
    let logo = BASE64.decode(base64.as_bytes()).ok().and_then(|bytes| Logo::new(bytes).ok());
    let logo = logo.filter(Logo::fits_mail).ok_or_else(|| {
        let remedy = "Choose a PNG or JPEG file of at most 40 KiB. It is shown 30 pixels high, and goes with each mail.";
        ServiceError::invalid("logo", remedy)
    })?;
    tx.put(&Reseller::logo_key(id), &base64.to_owned()).map(|()| Some(logo.version))
}

/// Refuses a reload or a retry that would create a twin.
fn refuse_repeat(view: &View<'_>, name: &str, administrator: &str) -> ServiceResult<()> {
    for account in view.all(&PersonRef::by_address(administrator))? {
        if account.realm.reseller().is_some()
            && Reseller::of(view, &account.realm)?.is_some_and(|it| it.name == name)
        {
            return Err(ServiceError::Refused(format!(
                "The reseller \"{name}\" with {administrator} already exists. A new invitation can be sent from its list of people."
            )));
        }
    }
    Ok(())
}

impl Service {
    /// Returns a reseller's logo, if there is one. Anybody who has the id may see it.
    pub fn logo_of(&self, reseller: &str) -> Option<Logo> {
        let id = ResellerId::parse(reseller)?;
        self.read(|view| Logo::of_reseller(view, &id)).ok()?
    }
}

impl Caller {
    /// Returns the name, logo and support contact under which the caller knows the service.
    pub fn site(&self) -> Site {
        let own = &self.service.settings().site;
        self.service.read(|view| own.of(view, &self.principal.realm)).unwrap_or_else(|_| own.clone())
    }

    /// Lists all resellers by name, for staff.
    pub fn resellers(&self, request: &PageRequest) -> ServiceResult<Page<ResellerSummary>> {
        let all = self.read(|view| {
            self.principal.realm(view, RealmName::Staff, Permission::CustomersView)?;
            view.all(&Reseller::prefix())
        })?;
        let found =
            all.into_iter().filter(|it| request.matches(&it.name) || request.names_id(it.id.as_str()));
        let page = Page::of(
            found.map(|it| (format!("{}  {}", it.name.to_lowercase(), it.id), it)).collect(),
            request,
        )?;
        Ok(page.map(|it| ResellerSummary {
            customer_count: self
                .service
                .view(|view| view.names(&self.principal.customer_index(Some(&it.id))).len()),
            reseller: it.into(),
        }))
    }

    /// Creates a reseller and mails the invitation: both or neither.
    pub async fn create_reseller(&self, new: &NewReseller) -> ServiceResult<CreatedReseller> {
        let settings = self.service.settings();
        self.change(|tx| {
            self.principal.realm(tx, RealmName::Staff, Permission::CustomersManage)?;
            let name = input::name("name", &new.name);
            let address = input::address("administrator", &new.administrator);
            ServiceError::check_all(&[name.as_ref().err(), address.as_ref().err()])?;
            let name = name?;
            let address = address?;
            require_level(tx, feature_level::RESELLERS)?;
            tx.reserve(&Reseller::prefix(), RESELLERS_MAX, "resellers")?;
            refuse_repeat(tx, &name, &address)?;
            let id = tx.new_id();
            let defaults = FilterDefaults::default();
            let reseller =
                Reseller { id, name, support: String::new(), logo: None, defaults, created_at: tx.now() };
            tx.put(&Reseller::key(&reseller.id), &reseller)?;
            let realm = reseller.realm();
            let role = Role::ResellerAdmin;
            let invitee =
                Invitee { realm, address: address.clone(), role, domains: BTreeSet::new(), us_person: false };
            let invited = invitation::invite(tx, "administrator", invitee)?.by(tx, &self.principal)?;
            // The reseller has no customers yet, and nobody else who could confirm the account.
            Person { withheld: None, ..invited.person.clone() }.save(tx)?;
            invited.send(tx, &settings.site)?;
            let text = format!("Created the reseller \"{}\", and invited {address}", reseller.name);
            let event = Event::new(&reseller.realm(), text).about(&address);
            let link = invited.link(&settings.site.url);
            let link_expires_at = invited.expires_at;
            Ok((
                CreatedReseller { reseller: reseller.into(), administrator: address, link, link_expires_at },
                event,
            ))
        })
        .await
    }

    /// Reads a reseller.
    pub fn reseller(&self, id: &str) -> ServiceResult<Versioned<ResellerInfo>> {
        self.read(|view| view.versioned(self.principal.reseller(view, id, Permission::SettingsView)?.into()))
    }

    /// True if the caller has `permission` at the reseller `id`.
    pub fn may_at_reseller(&self, id: &str, permission: Permission) -> bool {
        self.read(|view| self.principal.reseller(view, id, permission)).is_ok()
    }

    /// Lists the ids and names of a reseller's customers that the caller sees.
    pub fn customer_names(&self, reseller: &str) -> ServiceResult<Vec<(CustomerId, String)>> {
        let id = self.read(|view| self.principal.reseller(view, reseller, Permission::CustomersView))?.id;
        Ok(self.customers_of(&id)?.into_iter().map(|it| (it.id, it.name)).collect())
    }

    /// Changes a reseller, provided that it still has the version `expected`.
    pub async fn change_reseller(
        &self,
        id: &str,
        change: &ResellerChange,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<ResellerInfo>> {
        let changed = self.commit(|tx| {
            let old = self.principal.reseller(tx, id, Permission::SettingsChange)?;
            tx.version(&ResellerInfo::from(old.clone()))?.check(expected)?;
            let support = change.support.as_ref().unwrap_or(&old.support).trim();
            let new = Reseller {
                name: input::name("name", change.name.as_ref().unwrap_or(&old.name))?,
                support: if support.is_empty() { String::new() } else { input::name("support", support)? },
                logo: change.logo.as_ref().map_or(Ok(old.logo.clone()), |it| set_logo(tx, &old.id, it))?,
                defaults: change.defaults.as_ref().map_or(Ok(old.defaults.clone()), defaults::checked)?,
                ..old.clone()
            };
            if new != old {
                tx.put(&Reseller::key(&new.id), &new)?;
                let text = format!("Changed {}", differences(&flat(&old), &flat(&new)).join("; "));
                // An entry about a person is read by all colleagues, and this one may be too.
                self.record(
                    tx,
                    ActivityKind::Change,
                    Event::new(&new.realm(), text).about(&self.principal.actor.name),
                );
            }
            tx.versioned(new.into())
        });
        Ok(changed.await?.0)
    }

    /// Removes a reseller that has no customers. Only a marked superuser may know whether it has any.
    pub async fn remove_reseller(&self, id: &str, expected: Option<&Version>) -> ServiceResult<()> {
        self.change(|tx| {
            let reseller = self.principal.reseller(tx, id, Permission::CustomersManage)?;
            if !self.may_restrict() {
                return Err(ServiceError::Forbidden(
                    "Only a superuser who is a US person may remove a reseller.".into(),
                ));
            }
            tx.version(&ResellerInfo::from(reseller.clone()))?.check(expected)?;
            reseller.remove(tx)?;
            Ok(((), Event::new(&Realm::Staff, format!("Removed the reseller \"{}\" ({id})", reseller.name))))
        })
        .await
    }
}

/// Returns a reseller's settings by name, for the activity.
fn flat(reseller: &Reseller) -> serde_json::Value {
    let mut all = json!(reseller.defaults);
    all["name"] = json!(reseller.name);
    all["support"] = json!(reseller.support);
    all["logo"] = json!(reseller.logo);
    for value in
        all.as_object_mut().into_iter().flat_map(|it| it.values_mut()).filter(|it| it.is_null() || **it == "")
    {
        *value = "none".into();
    }
    all
}

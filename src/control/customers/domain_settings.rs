//! The named settings of a domain that its customer sees and changes: those with a label.
//!
//! They need a route, and end with it. For `subaddress_delimiter`, a listed address always matches
//! as it is, and any other is cut at its first delimiter: with `-`, `front-desk-news` counts as
//! `front`.

use std::borrow::Cow;

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::{NamedSetting, NamedValues, text_of};
use holdfast_core::queue::record_change::RouteWrite;
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::{
    DomainAccess, Permission, ServiceError, ServiceResult, Transaction, Version, View, alias, beginnings,
    sentence,
};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use super::caller::Caller;
use super::route::HELD;

/// Most characters of an unknown name that an error repeats.
const NAME_CHARS_MAX: usize = 60;

/// Lists the settings that customers see, each with its label.
pub fn offered() -> impl Iterator<Item = (&'static NamedSetting<DomainSettings>, &'static str)> {
    DomainSettings::NAMED.iter().filter_map(|setting| Some((setting, setting.label?)))
}

/// The settings in effect for a claim. Only the offered ones are serialised.
#[derive(Clone, Debug, Default)]
pub struct ShownSettings(pub DomainSettings);

impl ShownSettings {
    /// Reads them. A claim that is not proven has the defaults, whoever owns the domain.
    pub(super) fn of(view: &View<'_>, claim: &Domain) -> ShownSettings {
        let entry = claim.proven_at.and_then(|_| view.queue().route(&claim.name));
        ShownSettings(entry.and_then(|(_, entry)| entry.route.clone()).unwrap_or_default())
    }

    /// Returns the version of the claim together with these settings.
    pub(super) fn version(&self, view: &View<'_>, claim: &Domain) -> ServiceResult<Version> {
        let changed = self.0.changed().filter(|setting| setting.label.is_some());
        let values: Vec<_> = changed.map(|setting| (setting.name, setting.get(&self.0))).collect();
        let claim = &Domain { redirected: None, unread_recovery_at: None, setup: None, ..claim.clone() };
        // Nodes that know no settings must compute the same version while none is set.
        if values.is_empty() { view.version(claim) } else { view.version(&(claim, values)) }
    }
}

impl Serialize for ShownSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(offered().map(|(setting, _)| (setting.name, setting.get(&self.0))))
    }
}

/// New values for offered settings, by name.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct SettingsChange(pub NamedValues);

impl SettingsChange {
    /// Returns `current` with the new values.
    ///
    /// # Errors
    /// If a name is not offered, or a value does not fit.
    pub(super) fn applied_to(&self, current: &DomainSettings) -> ServiceResult<DomainSettings> {
        let mut settings = current.clone();
        for (name, value) in &self.0 {
            let Some((setting, _)) = offered().find(|(setting, _)| setting.name == name) else {
                let name: String = name.chars().take(NAME_CHARS_MAX).collect();
                return Err(ServiceError::invalid(&name, "A domain has no such setting."));
            };
            let set = setting.set(&mut settings, value);
            set.map_err(|why| ServiceError::invalid(name, format!("This {why}.")))?;
        }
        Ok(settings)
    }
}

impl Caller {
    /// Adds `change` to `tx`. Returns the settings after it, and a sentence for each difference.
    pub(super) fn write_settings(
        &self,
        tx: &mut Transaction<'_>,
        access: &DomainAccess,
        change: &SettingsChange,
    ) -> ServiceResult<(ShownSettings, Vec<String>)> {
        let ShownSettings(was) = ShownSettings::of(tx, &access.domain);
        let invalid = |(name, why): alias::Fault| ServiceError::invalid(name, sentence(&why));
        let mut now = change.applied_to(&was)?;
        alias::normalize(&mut now).map_err(invalid)?;
        if now == was {
            return Ok((ShownSettings(now), Vec::new()));
        }
        if access.is_owner() {
            beginnings::follow_route(
                tx,
                &quarantine_owner_of(&access.domain),
                [&was, &now],
                self.service.beginning_now(),
            )?;
        }
        if now.alias_of != was.alias_of {
            if (DomainSettings { alias_of: was.alias_of.clone(), ..now.clone() }) != was {
                return Err(ServiceError::invalid(
                    "alias_of",
                    "Change this by itself, without other settings.",
                ));
            }
            let (settings, act) = self.change_alias(tx, access, now)?;
            return Ok((ShownSettings(settings), vec![act]));
        }
        if now.recipient_check != was.recipient_check {
            self.principal.require(Permission::MailboxesChange)?;
        }
        if now.read_waiting && !was.read_waiting && !self.speaks_for_customer() {
            let refusal = "Only a confirmed administrator of the customer can let its waiting mail be read.";
            return Err(ServiceError::Forbidden(refusal.into()));
        }
        alias::check_control(&access.domain.name, &now).map_err(invalid)?;
        write_route(tx, access, &now)?;
        let text_of = |value: &Value| if value.is_null() { "none".into() } else { text_of(value) };
        let acts = offered().filter(|(it, _)| it.get(&was) != it.get(&now)).map(|(it, label)| {
            format!("Changed \"{label}\" from {} to {}", text_of(&it.get(&was)), text_of(&it.get(&now)))
        });
        let acts = acts.collect();

        Ok((ShownSettings(now), acts))
    }
}

/// Adds the new `settings` of a domain that has a relay to `tx`.
pub(super) fn write_route(
    tx: &mut Transaction<'_>,
    access: &DomainAccess,
    settings: &DomainSettings,
) -> ServiceResult<()> {
    access.require_owner()?;
    alias::require_own(tx.queue(), &access.domain.name)?;
    if let Some((name, remedy)) = settings.filter_contradiction() {
        return Err(ServiceError::invalid(name, format!("This {remedy}.")));
    }
    let domain = access.domain.name.clone();
    let only_if = match tx.queue().routes().get(&domain) {
        Some(entry) if entry.route.is_some() => Some(entry.made_by),
        Some(_) => return Err(ServiceError::Refused(HELD.into())),
        None => return Err(ServiceError::Refused("Set the domain's destination server first.".into())),
    };
    tx.set_route(RouteWrite { domain, change: RouteChange::Set(settings.clone()), only_if });
    Ok(())
}

fn properties() -> serde_json::Map<String, Value> {
    offered().map(|(setting, _)| (setting.name.into(), setting.schema().into())).collect()
}

impl JsonSchema for ShownSettings {
    fn schema_name() -> Cow<'static, str> {
        "ShownSettings".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names: Vec<&str> = offered().map(|(setting, _)| setting.name).collect();
        json_schema!({ "type": "object", "properties": properties(), "required": names })
    }
}

impl JsonSchema for SettingsChange {
    fn schema_name() -> Cow<'static, str> {
        "SettingsChange".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "object", "properties": properties() })
    }
}

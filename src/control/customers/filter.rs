//! A domain's treatment of mail that fails DMARC.

use holdfast_core::queue::settings::DmarcAction;
use holdfast_relay::tenancy::activity::{ActivityKind, Topic};
use holdfast_relay::tenancy::{Permission, ServiceResult, Version, Versioned};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::domain_settings::{SettingsChange, ShownSettings};

/// A domain's filter settings.
#[derive(Serialize, JsonSchema)]
pub struct Filter {
    /// The treatment of mail that fails DMARC.
    pub dmarc: DmarcAction,
}

/// Changes to a domain's filter settings. Those that are left out stay.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FilterUpdate {
    /// The treatment of mail that fails DMARC.
    pub dmarc: Option<DmarcAction>,
}

impl From<ShownSettings> for Filter {
    fn from(ShownSettings(settings): ShownSettings) -> Filter {
        Filter { dmarc: settings.dmarc }
    }
}

impl Caller {
    /// Reads a domain's filter settings.
    pub async fn filter(&self, customer: &str, domain: &str) -> ServiceResult<Versioned<Filter>> {
        let access =
            self.look_at_domain(customer, domain, Permission::FilterView, "the filter settings").await?;
        self.read(|view| view.versioned(ShownSettings::of(view, &access.domain).into()))
    }

    /// Changes a domain's filter settings.
    pub async fn update_filter(
        &self,
        customer: &str,
        domain: &str,
        update: &FilterUpdate,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<Filter>> {
        let change =
            SettingsChange(update.dmarc.iter().map(|it| ("dmarc".into(), serde_json::json!(it))).collect());
        let updated = self.commit(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::FilterChange)?;
            tx.version(&Filter::from(ShownSettings::of(tx, &access.domain)))?.check(expected)?;
            let (settings, acts) = change.write(tx, &access)?;
            if !acts.is_empty() {
                self.record(tx, ActivityKind::Change, access.event(acts.join(". ")).under(Topic::Domains));
            }
            tx.versioned(settings.into())
        });
        Ok(updated.await?.0)
    }
}

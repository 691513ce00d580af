//! Shows staff how the filter's model does over time, and lets superusers go back one model.

use holdfast_filter::model::choice::{self, Choice};
use holdfast_filter::model::rounds::{Round, Rounds};
use holdfast_tenancy::{Event, Permission, Realm, RealmName, ServiceResult, Timestamp, View};
use schemars::JsonSchema;
use serde::Serialize;

use crate::customers::caller::Caller;

/// The model that all filtered domains share.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct FilterModel {
    /// Its version; `seed` for the default model.
    pub version: String,
    /// The time at which it was made; null for the default model.
    pub learned_at: Option<Timestamp>,
    /// True if the service has trained it by itself.
    pub is_automatic: bool,
    /// The version to which a rollback leads; null if there is none.
    pub previous: Option<String>,
    /// The seconds between two rounds of training; null if training is off.
    pub train_every_s: Option<u64>,
    /// The end of the pause that follows a rollback.
    pub paused_until: Option<Timestamp>,
    /// The last 100 rounds of training, newest first.
    pub rounds: Vec<Round>,
}

fn version(choice: &Choice) -> String {
    choice::version(choice.id().as_ref())
}

impl Caller {
    fn describe_model(&self, view: &View<'_>, choice: &Choice) -> FilterModel {
        FilterModel {
            version: version(choice),
            learned_at: choice.learned.as_ref().and(choice.at),
            is_automatic: choice.automatic.is_some(),
            previous: choice.rolled_back(view.queue(), view.now()).as_ref().map(version),
            train_every_s: Some(self.service.filter_section().train_every.0)
                .filter(|it| !it.is_zero())
                .map(|it| it.as_secs()),
            paused_until: choice.paused_until.filter(|it| *it > view.now()),
            rounds: Rounds::of(view.queue()).all,
        }
    }

    /// Describes the model and its last rounds of training.
    pub fn filter_model(&self) -> ServiceResult<FilterModel> {
        self.read(|view| {
            self.principal.realm(view, RealmName::Staff, Permission::ClusterView)?;
            Ok(self.describe_model(view, &Choice::of(view.queue())))
        })
    }

    /// Goes back to the previous model. Without one, nothing changes.
    pub async fn roll_back_model(&self) -> ServiceResult<FilterModel> {
        let change = self.change(|tx| {
            self.principal.realm(tx, RealmName::Staff, Permission::CustomersManage)?;
            let choice = tx.get(&Choice::key())?.unwrap_or_default();
            let Some(previous) = choice.rolled_back(tx.queue(), tx.now()) else {
                let event = Event::new(&Realm::Staff, "Found no earlier model of the filter to go back to");
                return Ok((self.describe_model(tx, &choice), event));
            };
            tx.put(&Choice::key(), &previous)?;
            let text =
                format!("Rolled the filter's model back from {} to {}", version(&choice), version(&previous));
            Ok((self.describe_model(tx, &previous), Event::new(&Realm::Staff, text)))
        });
        change.await
    }
}

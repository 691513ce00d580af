//! The replicated side of the log stores: their records, their policy, and operators' orders.

use holdfast_base::clock;
use holdfast_core::queue::feature_level;
use holdfast_tenancy::counts::DAY_S;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::retention::{self, CLEAR_DAYS, Retention};
use holdfast_tenancy::{
    CustomerId, Event, Realm, ServiceError, ServiceResult, Transaction, activity, archiving,
};
use serde::{Deserialize, Serialize};

use super::retention::{LogRetention, RetentionUpdate};
use crate::customers::caller::Caller;
use crate::customers::context::{Service, require_level};
use crate::operations::log_stores::link::STORES_MAX;
use crate::operations::log_stores::protocol::{ManifestHead, Policy};
use crate::operations::log_stores::roster::LogStore;
use crate::operations::log_stores::supply::ActsCursor;

/// An operator's step for a present or former customer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionStep {
    /// Changes nothing.
    Show,
    /// Changes the retention.
    Update(RetentionUpdate),
    /// Begins an export for this recipient.
    Export(String),
    /// Records a whole export with this digest.
    Exported(String),
    /// Orders the destruction; with true also without an export.
    Destroy(bool),
}

impl Service {
    /// Notes how much of the activity a store has, and erases what was kept only for it.
    pub async fn note_fetched(&self, name: &str, cursor: &ActsCursor) {
        let noted = self.commit(|tx| {
            let stores = tx.all(&LogStore::all())?.into_iter();
            let own = stores.filter(|it| it.cluster == self.operations.cluster_id);
            let (it, others): (Vec<_>, Vec<_>) = own.map(|it| it.name).partition(|it| it == name);
            if !(tx.queue().is_replica() || it.is_empty()) {
                archiving::note_fetched(tx, name, cursor.activity_us, &others);
                archiving::removed(tx).first().into_iter().for_each(|customer| activity::erase(tx, customer));
            }
            Ok(())
        });
        // The store's next request repeats it.
        if let Err(why) = noted.await {
            tracing::debug!("the progress of a log store was not noted: {why}");
        }
    }

    /// Enters a store and any newer manifest into the records, and returns its policy.
    pub async fn store_policy(
        &self,
        name: &str,
        cluster: &str,
        head: Option<&ManifestHead>,
    ) -> ServiceResult<Policy> {
        self.operations.read_barrier().await.map_err(|why| ServiceError::Unavailable(why.to_string()))?;
        let key = LogStore::all().key(name);
        let enter = self.commit(|tx| {
            require_level(tx, feature_level::LOG_STORES)?;
            let known = tx.get(&key)?;
            let mut store = known.clone().unwrap_or(LogStore {
                name: name.into(),
                cluster: cluster.into(),
                ..LogStore::default()
            });
            if store.cluster != cluster {
                return Err(ServiceError::Refused(format!(
                    "{name} is the log archive of another cluster; issue a certificate with a new name"
                )));
            }
            // An anchor never moves back, so a store cannot rewrite its past.
            if let Some(head) = head.filter(|it| it.number > store.head.number) {
                store.head = head.clone();
            }
            if known.is_none() {
                tx.reserve(&LogStore::all(), STORES_MAX, "log archives")?;
            }
            if known.as_ref() != Some(&store) {
                tx.put(&key, &store)?;
            }
            Ok(store.head)
        });
        let head = enter.await?.0;
        let (stored, is_awaiting, now) = self.view(|view| {
            let awaited = self.operations.shared_settings().awaited(view.queue());
            (
                retention::Stored::read(view),
                !awaited.is_empty() || view.queue().may_lack_changes(),
                view.now(),
            )
        });
        let mut customers = stored.decode()?;
        // Another datacenter may know of a legal hold, or a restore may have lost one.
        if is_awaiting {
            customers.values_mut().for_each(|it| it.held_since = it.held_since.or(Some(now)));
        }
        Ok(Policy { now: clock::wall().into(), customers, head })
    }
}

impl Caller {
    /// Takes a store off the roster, for an operator.
    pub async fn forget_store(&self, name: &str) -> ServiceResult<()> {
        if self.service.operations.stores.report(name).is_some() {
            return Err(ServiceError::Refused(format!("{name} is running; stop it first")));
        }
        self.change(|tx| {
            let key = LogStore::all().key(name);
            tx.get(&key)?.ok_or_else(|| {
                ServiceError::Refused("no log archive has that name; see `holdfast logs status`".into())
            })?;
            tx.delete(&key);
            archiving::forget(tx, name);
            Ok(((), Event::new(&Realm::Staff, format!("Forgot the log store {name}"))))
        })
        .await
    }

    /// Lists the retentions that differ from the default, each with its customer's name, for an operator.
    pub fn retentions(&self) -> ServiceResult<Vec<(String, LogRetention)>> {
        let ids = self.read(|view| Ok(view.names(&Retention::all())))?;
        let named = |id: CustomerId| {
            let name = self
                .read(|view| Customer::load(view, &id))?
                .map_or("a removed customer".into(), |it| it.name);
            Ok((name, self.service.retention_of(id)?.value))
        };
        ids.iter().filter_map(|id| CustomerId::parse(id)).map(named).collect()
    }

    /// Carries out an operator's step. `typed` is an id, or a proven domain.
    pub async fn retention_step(&self, typed: &str, step: &RetentionStep) -> ServiceResult<LogRetention> {
        let former = CustomerId::parse(typed.trim())
            .filter(|id| matches!(self.read(|view| view.get(&Retention::key(id))), Ok(Some(_))));
        let id = former.map_or_else(|| self.customer_named(typed), Ok)?;
        if let RetentionStep::Destroy(force) = step {
            self.check_destruction(&self.read(|view| Retention::load(view, &id))?, *force)?;
            if let Ok(customer) = self.visible_customer(id.as_str()) {
                let version = self
                    .read(|view| crate::customers::customer::CustomerInfo::versioned(view, &customer))?
                    .version;
                self.remove_customer(id.as_str(), Some(&version)).await?;
            }
        }
        if *step != RetentionStep::Show {
            self.change(|tx| self.record_step(tx, &id, step).map(|event| ((), event))).await?;
        }
        Ok(self.service.retention_of(id)?.value)
    }

    fn record_step(
        &self,
        tx: &mut Transaction<'_>,
        id: &CustomerId,
        step: &RetentionStep,
    ) -> ServiceResult<Event> {
        let customer = Customer::load(tx, id)?;
        let it = Retention::load(tx, id)?;
        let key = Retention::key(id);
        let text = match (step, it.destroyed_at) {
            (RetentionStep::Destroy(force), at) => {
                self.check_destruction(&it, *force)?;
                tx.put(&key, &Retention { destroyed_at: at.or(Some(tx.now())), ..it })?;
                "Ordered the destruction of all logs".into()
            }
            (_, Some(at)) => {
                return Err(ServiceError::Refused(format!("this customer's logs were destroyed on {at}")));
            }
            (RetentionStep::Update(update), _) => update.apply(tx, id, customer.as_ref(), self)?,
            (RetentionStep::Exported(sha256), _) => {
                tx.put(&key, &Retention { exported_at: Some(tx.now()), ..it })?;
                format!("Finished the export, whose SHA-256 is {sha256}")
            }
            (RetentionStep::Export(to), _) => format!("Began an export of all logs for {to}"),
            (RetentionStep::Show, _) => String::new(),
        };
        Ok(if customer.is_some() {
            Event::customer(id, text)
        } else {
            Event::new(&Realm::Staff, format!("{text} ({id})"))
        })
    }

    /// Decides whether a customer's logs may be destroyed.
    fn check_destruction(&self, it: &Retention, force: bool) -> ServiceResult<()> {
        it.require_no_hold()?;
        let keep_s =
            self.service.operations.facts.get().config.as_ref().map_or(0, |it| it.trace.keep.ms() / 1000);
        // A journal's file spans a sixteenth of its retention.
        let wait_s = (CLEAR_DAYS * DAY_S).max(keep_s + keep_s / 16);
        Err(ServiceError::Refused(match it.left_at {
            _ if it.destroyed_at.is_some() => return Ok(()),
            None => "the customer has not left; it does so under Settings, Leave, or you with `holdfast logs retention CUSTOMER --leave`".into(),
            Some(left) if clock::unix_s() < left.0 + wait_s => format!("the customer left on {left}; its logs can be destroyed from {} on", left.plus(wait_s)),
            Some(left) if it.exported_at < Some(left) && !force => "the customer has had no export since it left; run `holdfast logs export`, or add --without-export".into(),
            Some(_) => return Ok(()),
        }))
    }
}

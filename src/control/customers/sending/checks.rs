//! Checks a domain's records for sending, for a page or for the leader's rounds.
//!
//! Any check activates a key that it finds, and tells the administrators of a broken record.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures_util::future::BoxFuture;
use holdfast_base::dns::sender_records::SenderRecords;
use holdfast_core::queue::feature_level;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::dkim_keys::{DkimKey, DkimKeys, KeyState};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::egress::Egress;
use holdfast_tenancy::sending::settings::LastCheck;
use holdfast_tenancy::{ServiceError, ServiceResult, Transaction, View, outbox};

use super::records::{Published, RecordCheck, judge_dkim};
use crate::customers::context::Service;
use crate::customers::sending_offer::SendingOffer;
use crate::operations::dkim::KeyReport;

/// The result of a check.
pub(super) struct Checked {
    /// The zone that holds the domain.
    pub(super) zone: String,
    pub(super) keys: Vec<KeyReport>,
    /// DKIM, SPF and DMARC.
    pub(super) records: [RecordCheck; 3],
}

impl Service {
    /// Returns what the service offers for sending, or the reason why it offers nothing.
    pub(super) fn offer(&self, view: &View<'_>) -> ServiceResult<SendingOffer> {
        let offer = self.settings().offer.clone().filter(|_| view.queue().level() >= feature_level::SENDING);
        offer.ok_or_else(|| {
            ServiceError::Refused("This service takes no outgoing mail yet. Ask support.".into())
        })
    }

    /// Returns the addresses from which mail leaves, and the planned ones.
    pub(super) fn sending_addresses(&self) -> ServiceResult<BTreeSet<IpAddr>> {
        Ok(self.read(|view| Egress::read(view, 0))?.map(|egress| egress.all()).unwrap_or_default())
    }

    /// Checks the records of a claim. One that is not proven has no keys, and nothing is written.
    pub(super) fn check_sending<'a>(&'a self, claim: &'a Domain) -> BoxFuture<'a, ServiceResult<Checked>> {
        Box::pin(async move {
            let name = &claim.name;
            let record = DkimKeys::of_customer(&claim.customer, &claim.name);
            let (offer, known) =
                self.read(|view| Ok((self.offer(view)?, view.get(&record)?.unwrap_or_default())))?;
            // A resolver of its own remembers nothing from before the customer's last change.
            let resolver = SenderRecords::new(&offer.dns).map_err(|_| {
                ServiceError::Unavailable("This node cannot ask DNS. Try again later.".into())
            })?;
            let config = self.operations.delivery.config();
            let addresses = self.sending_addresses()?;
            let zone = self.zone(config.resolver.dns_and_tls().0, name).await;
            let lookups = resolver.begin();
            let (found, published) = tokio::join!(
                KeyReport::of_all(&zone, name, &known),
                Published::look_up(&zone, name, &lookups)
            );
            let (spf, dmarc) =
                tokio::join!(published.judge_spf(&addresses, &offer.spf_include), published.judge_dmarc());
            let report = |key: &DkimKey| found.iter().find(|it| it.selector == key.selector);
            let is_published = |key: &DkimKey| report(key)?.published;
            let checked = self.commit(|tx| {
                let before = tx.get(&record)?.unwrap_or_default();
                let mut after = before.clone();
                for key in &before.keys {
                    is_published(key)
                        .into_iter()
                        .for_each(|is_found| after.note_record(&key.selector, is_found, tx.now()));
                }
                after.forget_old(tx.now());
                if after != before {
                    tx.put(&record, &after)?;
                }
                let keys = Vec::from_iter(after.keys.iter().map(|key| KeyReport {
                    differs: report(key).is_some_and(|it| it.differs),
                    ..KeyReport::of(key, name, is_published(key))
                }));
                let records = [judge_dkim(&keys), spf.clone(), dmarc.clone()];
                if after.find(KeyState::Active).is_some() {
                    self.tell_changes(tx, claim, &records)?;
                }
                Ok(Checked { zone: zone.name.clone().unwrap_or_else(|| name.clone()), keys, records })
            });
            Ok(checked.await?.0)
        })
    }

    /// Mails each record that was in order and is not, or is so again. The first setup causes no mail.
    fn tell_changes(
        &self,
        tx: &mut Transaction<'_>,
        claim: &Domain,
        records: &[RecordCheck; 3],
    ) -> ServiceResult<()> {
        let before = tx.get(&LastCheck::key(claim))?.unwrap_or_default();
        let mut after = before;
        let mut text = String::new();
        let name = &claim.name;
        for ((kind, check), last) in ["DKIM", "SPF", "DMARC"].iter().zip(records).zip(&mut after.passed) {
            let Some(passed) = check.passed().filter(|passed| *passed != last.unwrap_or(false)) else {
                continue;
            };
            if last.replace(passed).is_some() {
                text += &format!("{kind}: {}\n\n", check.detail.replace('`', ""));
                text.extend(
                    check
                        .record
                        .iter()
                        .map(|it| format!("Name:  {}\nType:  TXT\nValue: {}\n\n", it.name, it.value)),
                );
            }
        }
        if after != before {
            tx.put(&LastCheck::key(claim), &after)?;
        }
        let Some(customer) = Customer::load(tx, &claim.customer)?.filter(|_| !text.is_empty()) else {
            return Ok(());
        };
        let subject = if after.passed.contains(&Some(false)) {
            format!("Mail from {name} may be refused: check its DNS records")
        } else {
            format!("The DNS records of {name} are in order again")
        };
        text += &format!(
            "See the present state:\n\n{}/customers/{}/domains/{name}/sending\n",
            self.settings().site.url,
            customer.id
        );
        outbox::tell_administrators(tx, &customer, name, &subject, &text)
    }
}

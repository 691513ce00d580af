//! Makes the evidence for a caller, and its signed files.

use std::ops::RangeInclusive;

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_base::clock;
use holdfast_core::text::hex;
use holdfast_events::trace::evidence::document::{Evidence, FORMAT, List};
use holdfast_events::trace::evidence::signed;
use holdfast_events::trace::statement::{Coverage, Time};
use holdfast_tenancy::{ActorKind, Event, ServiceError, ServiceResult};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::facts::Facts;
use super::statements;
use crate::customers::activity::csv_cell;
use crate::customers::caller::Caller;

const DEFAULT_DAYS: u64 = 30;

/// The days of the evidence, in UTC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EvidenceDays {
    /// The first day, such as `2027-01-01`. By default the evidence covers 30 days.
    pub from: Option<String>,
    /// The last day; today by default.
    pub to: Option<String>,
}

impl EvidenceDays {
    fn parse(&self) -> ServiceResult<RangeInclusive<u64>> {
        let day = |field, typed: &Option<String>, default| {
            typed
                .as_deref()
                .map_or(Some(default), Time::parse_day)
                .ok_or_else(|| ServiceError::invalid(field, "Write a day such as 2027-01-31."))
        };
        let today = Time::from(clock::wall()).day();
        let to = day("to", &self.to, today)?.min(today);
        let from = day("from", &self.from, to.saturating_sub(DEFAULT_DAYS - 1))?;
        (from <= to).then_some(from..=to).ok_or_else(|| {
            ServiceError::invalid("from", "The first day must not be after the last, or in the future.")
        })
    }
}

/// Returns a list's CSV file. Its byte order mark makes Excel read UTF-8.
pub fn csv(list: &List) -> String {
    let line = |cells: &Vec<String>| Vec::from_iter(cells.iter().map(|it| csv_cell(it))).join(",") + "\r\n";
    format!("\u{feff}{}{}", line(&list.columns), String::from_iter(list.cases.rows.iter().map(line)))
}

impl Caller {
    /// Answers an auditor's questions for a customer. Only an operator may ask for the whole service.
    pub async fn evidence(&self, customer: Option<&str>, days: &EvidenceDays) -> ServiceResult<Evidence> {
        let customer = customer.map(|it| self.auditable_customer(it)).transpose()?;
        let days = days.parse()?;
        let [from, to] = [days.start(), days.end()].map(|day| Time::of_day(*day).date());
        match &customer {
            Some(it) => {
                self.look(Event::customer(&it.id, format!("Looked at the evidence for {from} to {to}")))
                    .await?
            }
            None if self.principal.actor.kind == ActorKind::Operator => {}
            None => return Err(ServiceError::NotFound),
        }
        let _turn = self.service.turn_to_report().await?;
        let mut facts = Box::pin(Facts::gather(&self.service, customer, days)).await;
        let mut sections = vec![
            facts.access()?,
            facts.looks()?,
            facts.tls()?,
            facts.cryptography(),
            facts.copies(),
            facts.erasure()?,
            facts.drills(),
            facts.availability(),
            facts.changes()?,
            facts.logs()?,
            self.read(statements::section)?,
        ];
        for list in sections.iter_mut().flat_map(|it| &mut it.lists) {
            list.sha256 = hex(digest(&SHA256, csv(list).as_bytes()).as_ref());
        }
        facts.sources.push("People, settings, changes, drills and availability: the running nodes.".into());
        Ok(Evidence {
            format: FORMAT.into(),
            service: self.service.settings().site.name.clone(),
            customer: facts.customer.as_ref().map(|it| it.id.to_string()),
            subject: facts.customer.map_or("the whole service".into(), |it| it.name),
            from,
            to,
            made_at: facts.now,
            made_for: self.principal.actor.name.clone(),
            sources: facts.sources,
            sections,
        })
    }

    /// Returns `evidence.html` and `evidence.json`, signed by this node.
    pub async fn sign_evidence(&self, evidence: Evidence) -> ServiceResult<[String; 2]> {
        let operations = &self.service.operations;
        let signer = operations.signer.get();
        let statement = operations.own_statement(Coverage::default(), Vec::new());
        let signed = holdfast_cluster::blocking(move || signed::files(&evidence, &signer, &statement)).await;
        signed.map_err(anyhow::Error::from).flatten().map_err(|why| {
            tracing::warn!("evidence was not signed: {why:#}");
            ServiceError::Unavailable("This node could not sign the evidence. Try again shortly.".into())
        })
    }
}

//! The answers about the service: its logs, its cryptography, its drills and its availability.
//!
//! Availability counts the seconds in which some node was ready to accept mail, from the first that
//! any node has recorded. A failover that only delays senders is no outage; a lasting loss of the
//! majority is one from its first second. It is not met if any of the customer's mail was deferred
//! for a fault of ours, such as a scanner that was down. The sources name each node that did not
//! report its uptime. If datacenters probe the published addresses, that result is shown too.

use std::collections::BTreeSet;

use holdfast_core::text::thousands;
use holdfast_events::trace::evidence::document::Mark::{Configured, Measured, NoData, NotMet};
use holdfast_events::trace::evidence::document::Section;
use holdfast_events::trace::rows::figures::Cases;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::wording::listed;
use holdfast_tenancy::ServiceResult;
use holdfast_tenancy::retention::{Retention, in_words};

use super::facts::{Facts, number, time};
use crate::operations::drill::record::Verdict;

/// One of this many seconds may be down: 99.999 %.
const DOWN_ONE_IN: u64 = 100_000;

impl Facts<'_> {
    pub(super) fn logs(&self) -> ServiceResult<Section> {
        let mut it = Section::new("How are logs kept?", "HIPAA 164.312(b), (c); NIST 3.3.4, 3.3.8");
        let kept = match &self.customer {
            Some(customer) => self.read(|view| {
                let retention = Retention::load(view, &customer.id)?;
                let shorter = retention.former.filter(|it| view.now() < it.until).map(|it| {
                    format!(", and from {} on for {}", time(it.until).date(), in_words(retention.days))
                });
                let hold = retention
                    .held_since
                    .map(|at| format!(". A legal hold has stopped all deletion since {}", time(at).date()));
                Ok(in_words(retention.days_at(view.now()))
                    + &shorter.unwrap_or_default()
                    + &hold.unwrap_or_default())
            })?,
            None => "the time that each customer chooses".into(),
        };
        match &self.stores.without_store[..] {
            [] => it.answer(
                "Retention",
                Configured,
                format!("Logs can be searched for 30 days. Encrypted archives are kept for {kept}."),
            ),
            _ if self.stores.stores.is_empty() => it.answer(
                "Retention",
                NotMet,
                "The service runs no log archive. Only the nodes keep logs, and nothing is archived.",
            ),
            names => {
                it.answer("Retention", NotMet, format!("The logs of {} have no log archive.", listed(names)))
            }
        }
        it.answer("Completeness of the log", (if self.has_records { Measured } else { NoData }).if_met(self.gaps.total == 0), match self.gaps.total {
            0 if !self.has_records => "No trace data or log archive covers these days.".into(),
            0 => "No node or log archive reports a gap.".into(),
            gaps => format!("Records may be missing for {} of time. All figures about mail and operators leave those out.", number(gaps, "span|spans")),
        });
        let mut archives = Cases::default();
        for file in self.holdings.iter().flat_map(|it| &it.archives) {
            archives.add(&[&file.file.rsplit('/').next().unwrap_or_default(), &file.bytes, &file.sha256]);
        }
        let all_answer = self.holdings.len() == self.stores.stores.len();
        let overdue = self.holdings.iter().map(|it| it.overdue_days as u64).sum();
        let deleted = self.holdings.iter().filter_map(|it| it.deleted_through).max().map(|day| {
            format!(" Those up to {} were deleted at the end of their retention.", Time::of_day(day).date())
        });
        let state = match overdue {
            0 if all_answer => "A day is archived an hour after its end".into(),
            0 => "A log archive did not answer".into(),
            _ => number(overdue, "day is overdue|days are overdue"),
        };
        if !self.stores.stores.is_empty() {
            let mark = if all_answer && archives.total > 0 { Measured } else { NoData };
            it.answer(
                "Archives",
                mark.if_met(overdue == 0),
                format!(
                    "These days have {}. {state}.{}",
                    number(archives.total, "archive|archives"),
                    deleted.unwrap_or_default()
                ),
            );
            let faults =
                self.holdings.iter().flat_map(|it| &it.verified).map(|it| it.faults.len() as u64).sum();
            match self
                .holdings
                .iter()
                .map(|it| it.verified.as_ref().map(|it| it.at))
                .min()
                .flatten()
                .filter(|_| all_answer)
            {
                _ if faults > 0 => it.answer(
                    "Integrity of archives",
                    NotMet,
                    format!(
                        "The last verification found {} damaged or missing.",
                        number(faults, "file|files")
                    ),
                ),
                Some(at) => it.answer(
                    "Integrity of archives",
                    Measured,
                    format!("On {at} all archives were read back, and matched their chained manifests."),
                ),
                None => it.answer(
                    "Integrity of archives",
                    NoData,
                    "No verification of all archives is on record.",
                ),
            }
        }
        it.list("Gaps in the log", &["From", "To", "Where", "Cause"], self.gaps.clone());
        it.list("Archives", &["File", "Bytes", "SHA-256"], archives);
        Ok(it)
    }

    pub(super) fn cryptography(&self) -> Section {
        let mut it = Section::new(
            "Is stored mail encrypted?",
            "HIPAA 164.312(a)(2)(iv); NIST 3.13.11, 3.13.16; 22 CFR 120.54",
        );
        let (mark, nodes) = self.of_all_nodes(|it| it.at_rest.as_ref().is_some_and(|it| it.key.is_some()));
        it.answer("Encryption at rest", mark, format!("{nodes} encrypt mail and the trace data with AES-256-GCM. Their mail log, which names senders and recipients, is not encrypted. The system cannot see whether disks are encrypted."));
        it.answer("Validated cryptography", NotMet, "NIST 3.13.11 requires FIPS-validated cryptography. That of Holdfast and of its archives is not validated.");
        it.answer("End-to-end encryption", NotMet, "A relay sees mail unless its sender encrypts it, so 22 CFR 120.54(a)(5) does not cover it. Handling of ITAR data rests on (a)(2): US persons in the United States.");
        it
    }

    pub(super) fn drills(&self) -> Section {
        let mut it = Section::new("What if a machine or a site fails?", "HIPAA 164.308(a)(7)");
        let mut drills = Cases::default();
        let mut verdicts = [0; 3];
        let records = self.answering().flat_map(|it| &it.1.drills).filter(|it| self.covers(it.started_at));
        for (at, title, verdict) in
            BTreeSet::from_iter(records.map(|it| (time(it.started_at), &it.title, it.verdict as usize)))
        {
            drills.add(&[&at, title, &["promises kept", "not all checked", "a promise broken"][verdict]]);
            verdicts[verdict] += 1;
        }
        let [kept, broken] = [Verdict::Kept, Verdict::Broken].map(|it| verdicts[it as usize]);
        match drills.total {
            0 => it.answer("Drills", NoData, "No failover drill is on record for these days."),
            all => it.answer(
                "Drills",
                Measured.if_met(broken == 0),
                format!(
                    "Of {} on record, {kept} kept the promises that they could show and {broken} broke one.",
                    number(all, "drill|drills")
                ),
            ),
        }
        let sites = BTreeSet::from_iter(self.answering().flat_map(|it| &it.1.nodes).map(|it| &it.1[0])).len();
        match (self.censuses.len(), sites) {
            (1, 0..=1) => it.answer(
                "Loss of a site",
                NotMet,
                "All nodes are in one datacenter. Its destruction would lose the mail that waits.",
            ),
            (1, _) => it.answer(
                "Loss of a site",
                Configured,
                format!("One cluster spans {sites} datacenters, and needs a majority of its nodes."),
            ),
            _ if self.service.view(|view| view.queue().has_other_cells()) => it.answer(
                "Loss of a site",
                Configured,
                format!(
                    "The clusters {} form cells. Those of a cell are in different datacenters, and keep copies for each other.",
                    listed(&Vec::from_iter(self.censuses.keys()))
                ),
            ),
            _ => it.answer(
                "Loss of a site",
                Configured,
                format!(
                    "The datacenters {} keep copies for each other.",
                    listed(&Vec::from_iter(self.censuses.keys()))
                ),
            ),
        }
        it.list("Drills", &["Began", "Drill", "Verdict"], drills);
        it
    }

    pub(super) fn availability(&self) -> Section {
        let mut it = Section::new(
            "Was the service available?",
            "Against 99.999 %, which allows 26 seconds in 30 days",
        );
        let mut outages = Cases::default();
        // The nodes may not have recorded the last second yet.
        let from = self.span().0.0 / 1000;
        let end = (self.span().1.0 / 1000).min(self.now.0 / 1000 - 1);
        let mut judge = |title: &str, (from, end): (u64, u64), gaps: Vec<(u64, u64)>, method: &str| {
            let all = end.saturating_sub(from);
            let down = gaps.iter().map(|it| it.1 - it.0).sum::<u64>();
            let Some(parts) = ((all - down) * 1_000_000).checked_div(all) else {
                return it.answer(title, NoData, "Nothing was measured in these days.");
            };
            let text = format!(
                "{}.{:04} %: down for {} of {} since {}. {method}",
                parts / 10_000,
                parts % 10_000,
                thousands(down),
                number(all, "second|seconds"),
                Time(from * 1000)
            );
            let put_off = self.figures.put_off.total;
            let is_met = down * DOWN_ONE_IN <= all;
            let text = match put_off {
                0 => text,
                _ => format!(
                    "{} had to be sent again for a fault of ours. Apart from that, {text}",
                    number(put_off, "recipient's mail|recipients' mail")
                ),
            };
            it.answer(title, Measured.if_met(is_met && put_off == 0), text);
            gaps.iter().for_each(|(from, end)| outages.add(&[&Time(from * 1000), &(end - from), &title]));
        };
        let began = self.uptime.0.first().map_or(end, |run| run.0).max(from);
        let decided = end.min(self.uptime.decided_until(self.now.0 / 1000));
        judge(
            "Availability",
            (began, decided),
            self.uptime.outages(began, decided),
            "A second is down unless a node recorded that it was ready for mail. Nodes cannot see outages of DNS or routing.",
        );
        if let Some(probed) =
            self.service.operations.steering.availability((self.now.0 / 1000).saturating_sub(from))
        {
            let from = probed.from_unix_s.max(from);
            let end = probed.until_unix_s.min(end);
            let gaps = probed
                .gaps
                .iter()
                .map(|it| (it.from_unix_s.max(from), end.min(it.from_unix_s + it.seconds)))
                .filter(|it| it.0 < it.1);
            judge(
                "Availability by probes",
                (from, end),
                gaps.collect(),
                "The datacenters probe the published addresses every five seconds.",
            );
        }
        it.list("Outages", &["Began", "Seconds", "Measure"], outages);
        it.list("Mail that was deferred", &["Time", "Reason"], self.figures.put_off.clone());
        it
    }
}

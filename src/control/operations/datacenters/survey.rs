//! Collects the fleet's status from the roster and the last reports. Also tries the link.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_base::tls::x509::X509;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetTable, Roster};
use holdfast_fleet::Report;
use holdfast_fleet::settings::conflict::Conflict;
use holdfast_fleet::settings::settings_lease::SettingsReport;

use super::facts::ClusterFacts;
use super::status::{ClusterLine, FleetStatus, KeeperLine, Links, SILENT_MS, Timers, state_word};
use crate::operations::context::Operations;
use crate::operations::error::OperationError;
use crate::operations::steering::availability::Availability;

/// Time for a change of the roster to show in the other clusters' reports.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause between two looks at the reports.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Operations {
    /// Returns the state of all clusters, as this node has last heard it.
    ///
    /// # Errors
    /// If this cluster is in no fleet.
    pub fn fleet_status(&self) -> Result<FleetStatus, OperationError> {
        let table = self.fleet_table()?;
        let FleetTable { own, roster, .. } = &table;
        let own_report = self.fleet().report();
        let heard = self.fleet().heard();
        let now = clock::now();
        let last_report = |number: ClusterNumber| match heard.get(&number) {
            _ if number == *own => own_report.as_ref().map(|report| (0, report)),
            heard => heard.map(|it| (now.saturating_duration_since(it.at).as_millis() as u64, &*it.report)),
        };
        let mut status = FleetStatus {
            fleet: format!("{:016x}", roster.id),
            region: roster.region.clone(),
            asked: table.own_member().name.clone(),
            timers: timers_of(roster),
            unshared: lock(&self.queue).holdings().unshared as u64,
            ..FleetStatus::default()
        };
        status.conflicts = Conflict::count(&lock(&self.queue)) as u64;
        status.awaited = self.shared_settings().awaited_names();
        for (&number, member) in roster.members.iter().filter(|(number, it)| *number == own || !it.is_removed)
        {
            let mut line =
                ClusterLine { steering: self.steering.line(number), ..roster_line(roster, number) };
            // An authority counts once each cluster that has joined was heard to know it.
            let keepers = roster.present().filter(|(_, it)| it.is_keeper());
            let views =
                Vec::from_iter(keepers.map(|(other, _)| last_report(other)?.1.roster.members.get(&number)));
            let is_known = |der: &&Vec<u8>| {
                views.iter().all(|view| view.is_some_and(|it| it.contact.authorities.contains(der)))
            };
            let known = member.contact.authorities.iter().filter(is_known);
            line.authorities =
                known.filter_map(|der| Some(X509::from_der(&der.as_slice().into()).ok()?.id())).collect();
            if let Some((age_ms, report)) = last_report(number) {
                let facts = ClusterFacts::in_notes(&report.notes).unwrap_or_default();
                status.problems.extend(facts.faults(&line.name, &roster.region));
                if age_ms < SILENT_MS {
                    line.problems = facts.all_problems(&line.name, &report.notes, &status.awaited);
                    line.unable = facts.unable.clone();
                    status.problems.extend(line.problems.clone());
                    status.notes.extend(facts.detours.iter().map(|it| format!("{}: {it}", line.name)));
                }
                status.notes.extend(facts.refusals.iter().map(|refusal| format!("{}: {refusal}", line.name)));
                let settings = SettingsReport::of(number, report);
                line.settings = settings.as_ref().map_or("unknown", SettingsReport::word).to_lowercase();
                if let Some(SettingsReport { trouble, discarded, .. }) = settings {
                    line.why_behind = trouble;
                    let note =
                        |what| format!("{}: a later primary has discarded changes to {what}", line.name);
                    status.notes.extend(discarded.iter().map(note));
                }
                add_report(&mut line, roster, report, facts);
                line.heard_ms = Some(age_ms);
            }
            if number == *own {
                line.quarantined = lock(&self.queue).ledger().map(|ledger| ledger.quarantined);
            }
            if !line.is_heard() {
                line.still_calls = self.fleet().is_called_by(number);
                line.why_silent = self.fleet().why_silent(number);
                line.settings = "unknown".into();
                match member.standing.state {
                    // Its last report predates the adoption of its mail.
                    ClusterState::Lost => (line.waiting, line.uncopied) = (Some(0), Some(0)),
                    ClusterState::Invited | ClusterState::Drained => {}
                    _ => line.state = "silent".into(),
                }
            }
            status.clusters.push(line);
        }
        status.notes.extend(self.fleet_drift());
        for bound in self.capacity() {
            status.problems.extend(bound.problem());
            status.notes.extend(bound.warning());
        }
        status.judge();
        Ok(status)
    }

    /// Returns the measured availability of the last `span_s`.
    ///
    /// # Errors
    /// If this cluster is in no fleet, or this node does not steer.
    pub fn fleet_availability(&self, span_s: u64) -> Result<Availability, OperationError> {
        self.fleet_table()?;
        let remedy = "nothing is measured: set [fleet] probe = true and `public` in all configuration files, and send SIGHUP";
        self.steering.availability(span_s).ok_or_else(|| OperationError::Refused(remedy.into()))
    }

    /// Shakes hands with each node of the other clusters.
    ///
    /// # Errors
    /// If this cluster is in no fleet.
    pub async fn fleet_links(&self) -> Result<Links, OperationError> {
        let table = self.fleet_table()?;
        let link = self.fleet().link();
        let nodes_of = |cluster: ClusterNumber| {
            table.roster.members[&cluster].contact.nodes.keys().map(move |node| (cluster, *node))
        };
        let nodes = Vec::from_iter(table.others().into_iter().flat_map(nodes_of));
        let probes = Vec::from_iter(nodes.iter().map(|(cluster, node)| link.probe(*cluster, *node)));
        let mut links = Links { region: table.roster.region.clone(), ..Links::default() };
        for ((cluster, node), result) in nodes.into_iter().zip(join_all(probes).await) {
            let failures = links.clusters.entry(table.roster.name_of(cluster).into()).or_default();
            failures.insert(node, result.err().map(|why| why.to_string()));
        }
        Ok(links)
    }

    /// Waits until each other living cluster reports a roster that `has_it`. Names those that do not.
    pub(super) async fn spread(&self, has_it: &(dyn Fn(&Roster) -> bool + Sync)) -> Vec<String> {
        let deadline = clock::after(SPREAD_TIMEOUT);
        loop {
            let Ok(table) = self.fleet_table() else { return Vec::new() };
            let heard = self.fleet().heard();
            // Nobody waits for a further cell that is silent.
            let mut unaware = table.others();
            let is_needed = |it: ClusterNumber| table.is_in_cell(it) || table.roster.cell_of(it).is_first();
            unaware.retain(|number| is_needed(*number) || self.fleet().why_silent(*number).is_none());
            unaware.retain(|number| table.roster.standing(*number).state != ClusterState::Lost);
            unaware.retain(|number| !heard.get(number).is_some_and(|it| has_it(&it.report.roster)));
            if unaware.is_empty() || clock::now() >= deadline {
                return unaware.into_iter().map(|number| table.roster.name_of(number).into()).collect();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) fn timers_of(roster: &Roster) -> Timers {
    Timers {
        alone_after_ms: roster.policy.alone_after_ms,
        take_over_after_ms: roster.policy.take_over_after_ms,
    }
}

fn roster_line(roster: &Roster, number: ClusterNumber) -> ClusterLine {
    let member = &roster.members[&number];
    let heir = roster.heir_of(number).filter(|heir| *heir != number);
    ClusterLine {
        name: member.name.clone(),
        number,
        cell: member.cell,
        datacenter: roster.datacenter_of(number).into(),
        cluster_id: member.cluster_id.clone(),
        state: if member.is_removed { "removed" } else { state_word(member.standing.state) }.into(),
        epoch: member.standing.epoch,
        primary: (roster.primary.cluster, roster.primary.epoch) == (number, member.standing.epoch),
        heir: heir.map(|heir| roster.name_of(heir).into()),
        ..ClusterLine::default()
    }
}

fn add_report(line: &mut ClusterLine, roster: &Roster, report: &Report, facts: ClusterFacts) {
    line.leader = report.leader;
    line.alone = report.is_alone;
    line.waiting = Some(report.waiting);
    line.uncopied = Some(report.uncopied);
    line.copies = Some(report.copies);
    line.stranded = Some(report.stranded);
    line.quarantined = Some(facts.quarantined);
    line.why_no_copies.clone_from(&report.why_no_copies);
    // A keeper of which the report says nothing has not been compared.
    let keepers = roster.in_cell(line.cell).filter(|(number, it)| *number != line.number && it.is_keeper());
    let keeper = |(number, _)| {
        let progress = report.keepers.get(&number);
        let (owed, behind_ms) = progress.map_or((0, None), |it| (it.owed, it.behind_ms));
        KeeperLine { name: roster.name_of(number).into(), owed, behind_ms }
    };
    line.keepers = keepers.map(keeper).collect();
    line.versions = facts.versions;
    line.unreachable_nodes = facts.unreachable;
    line.egress = facts.egress;
    line.public = facts.public;
}

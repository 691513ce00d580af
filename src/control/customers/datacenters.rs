//! The clusters of a fleet as the panel shows them, and their part in the verdict on whether mail
//! flows.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{Cell, ClusterNumber, ClusterState};
use holdfast_fleet::Report;
use holdfast_fleet::settings::roles;
use holdfast_fleet::settings::settings_lease::SettingsReport;
use schemars::JsonSchema;
use serde::Serialize;

use super::cluster_health::Health;
use super::context::Service;
use crate::operations::datacenters::status::FleetStatus;
use crate::operations::fleet_call::{Parcel, Topic};
use crate::operations::fleet_hosts::is_accepting;
use crate::operations::primary::Primary;
use crate::operations::steering::outlook::SteeringLine;

/// Time for the primary's answer. It outlasts the slowest handler.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(130);

/// One cluster of a fleet. It has no counts, because these would include all customers' mail.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Datacenter {
    /// Its name.
    pub name: String,
    /// Its cell. The clusters of a cell keep each other's copies.
    pub cell: Cell,
    /// True if it keeps the settings, and answers the panel's requests.
    pub is_primary: bool,
    /// True if the answering node belongs to it.
    pub answers_here: bool,
    /// True if it is open, answers, and says that it accepts mail.
    pub takes_mail: bool,
    /// True if `remark` names a fault.
    pub needs_attention: bool,
    /// The reason why it takes no mail, or another fault, such as `does not answer`.
    pub remark: Option<String>,
    /// Its addresses that senders are given; null unless the fleet steers them.
    pub listed: Option<Vec<IpAddr>>,
    /// The datacenters whose latest changes to mail it lacks.
    pub behind: Vec<String>,
    /// True if it gives no sign of life.
    #[serde(skip)]
    is_silent: bool,
}

/// Returns whether a cluster takes mail, whether it has a fault, and the remark. `report` is recent.
fn condition(
    number: ClusterNumber,
    state: ClusterState,
    report: Option<&Report>,
) -> (bool, bool, Option<&'static str>) {
    let fault = |takes_mail, remark| (takes_mail, true, Some(remark));
    let report = match (state, report) {
        (ClusterState::Invited, _) => return (false, false, Some("is being added")),
        (ClusterState::Lost, _) => return fault(false, "was lost, and another has taken over its mail"),
        (_, None) => return fault(false, "does not answer"),
        (ClusterState::Joined, _) => return (false, false, Some("keeps copies, and is not open yet")),
        (ClusterState::Draining | ClusterState::Drained, _) => return (false, false, Some("was drained")),
        (ClusterState::Closed, _) => {
            return (false, false, Some("takes no new mail, and delivers what it has"));
        }
        (ClusterState::Open, Some(report)) => report,
    };
    match SettingsReport::of(number, report) {
        _ if report.leader.is_none() => fault(false, "has no leader"),
        _ if !is_accepting(report) => fault(false, "refuses new mail"),
        _ if report.is_alone => fault(true, "runs without remote copies of its new mail"),
        Some(settings) if settings.is_current => (true, false, None),
        _ => fault(true, "may lack the latest settings, and defers unknown recipients"),
    }
}

/// Words the gravest fault of steering. Load is left out, because it tells of all customers' mail.
fn steering_fault(line: &SteeringLine) -> Option<&'static str> {
    let faults = [
        (line.flapping, "keeps failing, and is unlisted until it is well for a minute"),
        (!line.failing_addresses.is_empty(), "cannot be reached at a public address"),
        (line.name_server_trouble.is_some(), "cannot update its name server"),
        (!line.wrong_clocks.is_empty(), "has a node with a wrong clock"),
    ];
    faults.into_iter().find(|(is_present, _)| *is_present).map(|(_, remark)| remark)
}

/// Words a lost capability, a problem of another cluster's nodes, or conflicts of settings.
fn service_fault(status: &FleetStatus, name: &str) -> Option<String> {
    let line = status.cluster(name)?;
    Some(match line.unable.first() {
        Some(lost) => format!("cannot {}", lost.words()),
        None if line.primary && status.conflicts > 0 => {
            "has settings in conflict; see `holdfast fleet conflicts`".into()
        }
        None if name != status.asked && !line.problems.is_empty() => {
            "has a problem; see `holdfast fleet status`".into()
        }
        None => return None,
    })
}

/// Names the working clusters behind which `keeper` lags.
fn homes_ahead_of(status: &FleetStatus, keeper: &str) -> Vec<String> {
    let is_working = status.cluster(keeper).is_some_and(|it| it.is_working());
    let homes = status.others(keeper).filter(|home| is_working && home.is_working());
    let ahead = homes.filter(|home| home.keepers.iter().any(|it| it.name == keeper && it.is_lagging()));
    ahead.map(|home| home.name.clone()).collect()
}

impl Service {
    /// Returns the fleet's primary, if that is another cluster and answers.
    pub async fn primary_elsewhere(&self) -> Option<ClusterNumber> {
        match self.operations.primary().await {
            Primary::At(number, _) => Some(number),
            Primary::Here | Primary::Away(_) => None,
        }
    }

    /// Passes a request of the panel to the `primary`, which authorises it.
    ///
    /// # Errors
    /// The reason why there is no answer.
    pub async fn pass_on(&self, primary: ClusterNumber, call: &Parcel) -> Result<Parcel, String> {
        self.operations
            .call_cluster(primary, Topic::Panel, call, ANSWER_TIMEOUT)
            .await
            .map_err(|why| why.to_string())
    }

    /// Describes the clusters of the fleet; none outside one.
    pub(super) fn datacenters(&self) -> Vec<Datacenter> {
        let Some(table) = lock(&self.operations.queue).fleet().cloned() else { return Vec::new() };
        let fleet = self.operations.fleet();
        let own_report = fleet.report();
        let heard = fleet.heard();
        let status = self.operations.fleet_status().unwrap_or_default();
        let describe = |number: ClusterNumber| {
            let report = if number == table.own {
                own_report.as_ref()
            } else {
                heard.get(&number).filter(|_| fleet.why_silent(number).is_none()).map(|it| &*it.report)
            };
            let (takes_mail, needs_attention, remark) =
                condition(number, table.roster.standing(number).state, report);
            let name = table.roster.name_of(number);
            let steering = self.operations.steering.line(number);
            let behind = homes_ahead_of(&status, name);
            let lag = (!behind.is_empty()).then_some("lacks the latest changes to another's mail");
            let waits = !status.awaited.is_empty() && status.cluster(name).is_some_and(|it| it.primary);
            let doubt = waits.then_some("may lack the latest settings, and defers unknown recipients");
            let fault = steering_fault(&steering).or(lag).or(doubt).filter(|_| !needs_attention);
            let fault = service_fault(&status, name).filter(|_| !needs_attention).or(fault.map(String::from));
            let needs_attention = needs_attention || fault.is_some();
            let remark = fault.or(remark.map(String::from));
            Datacenter {
                name: name.into(),
                cell: table.roster.cell_of(number),
                listed: steering.listed.map(Vec::from_iter),
                behind,
                is_silent: report.is_none() && number != table.own,
                is_primary: roles::ruling(&table).is_some_and(|primacy| primacy.cluster == number),
                answers_here: number == table.own,
                takes_mail,
                needs_attention,
                remark,
            }
        };
        table.roster.present().map(|(number, _)| describe(number)).collect()
    }
}

/// Turns the verdict on the answering cluster into one on the fleet, and adds the fleet's findings.
pub(super) fn judge_fleet(
    all: &[Datacenter],
    own: Health,
    is_stale: bool,
    findings: &mut Vec<String>,
) -> Health {
    if all.is_empty() || own == Health::NoQuorum {
        return own;
    }
    let cells = BTreeSet::from_iter(all.iter().map(|it| it.cell));
    let noun = if cells.len() > 1 { "cluster" } else { "datacenter" };
    let is_silent = |cell: &&Cell| all.iter().all(|it| it.cell != **cell || it.is_silent);
    let stall = |cell| {
        format!("No cluster of cell {cell} answers, so the mail that it has accepted may stand still.")
    };
    let mut faults = Vec::from_iter(cells.iter().filter(is_silent).map(stall));
    let fault = |it: &Datacenter| Some(format!("The {noun} {} {}.", it.name, it.remark.as_ref()?));
    faults.extend(all.iter().filter(|it| it.needs_attention).filter_map(fault));
    if is_stale {
        faults
            .push("Nobody can log in or change settings until the primary returns or is taken over.".into());
    }
    findings.splice(..0, faults);
    match own {
        _ if !all.iter().any(|it| it.takes_mail) => Health::NotAccepting,
        Health::NotAccepting if all.iter().any(|it| it.takes_mail && !it.answers_here) => Health::Degraded,
        Health::Flowing if !findings.is_empty() => Health::Degraded,
        own => own,
    }
}

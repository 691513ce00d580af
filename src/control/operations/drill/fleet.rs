//! A cluster's part in the drill that loses a datacenter: the fleet's fitness, and the takeover.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{Cell, ClusterNumber, ClusterState, FleetMember};
use holdfast_fleet::Report;
use serde::{Deserialize, Serialize};

use crate::operations::context::Operations;
use crate::operations::error::OperationError;

/// Age at which another cluster's report, or a change that it lacks, forbids a drill.
const LAG_MAX: Duration = Duration::from_secs(5);

/// The fleet as the leader of one cluster sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FleetView {
    /// The name and the id of each cluster, in the order of the fleet.
    pub clusters: Vec<(String, String)>,
    /// The cell and the datacenter of each, by its name. An earlier version, which has one cell, sends none.
    #[serde(default)]
    pub sites: BTreeMap<String, (Cell, String)>,
    /// The first reason why this cluster could not bear the loss of a datacenter now.
    pub objection: Option<String>,
}

/// The result of a drill's takeover.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Adoption {
    /// The name of the heir.
    pub heir: String,
    /// Messages that it adopted, customers' mail included.
    pub adopted: u64,
}

impl Operations {
    /// Lists the fleet's clusters, and checks this one and its keepers.
    ///
    /// # Errors
    /// If this node does not lead, or its cluster is in no fleet.
    pub fn view_fleet(&self) -> Result<FleetView, OperationError> {
        self.require_leader()?;
        let own = lock(&self.queue).fleet().map(|fleet| fleet.own);
        let Some((own, report)) = own.zip(self.fleet().report()) else {
            let id = &self.cluster_id;
            return Err(OperationError::Refused(format!(
                "cluster {id} is in no fleet: see `holdfast fleet init`"
            )));
        };
        let ages = self.fleet().heard().into_iter().map(|(cluster, heard)| (cluster, heard.at.elapsed()));
        let clusters = report.roster.present().map(|(_, it)| (it.name.clone(), it.cluster_id.clone()));
        let site = |(number, it): (_, &FleetMember)| {
            (it.name.clone(), (it.cell, report.roster.datacenter_of(number).into()))
        };
        Ok(FleetView {
            clusters: clusters.collect(),
            sites: report.roster.present().map(site).collect(),
            objection: objection(own, &report, &ages.collect()),
        })
    }

    /// Takes the datacenter `name` over for the running drill, as `fleet take-over` does without force.
    ///
    /// # Errors
    /// If `secret` is not the running drill's, this node does not lead, or the takeover fails.
    pub async fn take_over_for_drill(&self, secret: &str, name: &str) -> Result<Adoption, OperationError> {
        self.require_leader()?;
        self.drill_sink(secret).ok_or_else(|| OperationError::NotFound("the drill has ended".into()))?;
        let number = lock(&self.queue).fleet().and_then(|fleet| fleet.roster.number_of(name));
        let number =
            number.ok_or_else(|| OperationError::NotFound(format!("the fleet has no cluster {name:?}")))?;
        let done = self.fleet().take_over(number, false).await.map_err(OperationError::Refused)?;
        Ok(Adoption { heir: done.heir, adopted: done.adopted })
    }
}

/// Finds a flaw in the report of cluster `own`, whose reports from the others have the given `ages`.
fn objection(
    own: ClusterNumber,
    report: &Report,
    ages: &BTreeMap<ClusterNumber, Duration>,
) -> Option<String> {
    let name = report.roster.name_of(own);
    for (number, member) in report.roster.in_cell(report.roster.cell_of(own)) {
        let behind_ms = report.keepers.get(&number).and_then(|progress| progress.behind_ms);
        let why = if member.standing.state != ClusterState::Open {
            "takes no mail".into()
        } else if number == own {
            continue;
        } else if ages.get(&number).is_none_or(|age| *age > LAG_MAX) {
            format!("is not heard by {name}")
        } else if behind_ms.is_none_or(|ms| Duration::from_millis(ms) > LAG_MAX) {
            format!("lacks copies of {name}")
        } else {
            continue;
        };
        return Some(format!("{} {why}", member.name));
    }
    let why = match &report.why_no_copies {
        Some(why) => format!("takes no copies ({why})"),
        None if report.is_alone => "runs without remote copies".into(),
        None if !report.has_lease => "has no lease".into(),
        None if report.stranded > 0 => "has mail that awaits takeover".into(),
        None => return None,
    };
    Some(format!("{name} {why}"))
}

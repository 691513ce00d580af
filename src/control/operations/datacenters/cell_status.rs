//! Pure. The problems and next steps that concern a whole cell or datacenter.
//!
//! A cell is silent when none of its clusters answers. Meanwhile:
//!
//! * No domain is shown as delivering. Waiting mail includes the cell's last count that the serving
//!   node knows. Each customer's contacts are notified after their chosen delay.
//! * A request for a message of that cell gets 503, unless a log store has its records.
//! * Counts and usage lack a silent cluster's latest mail, and name it in `missing_datacenters`.
//!   The name of the CSV file ends in `-incomplete`.

use std::collections::BTreeSet;

use holdfast_core::queue::fleet::Cell;
use holdfast_core::text::counted;

use super::status::{ClusterLine, FleetStatus};

impl FleetStatus {
    /// Adds them to those of the clusters.
    pub(super) fn judge_cells(&mut self) {
        if !self.has_cells() {
            return;
        }
        let cells = BTreeSet::from_iter(self.clusters.iter().map(|line| line.cell));
        let problems = Vec::from_iter(cells.iter().filter_map(|cell| self.problem_of_cell(*cell)));
        let datacenters = BTreeSet::from_iter(self.clusters.iter().map(|line| &*line.datacenter));
        let notes = cells.iter().filter_map(|cell| self.step_of_cell(*cell));
        let notes =
            Vec::from_iter(notes.chain(datacenters.into_iter().filter_map(|it| self.step_of_datacenter(it))));
        self.problems.splice(..0, problems);
        self.notes.splice(..0, notes);
    }

    fn problem_of_cell(&self, cell: Cell) -> Option<String> {
        let joined = Vec::from_iter(self.in_cell(cell).filter(|it| it.state != "invited"));
        match &joined[..] {
            all if all.iter().all(|it| it.state == "joined") => None,
            all if !all.iter().any(|it| it.is_working()) => Some(format!(
                "cell {cell} is unreachable: its waiting mail stands still, and lists and counts lack it and its quarantine"
            )),
            [only] if only.state == "open" => Some(format!(
                "cell {cell} has only {}, so it cannot copy mail: add a cluster to it",
                only.name
            )),
            _ => None,
        }
    }

    fn step_of_cell(&self, cell: Cell) -> Option<String> {
        let living = Vec::from_iter(self.in_cell(cell).filter(|it| it.state != "lost"));
        if !living.iter().any(|it| it.state == "closed")
            || living.iter().any(|it| it.state == "open" || !it.is_working())
        {
            return None;
        }
        let sum =
            |count: fn(&ClusterLine) -> Option<u64>| living.iter().filter_map(|it| count(it)).sum::<u64>();
        Some(match (sum(|it| it.waiting), sum(|it| it.quarantined)) {
            (0, 0) => format!("cell {cell} is closed and empty: holdfast fleet remove --cell {cell}"),
            (waiting, quarantined) => format!(
                "cell {cell} is closed, and can be removed once its mail has left: {} waiting, and {quarantined} in quarantine",
                counted(waiting, "message")
            ),
        })
    }

    fn step_of_datacenter(&self, name: &str) -> Option<String> {
        let own = Vec::from_iter(self.clusters.iter().filter(|it| it.datacenter == name));
        let has_heir = |line: &&ClusterLine| self.others(&line.name).any(ClusterLine::is_working);
        (own.len() > 1 && own.iter().all(|it| it.state == "silent" && has_heir(it)))
            .then(|| format!("all of {name} is unreachable: holdfast fleet take-over --datacenter {name}"))
    }
}

#[test]
fn a_silent_cell_is_a_problem_and_a_closed_one_says_what_is_left() {
    let judged = |spoil: fn(&mut ClusterLine)| {
        let line = |(datacenter, cell): (&str, u8)| ClusterLine {
            name: format!("{datacenter}{cell}"),
            datacenter: datacenter.into(),
            cell: Cell(cell),
            state: "open".into(),
            heard_ms: Some(900),
            leader: Some(1),
            ..ClusterLine::default()
        };
        let clusters = [("la", 1), ("lv", 1), ("la", 2), ("lv", 2)].map(line).into();
        let mut status = FleetStatus { asked: "la1".into(), clusters, ..FleetStatus::default() };
        status.clusters.iter_mut().for_each(spoil);
        status.judge_cells();
        [status.problems, status.notes].concat().concat()
    };
    fn silence(line: &mut ClusterLine, is_meant: bool) {
        if is_meant {
            line.state = "silent".into();
            line.heard_ms = None;
        }
    }
    fn close(line: &mut ClusterLine, quarantined: u64) {
        if !line.cell.is_first() {
            line.state = "closed".into();
            line.quarantined = Some(quarantined);
        }
    }
    assert_eq!(judged(|_| {}), "");
    assert!(judged(|it| silence(it, !it.cell.is_first())).starts_with("cell 2 is unreachable"));
    assert!(judged(|it| silence(it, it.datacenter == "lv")).ends_with("take-over --datacenter lv"));
    assert!(judged(|it| close(it, 2)).ends_with("0 messages waiting, and 4 in quarantine"));
    assert!(judged(|it| close(it, 0)).ends_with("remove --cell 2"));
}

//! The matrix's checker on forged histories, and the manual's table.

use std::time::Duration;

use holdfast_simulation::mail::Told;
use holdfast_simulation::matrix::cell::{self, Cell, Failure, Part, Place};
use holdfast_simulation::matrix::checker::{History, Look, Phase, Sent};
use holdfast_simulation::matrix::table;

type Spoil = fn(&mut History);

/// Returns a minute in which all mail is served, and the status has these `problems`.
fn phase(problems: &[&str]) -> Phase {
    let seconds = || (0..60).map(Duration::from_secs);
    let sent = |at| Sent { told: Told::Accepted, delivered_at: Some(at), ..Sent::new(1, 2, at) };
    let look = |at| Look { at, status: problems.iter().map(|it| it.to_string()).collect(), fleet: None };
    let length = Duration::from_secs(60);
    Phase {
        length,
        sent: seconds().map(sent).collect(),
        looks: seconds().map(look).collect(),
        ..Phase::default()
    }
}

#[test]
fn the_checker_finds_each_kind_of_shortfall() {
    let faults = |spoil: Spoil| {
        let cell = Cell { part: Part::Disk, failure: Failure::Slow, place: Place::Leader };
        let phases = [phase(&["its disk"]), phase(&["its disk"]), phase(&[])];
        let mut history = History { cell, sick: vec![1], killed: 2, phases };
        spoil(&mut history);
        history.faults().join("; ")
    };
    assert_eq!(faults(|_| {}), "");
    assert_eq!(faults(|it| it.phases[0].sent[20].told = Told::Refused), "");
    let cases: [(Spoil, &str); 9] = [
        (|it| it.phases[0].sent[40].told = Told::Refused, "mail suffers 40s after the fault"),
        (|it| it.phases[1].sent[5].delivered_at = None, "mail suffers 60s after the kill"),
        (|it| it.phases[0].closed_at.push(Duration::from_secs(31)), "mail suffers 31s"),
        (|it| it.phases[0].unready = vec![1, 3], "the healthy node 3 is not ready"),
        (|it| it.phases[0] = phase(&["a link"]), "the part is not named"),
        (|it| (it.phases[0], it.phases[1].sent[5].delivered_at) = (phase(&[]), None), "a false green"),
        (|it| it.phases[2] = phase(&["its disk"]), "still red"),
        (|it| it.phases[0].leader_changes = 3, "moved 3 times"),
        (|it| it.cell.part = Part::Load, "a false alarm"),
    ];
    for (spoil, expected) in cases {
        assert!(faults(spoil).contains(expected), "{expected}: {}", faults(spoil));
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test reads the manual")]
fn the_manual_has_a_row_for_each_cell() {
    let page = std::fs::read_to_string(table::PAGE).unwrap();
    let rows = Vec::from_iter(page.split_once(table::HEADING).unwrap().1.lines());
    let starts = Vec::from_iter(cell::all().into_iter().map(table::start_of_row));
    assert!(
        rows.len() == starts.len() && rows.iter().zip(&starts).all(|(row, start)| row.starts_with(start)),
        "the table is out of date: run `HOLDFAST_WRITE_MATRIX=1 cargo suite --long matrix::`"
    );
}

//! Guards the counts of the benchmark `counts`. Each limit leaves room for a loaded machine.

use jepsen_style_tests::bench::counts::{self, Costs};
use jepsen_style_tests::tools::programs;

#[test]
fn a_cluster_is_quiet_when_idle_and_cheap_at_real_rates() {
    if programs(&["curl"]).is_none() {
        return;
    }
    let Costs { idle, mail } = counts::of_cluster();
    assert!(idle.flushes <= 6.0 && idle.sleeps <= 400.0 && idle.read_kb <= 300.0, "{idle:?}");
    assert!(mail.flushes <= 9.0 && mail.sleeps <= 120.0, "{mail:?}");
}

#[test]
fn a_fleet_is_quiet_when_idle_and_cheap_at_real_rates() {
    if programs(&["curl"]).is_none() {
        return;
    }
    let Costs { idle, mail } = counts::of_fleet();
    assert!(idle.flushes <= 18.0 && idle.sleeps <= 1600.0 && idle.read_kb <= 900.0, "{idle:?}");
    assert!(mail.flushes <= 21.0 && mail.sleeps <= 280.0, "{mail:?}");
}

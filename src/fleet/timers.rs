//! Pure. Changes and merges the fleet's timers, so that each keeps its latest `fleet set`.
//!
//! A [`Policy`]'s version holds the Unix time of each timer's last change, that of
//! `alone_after_ms` in its upper half. The state machine keeps the higher version whole, so the
//! leader merges before it proposes.
//!
//! If clusters that are cut off from each other set the same timer, the later command wins. An
//! upgrade changes no timer, so a fleet that an early version founded may still have `never`.

use holdfast_core::queue::fleet::{Policy, Roster};

fn times_of(policy: Policy) -> [u32; 2] {
    [(policy.version >> 32) as u32, policy.version as u32]
}

fn version_of([alone, take_over]: [u32; 2]) -> u64 {
    u64::from(alone) << 32 | u64::from(take_over)
}

/// Returns `old` with the timers that are given. A clock that is behind still makes a newer version.
pub fn changed(
    old: Policy,
    alone_after_ms: Option<Option<u64>>,
    take_over_after_ms: Option<Option<u64>>,
    unix_s: u64,
) -> Policy {
    let [alone, take_over] = times_of(old);
    let now = u32::try_from(unix_s).unwrap_or(0);
    let time = |last: u32, new: Option<Option<u64>>| new.map_or(last, |_| now.max(last.saturating_add(1)));
    Policy {
        version: version_of([time(alone, alone_after_ms), time(take_over, take_over_after_ms)]),
        alone_after_ms: alone_after_ms.unwrap_or(old.alone_after_ms),
        take_over_after_ms: take_over_after_ms.unwrap_or(old.take_over_after_ms),
    }
}

/// As [`Roster::merge`], but takes each timer from the roster that has changed it last.
pub(super) fn merge_roster(ours: &mut Roster, theirs: &Roster) {
    let lower = ours.policy.min(theirs.policy);
    let higher = ours.policy.max(theirs.policy);
    ours.merge(theirs);
    // The higher version has the later `alone_after_ms`, but may lack the later `take_over_after_ms`.
    let [alone, own_take_over] = times_of(higher);
    let [_, take_over] = times_of(lower);
    if ours.id == theirs.id && take_over > own_take_over {
        let version = version_of([alone, take_over]);
        ours.policy = Policy { version, take_over_after_ms: lower.take_over_after_ms, ..higher };
    }
}

#[test]
fn each_timer_has_the_value_of_its_latest_change_on_either_side() {
    let start = Roster::example(&["la", "lv"]);
    // Each bit pair of `plan` is one command: its side, and its timer.
    for plan in 0..1 << 8 {
        let mut sides = [start.clone(), start.clone()];
        let mut expected = [None; 2];
        for step in 0..4_u64 {
            let side = plan >> (2 * step) & 1;
            let timer = plan >> (2 * step + 1) & 1;
            let mut given = [None; 2];
            given[timer] = Some(Some(9 - step).filter(|it| *it != 7));
            expected[timer] = given[timer];
            sides[side].policy = changed(sides[side].policy, given[0], given[1], 1_800_000_000 + step);
        }
        let expected = changed(start.policy, expected[0], expected[1], 0);
        for [mut ours, theirs] in [sides.clone(), [sides[1].clone(), sides[0].clone()]] {
            merge_roster(&mut ours, &theirs);
            assert_eq!(Policy { version: expected.version, ..ours.policy }, expected, "{plan:b}");
            assert!(sides.iter().all(|it| ours.policy >= it.policy), "the state machine would not take it");
        }
    }
    let ahead = changed(start.policy, Some(None), None, 2_000_000_000);
    assert!(changed(ahead, Some(Some(1000)), None, 1_800_000_000) > ahead);
}

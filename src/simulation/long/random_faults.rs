//! A simulated cluster under random faults.

use std::time::Duration;

use holdfast_simulation::world::World;
use holdfast_simulation::{first_seed, nemesis, number, play, profile, run_apart, run_seeds};

const TEST: &str = "random_faults::p1_whatever_is_broken_no_mail_is_lost";

/// P1, P2, P3, P6 and P7 of whole nodes, whatever breaks. `HOLDFAST_SEEDS` is how many seeds are run, `HOLDFAST_SEED` is one alone,
/// `HOLDFAST_SECONDS` how long faults last in each.
#[test]
fn p1_whatever_is_broken_no_mail_is_lost() {
    let faults = Duration::from_secs(number("HOLDFAST_SECONDS").unwrap_or(60));
    let Some(seed) = number("HOLDFAST_SEED") else {
        let first = first_seed();
        let seeds = number("HOLDFAST_SEEDS").unwrap_or(6);
        assert_eq!(run_seeds(TEST, first..first + seeds, faults), 0, "seeds that were not well: see above");
        return;
    };
    let script = move |world: &mut World| {
        holdfast_base::sync::lock(&world.ledger).writes_records = true;
        holdfast_base::sync::lock(&world.ledger).judges_mail = true;
        nemesis::torment(world, faults)
    };
    match play(seed, script) {
        Ok(summary) => println!("seed {seed}: {summary}"),
        Err(why) => panic!(
            "seed {seed}: {why}\nagain: HOLDFAST_SEED={seed} HOLDFAST_SECONDS={} cargo suite {}--no-capture \
             p1_whatever_is_broken",
            faults.as_secs(),
            profile()
        ),
    }
}

/// What a seed does it does again: whoever looks for a failure's cause sees it as often as he likes.
#[test]
fn a_seed_is_a_schedule() {
    let run = || {
        let (is_well, said) = run_apart(TEST, 7, Duration::from_secs(15));
        assert!(is_well, "{said}");
        let trace = said.split("trace ").nth(1).and_then(|rest| rest.get(..16)).map(str::to_owned);
        trace.expect("it tells its trace")
    };
    assert_eq!(run(), run());
}

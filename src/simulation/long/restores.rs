//! A simulated cluster whose disks go back in time.

use std::time::Duration;

use holdfast_simulation::{first_seed, number, play, profile, restores, run_seeds};

const TEST: &str = "restores::p9_mail_arrives_while_one_disk_has_it";
const ROUNDS: u64 = 2;

#[test]
fn p9_mail_arrives_while_one_disk_has_it() {
    let Some(seed) = number("HOLDFAST_SEED") else {
        let seeds = first_seed()..first_seed() + number("HOLDFAST_SEEDS").unwrap_or(12);
        assert_eq!(run_seeds(TEST, seeds, Duration::ZERO), 0, "seeds that were not well: see above");
        return;
    };
    match play(seed, |world| restores::torment(world, ROUNDS)) {
        Ok(summary) => println!("seed {seed}: {summary}"),
        Err(why) => panic!(
            "seed {seed}: {why}\nagain: HOLDFAST_SEED={seed} cargo suite {}--no-capture p9_mail_arrives_while",
            profile()
        ),
    }
}

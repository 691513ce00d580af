//! `cargo suite`: builds the workspace's tests and runs each in its own process.
//!
//! | file | job |
//! | --- | --- |
//! | `discover` | builds the test programs and lists their tests |
//! | `test` | derives a test's set and load from its place |
//! | `times` | reads and writes `times.txt`: what each slow test takes |
//! | `pool` | decides which test starts next |
//! | `pace` | measures how slow the machine is |
//! | `pressure` | measures how busy the cores are |
//! | `process` | runs one test, with a timeout and without foreign programs |
//! | `summary` | reports failures, skipped tests and the slowest ones |

mod discover;
mod pace;
mod pool;
mod pressure;
mod process;
mod summary;
mod test;
mod times;

use std::error::Error;
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use crate::pace::Pace;
use crate::pool::{Job, Pool};
use crate::pressure::Pressure;
use crate::process::{Finished, Running, Surroundings};
use crate::test::{Load, Set};
use crate::times::Times;

const USAGE: &str = "\
Usage: cargo suite [OPTIONS] [FILTER...]

Runs all quick tests. With filters, runs every test whose name contains one of them.

  --long          add the folders `long` and `system`, and test an optimized build
  --all           also add the folders `release`, which need a second build or measure
  --skip FILTER   leave out the tests whose name contains this
  --explore       use a new seed, and print it
  --seed N        use this seed (default: 1)
  --record        write the tests' times to times.txt; needs the optimized build
  --bare          hide all foreign programs, as on a machine with only Rust and a C compiler
  --list          print the chosen tests and run nothing
  --no-capture    run one test at a time and show its output
  --no-timeout    let a test run for as long as it takes
  --profile NAME  build with this Cargo profile";

/// The optimized Cargo profile, in which times are recorded.
const OPTIMIZED: &str = "simulation";
/// How much more CPU time a test takes in the profile `test`.
const UNOPTIMIZED_FACTOR: u64 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Options {
    /// The last set to run.
    set: Set,
    seed: u64,
    record: bool,
    bare: bool,
    list: bool,
    no_capture: bool,
    no_timeout: bool,
    profile: Option<String>,
    filters: Vec<String>,
    skips: Vec<String>,
}

fn main() -> ExitCode {
    if std::env::args().any(|arg| arg == "--help" || arg == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    match parse(std::env::args().skip(1)).map_err(Into::into).and_then(|options| run(&options)) {
        Ok(status) => status,
        Err(why) => {
            eprintln!("cargo suite: {why}");
            ExitCode::from(2)
        }
    }
}

fn parse(mut args: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut options = Options { seed: 1, ..Options::default() };
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--all" => options.set = Set::Release,
            "--long" => options.set = options.set.max(Set::Long),
            "--explore" => options.seed = u64::from(RandomState::new().hash_one(()) as u32),
            "--seed" => {
                let seed = args.next().and_then(|word| word.parse::<u32>().ok());
                options.seed = seed.ok_or("--seed needs a number from 0 to 4294967295")?.into();
            }
            "--skip" => options.skips.push(args.next().ok_or("--skip needs a part of a name")?),
            "--record" => options.record = true,
            "--bare" => options.bare = true,
            "--list" => options.list = true,
            "--no-capture" => options.no_capture = true,
            "--no-timeout" => options.no_timeout = true,
            "--profile" => options.profile = Some(args.next().ok_or("--profile needs a name")?),
            _ if arg.starts_with('-') => return Err(format!("unknown option {arg}\n\n{USAGE}")),
            _ => options.filters.push(arg),
        }
    }
    if options.set > Set::Quick || options.record {
        options.profile.get_or_insert(OPTIMIZED.into());
    }
    if options.record && options.profile.as_deref() != Some(OPTIMIZED) {
        return Err(format!(
            "times.txt holds the times of the profile {OPTIMIZED}; omit --profile or --record"
        ));
    }
    Ok(options)
}

fn run(options: &Options) -> Result<ExitCode, Box<dyn Error>> {
    let started = Instant::now();
    let own_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = own_dir.ancestors().nth(2).ok_or("the workspace's root is missing")?;
    let times_file = own_dir.join("times.txt");
    let mut times = Times::parse(&std::fs::read_to_string(&times_file)?)?;
    // A filter finds its tests in every folder.
    let built = if options.filters.is_empty() { options.set } else { Set::Release };
    let mut tests = discover::tests(root, built, options.profile.as_deref())?;
    test::check_guarantees(&tests, &std::fs::read_to_string(root.join("jepsen-style-tests/guarantees.md"))?)?;
    if built == Set::Release {
        times.keep_only(&tests);
    }

    let before_skips = tests.len();
    for skip in &options.skips {
        if tests.extract_if(.., |test| test.name().contains(skip)).count() == 0 {
            return Err(format!("--skip {skip} matches no test").into());
        }
    }
    let skipped = before_skips - tests.len();
    if !options.filters.is_empty() {
        tests.retain(|test| options.filters.iter().any(|filter| test.name().contains(filter)));
    }
    if tests.is_empty() {
        return Err("no test has such a name; `cargo suite --list ::` prints them all".into());
    }
    if options.list {
        tests.iter().for_each(|test| println!("{}", test.name()));
        return Ok(ExitCode::SUCCESS);
    }

    if options.set == Set::Release && !options.bare {
        // Without that program the tests of an upgrade report themselves as skipped.
        Command::new(root.join("jepsen-style-tests/build-older")).status()?;
    }
    let build_time = started.elapsed();

    println!("Running {} tests with --seed {}", tests.len(), options.seed);
    tests.sort_by_cached_key(|test| std::cmp::Reverse(times.of(&test.name())));
    let factor = if discover::is_optimized(options.profile.as_deref()) { 1 } else { UNOPTIMIZED_FACTOR };
    let weights = Vec::from_iter(tests.iter().map(|test| factor * times.weight(&test.name())));
    let jobs = tests.into_iter().zip(weights).collect();
    let finished = run_jobs(jobs, &|name| factor as u32 * times.cpu_of(name), options)?;
    print!("{}", summary::text(&finished, options.seed, build_time, started.elapsed() - build_time));
    print!("{}", summary::left_out(built));
    if skipped > 0 {
        println!("--skip left out {skipped} tests.");
    }
    if options.record {
        times.record(&finished);
        std::fs::write(times_file, times.text())?;
    }
    Ok(ExitCode::from(u8::from(finished.iter().any(Finished::failed))))
}

/// Runs every job once and prints a line as each ends. `usual_cpu` gives a test's CPU time by its name.
fn run_jobs(
    jobs: Vec<Job>,
    usual_cpu: &dyn Fn(&str) -> Duration,
    options: &Options,
) -> std::io::Result<Vec<Finished>> {
    let total = jobs.len();
    let mut pool = Pool::new(jobs, std::thread::available_parallelism().map_or(1, usize::from));
    let host_path = if options.bare { OsString::new() } else { foreign_programs::host_path() };
    let surroundings = Surroundings { host_path, seed: options.seed, echo: options.no_capture };
    let mut running = Vec::new();
    let mut finished = Vec::new();
    let mut pressure = Pressure::new();
    let mut pace = Pace::default();
    let mut cpu = process::cpu_of_children()?;
    while finished.len() < total {
        while (running.is_empty() || !options.no_capture)
            && let Some((lane, test)) = pool.start_next(pressure.is_high())
        {
            let timeout = (!options.no_timeout).then(|| test.load().timeout());
            running.push((lane, Running::start(&test, lane, timeout, &surroundings)?));
        }
        std::thread::sleep(POLL_INTERVAL);
        for index in (0..running.len()).rev() {
            let Some(test) = running[index].1.poll(&mut cpu)? else { continue };
            pool.release(running.swap_remove(index).0);
            println!("{:>4}/{total} {}", finished.len() + 1, summary::line(&test));
            if test.failed() && !options.no_capture {
                println!("---- {}\n{}", test.name, test.output);
            }
            // Simulations slow down by another factor than processes do, and have no deadlines.
            if !test.failed() && test.load != Load::Background {
                pace.note(usual_cpu(&test.name), test.cpu);
                pool.set_slowness(pace.slowness_percent());
            }
            finished.push(test);
        }
    }
    Ok(finished)
}

//! `cargo suite`: builds the workspace's tests and runs each in its own process.
//!
//! | file | job |
//! | --- | --- |
//! | `discover` | builds the test programs and lists their tests |
//! | `plan` | reads `plan.txt`: each test's set, and what may run beside it |
//! | `times` | reads and writes `times.txt`: what each slow test takes |
//! | `pool` | decides which test starts next |
//! | `process` | runs one test, with a timeout and without foreign programs |
//! | `summary` | reports failures, skipped tests and the slowest ones |

mod discover;
mod plan;
mod pool;
mod process;
mod summary;
mod times;

use std::error::Error;
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use crate::plan::{Job, Plan, Set};
use crate::pool::Pool;
use crate::process::{Finished, Running, Surroundings};
use crate::times::Times;

const USAGE: &str = "\
Usage: cargo suite [OPTIONS] [FILTER...]

Runs all quick tests. With filters, runs every test whose name contains one of them.

  --long          add the long tests, as CI does
  --all           also add the extra tests, for which CI has no time
  --explore       use a new seed, and print it
  --seed N        use this seed (default: 1)
  --record        write the tests' times to times.txt
  --bare          hide all foreign programs, as on a machine with only Rust and a C compiler
  --list          print the chosen tests and run nothing
  --no-capture    run one test at a time and show its output
  --no-timeout    let a test run for as long as it takes
  --profile NAME  build with this Cargo profile";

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
            "--all" => options.set = Set::Extra,
            "--long" | "--today" | "--turn" => {
                options.set = options.set.max(Set::Long);
                if arg == "--turn" {
                    args.next();
                }
            }
            "--explore" => options.seed = u64::from(RandomState::new().hash_one(()) as u32),
            "--seed" => {
                let seed = args.next().and_then(|word| word.parse::<u32>().ok());
                options.seed = seed.ok_or("--seed needs a number from 0 to 4294967295")?.into();
            }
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
    Ok(options)
}

fn run(options: &Options) -> Result<ExitCode, Box<dyn Error>> {
    let started = Instant::now();
    let own_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = own_dir.ancestors().nth(2).ok_or("the workspace's root is missing")?;
    let plan = Plan::parse(&std::fs::read_to_string(own_dir.join("plan.txt"))?)?;
    let times_file = own_dir.join("times.txt");
    let mut times = Times::parse(&std::fs::read_to_string(&times_file)?)?;
    let mut jobs = plan.jobs(discover::tests(root, options.profile.as_deref())?)?;
    plan::check_guarantees(&jobs, &std::fs::read_to_string(root.join("src/docs/guarantees.md"))?)?;
    times.keep_only(&jobs);

    let mut left_out = Vec::new();
    if options.filters.is_empty() {
        left_out.extend(jobs.extract_if(.., |job| job.set > options.set));
    } else {
        jobs.retain(|job| options.filters.iter().any(|filter| job.name().contains(filter)));
    }
    if jobs.is_empty() {
        return Err("no test has such a name; `cargo suite --all --list` prints them".into());
    }
    if options.list {
        jobs.iter().for_each(|job| println!("{}", job.name()));
        return Ok(ExitCode::SUCCESS);
    }

    if options.set == Set::Extra && !options.bare {
        // Without that program the tests of an upgrade report themselves as skipped.
        Command::new(root.join("jepsen-style-tests/build-older")).status()?;
    }
    let build_time = started.elapsed();

    println!("Running {} tests with --seed {}", jobs.len(), options.seed);
    jobs.sort_by_cached_key(|job| std::cmp::Reverse(times.of(&job.name())));
    let finished = run_jobs(jobs, options)?;
    print!("{}", summary::text(&finished, options.seed, build_time, started.elapsed() - build_time));
    print!("{}", summary::left_out(&left_out, &times));
    if options.record {
        times.record(&finished);
        std::fs::write(times_file, times.text())?;
    }
    Ok(ExitCode::from(u8::from(finished.iter().any(Finished::failed))))
}

/// Runs every job once and prints a line as each ends.
fn run_jobs(jobs: Vec<Job>, options: &Options) -> std::io::Result<Vec<Finished>> {
    let total = jobs.len();
    let mut pool = Pool::new(jobs, std::thread::available_parallelism().map_or(1, usize::from));
    let host_path = if options.bare { OsString::new() } else { foreign_programs::host_path() };
    let surroundings = Surroundings { host_path, seed: options.seed, echo: options.no_capture };
    let (mut running, mut finished) = (Vec::new(), Vec::new());
    while finished.len() < total {
        while (running.is_empty() || !options.no_capture)
            && let Some((lane, job)) = pool.start_next()
        {
            let timeout = (!options.no_timeout).then(|| job.load.timeout());
            running.push((lane, Running::start(&job, lane, timeout, &surroundings)?));
        }
        std::thread::sleep(POLL_INTERVAL);
        for index in (0..running.len()).rev() {
            let Some(test) = running[index].1.poll()? else { continue };
            pool.release(running.swap_remove(index).0);
            println!("{:>4}/{total} {}", finished.len() + 1, summary::line(&test));
            if test.failed() && !options.no_capture {
                println!("---- {}\n{}", test.name, test.output);
            }
            finished.push(test);
        }
    }
    Ok(finished)
}

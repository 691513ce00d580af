//! `cargo suite`: builds the workspace's tests and runs each in its own process.
//!
//! | file | job |
//! | --- | --- |
//! | `discover` | builds the test programs and lists their tests |
//! | `plan` | reads `plan.txt`: each test's turn, and what may run beside it |
//! | `pool` | decides which test starts next |
//! | `process` | runs one test, with a timeout and without foreign programs |
//! | `summary` | reports failures and skipped tests |

mod discover;
mod plan;
mod pool;
mod process;
mod summary;

use std::error::Error;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use crate::plan::{Job, Plan, TURNS};
use crate::pool::Pool;
use crate::process::{Finished, Running};

const USAGE: &str = "\
Usage: cargo suite [OPTIONS] [FILTER...]

Runs all quick tests. With filters, runs every test whose name contains one of them.

  --today         add today's turn of the long tests, as CI does
  --turn N        add this turn
  --all           add every turn
  --bare          hide all foreign programs, as on a machine with only Rust and a C compiler
  --list          print the chosen tests and run nothing
  --no-capture    run one test at a time and show its output
  --no-timeout    let a test run for as long as it takes
  --profile NAME  build with this Cargo profile";

const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
struct Options {
    all: bool,
    turn: Option<u64>,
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
    let mut options = Options::default();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--all" => options.all = true,
            "--today" => options.turn = Some(todays_turn()),
            "--bare" => options.bare = true,
            "--list" => options.list = true,
            "--no-capture" => options.no_capture = true,
            "--no-timeout" => options.no_timeout = true,
            "--turn" => options.turn = Some(plan::parse_turn(&args.next().unwrap_or_default())?),
            "--profile" => options.profile = Some(args.next().ok_or("--profile needs a name")?),
            _ if arg.starts_with('-') => return Err(format!("unknown option {arg}\n\n{USAGE}")),
            _ => options.filters.push(arg),
        }
    }
    Ok(options)
}

/// Turn 1 is Monday; the epoch began on a Thursday.
fn todays_turn() -> u64 {
    (SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 86_400 + 3) % TURNS + 1
}

fn run(options: &Options) -> Result<ExitCode, Box<dyn Error>> {
    let started = Instant::now();
    let own_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = own_dir.ancestors().nth(2).ok_or("the workspace's root is missing")?;
    let plan = Plan::parse(&std::fs::read_to_string(own_dir.join("plan.txt"))?)?;
    let mut jobs = plan.jobs(discover::tests(root, options.profile.as_deref())?)?;
    let build_time = started.elapsed();

    let mut postponed = 0;
    if !options.filters.is_empty() {
        jobs.retain(|job| options.filters.iter().any(|filter| job.name().contains(filter)));
    } else if !options.all {
        postponed = jobs
            .extract_if(.., |job| !options.turn.map_or(job.turn.is_none(), |turn| job.runs_in(turn)))
            .count();
    }
    if jobs.is_empty() {
        return Err("no test has such a name; `cargo suite --all --list` prints them".into());
    }
    if options.list {
        jobs.iter().for_each(|job| println!("{}", job.name()));
        return Ok(ExitCode::SUCCESS);
    }

    let finished = run_jobs(jobs, options)?;
    print!("{}", summary::text(&finished, build_time, started.elapsed() - build_time));
    if postponed > 0 {
        let turn = options.turn.map(|turn| format!("Turn {turn} of {TURNS}: ")).unwrap_or_default();
        println!("{turn}{postponed} long tests were left out; `cargo suite --all` runs them too.");
    }
    Ok(ExitCode::from(u8::from(finished.iter().any(Finished::failed))))
}

/// Runs every job once and prints a line as each ends.
fn run_jobs(jobs: Vec<Job>, options: &Options) -> std::io::Result<Vec<Finished>> {
    let total = jobs.len();
    let mut pool = Pool::new(jobs, std::thread::available_parallelism().map_or(1, usize::from));
    let host_path = if options.bare { OsString::new() } else { foreign_programs::host_path() };
    let (mut running, mut finished) = (Vec::new(), Vec::new());
    while finished.len() < total {
        while (running.is_empty() || !options.no_capture)
            && let Some((lane, job)) = pool.start_next()
        {
            let timeout = (!options.no_timeout).then(|| job.load.timeout());
            running.push((lane, Running::start(&job, lane, timeout, options.no_capture, &host_path)?));
        }
        std::thread::sleep(POLL_INTERVAL);
        for index in (0..running.len()).rev() {
            let Some(test) = running[index].1.poll()? else { continue };
            pool.release(running.swap_remove(index).0);
            println!("{:>4}/{total} {}", finished.len() + 1, summary::line(&test));
            finished.push(test);
        }
    }
    Ok(finished)
}

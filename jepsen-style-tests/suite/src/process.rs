//! Runs one test in its own process. Tests stay in our process group, so that Ctrl-C reaches them.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use foreign_programs::{Links, SKIPPED};

use crate::test::{Load, Test};

/// Simulations free and take large buffers all the time. Returning each to the kernel costs a tenth of their time.
const KEEP_FREED_MEMORY: &str = "glibc.malloc.trim_threshold=268435456:glibc.malloc.mmap_threshold=33554432:glibc.malloc.tcache_count=1024";
/// The variables from which our own tests, proptest and shuttle take their seeds.
const SEED_VARIABLES: [&str; 3] = ["HOLDFAST_SUITE_SEED", "PROPTEST_RNG_SEED", "SHUTTLE_RANDOM_SEED"];

/// What all tests of a run have in common.
pub struct Surroundings {
    /// The folders with the programs that a test can ask for.
    pub host_path: OsString,
    pub seed: u64,
    /// True to show the output as it comes.
    pub echo: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// The machine lacks what is named.
    Skipped(String),
    Failed,
    TimedOut,
}

pub struct Finished {
    pub name: String,
    pub load: Load,
    pub outcome: Outcome,
    pub time: Duration,
    /// CPU time of the test and of the processes that it waited for.
    pub cpu: Duration,
    pub output: String,
}

impl Finished {
    pub fn failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed | Outcome::TimedOut)
    }
}

pub struct Running {
    name: String,
    load: Load,
    child: Child,
    started: Instant,
    timeout: Option<Duration>,
    /// The test's output: a file, because a daemon that outlives it would hold a pipe open.
    log: File,
    output: Vec<u8>,
    echo: bool,
    _links: Links,
}

impl Running {
    pub fn start(
        test: &Test,
        lane: usize,
        timeout: Option<Duration>,
        surroundings: &Surroundings,
    ) -> io::Result<Running> {
        let path = std::env::temp_dir().join(format!("holdfast-suite-{}-{lane}", std::process::id()));
        let writer = File::options().append(true).create_new(true).open(&path)?;
        let log = File::open(&path)?;
        fs::remove_file(&path)?;
        let mut command = Command::new("nice");
        command.args(["-n", if test.load() == Load::Background { "19" } else { "0" }]);
        command.arg(&test.program).args(["--exact", &test.function, "--nocapture"]);
        command.current_dir(&test.package_dir).env("HOLDFAST_LANE", lane.to_string());
        let folder = format!("links/{}-{lane}", std::process::id());
        let links = Links::create(std::env::current_exe()?.with_file_name(folder))?;
        links.confine(&mut command, &surroundings.host_path);
        // A library's own variable wins, because its failures name the value that repeats them.
        let is_ours = |name: &&str| name.starts_with("HOLDFAST_") || std::env::var_os(name).is_none();
        command.envs(
            SEED_VARIABLES.into_iter().filter(is_ours).map(|name| (name, surroundings.seed.to_string())),
        );
        if test.load() == Load::Background {
            command.env("GLIBC_TUNABLES", KEEP_FREED_MEMORY);
        }
        let child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
        Ok(Running {
            name: test.name(),
            load: test.load(),
            child,
            started: Instant::now(),
            timeout,
            log,
            output: Vec::new(),
            echo: surroundings.echo,
            _links: links,
        })
    }

    /// Returns the result once the test has ended. Kills a test that is past its timeout.
    ///
    /// `earlier_cpu` is the CPU time of all tests that have ended, to which this one's is added.
    pub fn poll(&mut self, earlier_cpu: &mut Duration) -> io::Result<Option<Finished>> {
        let status = self.child.try_wait()?;
        let time = self.started.elapsed();
        if self.echo {
            let seen = self.output.len();
            self.log.read_to_end(&mut self.output)?;
            io::stdout().write_all(&self.output[seen..])?;
        }
        if status.is_none() {
            if self.timeout.is_none_or(|timeout| time < timeout) {
                return Ok(None);
            }
            kill_tree(self.child.id())?;
            self.child.wait()?;
        }
        self.log.read_to_end(&mut self.output)?;
        let cpu = cpu_of_children()? - *earlier_cpu;
        *earlier_cpu += cpu;
        let output = String::from_utf8_lossy(&self.output).into_owned();
        let outcome = status.map_or(Outcome::TimedOut, |status| outcome(status.success(), &output));
        Ok(Some(Finished { name: self.name.clone(), load: self.load, outcome, time, cpu, output }))
    }
}

/// Returns the CPU time of all children that were waited for: fields 16 and 17 of proc_pid_stat(5).
pub fn cpu_of_children() -> io::Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let after_name = stat.rsplit(") ").next().unwrap_or_default();
    let ticks: u64 = after_name.split(' ').skip(13).take(2).filter_map(|word| word.parse::<u64>().ok()).sum();
    Ok(Duration::from_millis(10 * ticks))
}

fn outcome(exited_well: bool, output: &str) -> Outcome {
    if !exited_well || !output.contains("test result: ok. 1 passed") || output.contains("running 0 tests") {
        return Outcome::Failed;
    }
    let lacks = output.lines().find_map(|line| line.split_once(SKIPPED));
    lacks.map_or(Outcome::Passed, |(_, what)| Outcome::Skipped(what.into()))
}

/// Kills a process and its descendants.
fn kill_tree(root: u32) -> io::Result<()> {
    let with_parent = |entry: fs::DirEntry| {
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        let parent: u32 = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?;
        Some((entry.file_name().to_str()?.parse::<u32>().ok()?, parent))
    };
    let mut others: Vec<_> = fs::read_dir("/proc")?.flatten().filter_map(with_parent).collect();
    let mut tree = vec![root];
    while let Some(index) = others.iter().position(|(_, parent)| tree.contains(parent)) {
        tree.push(others.swap_remove(index).0);
    }
    Command::new("sh")
        .args(["-c", "kill -KILL \"$@\"", "sh"])
        .args(tree.iter().map(u32::to_string))
        .status()
        .map(drop)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_test_passes_only_if_it_ran_to_its_end() {
        let ok = "test result: ok. 1 passed";
        assert_eq!(outcome(true, ok), Outcome::Passed);
        assert_eq!(outcome(false, ok), Outcome::Failed);
        assert_eq!(outcome(true, "running 1 test"), Outcome::Failed);
        assert_eq!(outcome(true, &format!("running 0 tests\n{ok}")), Outcome::Failed);
        assert_eq!(outcome(true, &format!("{SKIPPED}swaks\n{ok}")), Outcome::Skipped("swaks".into()));
    }

    #[test]
    fn a_test_gets_the_seed_and_sees_no_installed_program_unasked() {
        let dir = tempfile::tempdir().unwrap();
        let script = |name: &str, line: &str| {
            let file = dir.path().join(name);
            fs::write(&file, format!("#!/bin/sh\n{line}\n")).unwrap();
            fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).unwrap();
            file
        };
        script("peer", "true");
        for (line, expected) in
            [("sleep 0 && [ $HOLDFAST_SUITE_SEED = 7 ]", Outcome::Passed), ("peer", Outcome::Failed)]
        {
            let program = script("forged", &format!("{line} && echo 'test result: ok. 1 passed'"));
            let test = Test { program, package_dir: dir.path().into(), ..Test::default() };
            let surroundings = Surroundings { host_path: dir.path().into(), seed: 7, echo: false };
            let mut running = Running::start(&test, 0, None, &surroundings).unwrap();
            running.child.wait().unwrap();
            assert_eq!(running.poll(&mut Duration::default()).unwrap().unwrap().outcome, expected, "{line}");
        }
    }

    #[test]
    fn a_hung_test_is_killed_with_its_children() {
        let script = "(echo; sleep 5; echo survived) & wait";
        let mut child = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        kill_tree(child.id()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(!output.status.success() && output.stdout.is_empty());
    }
}

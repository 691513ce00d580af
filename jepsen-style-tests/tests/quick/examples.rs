//! Reads the examples on a page of the manual, and runs its commands in one bash.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::tools::waited;

/// Stops at the first error. Kills the shell's process group once its standard input closes, which
/// also happens if the test is killed.
const PRELUDE: &str = "set -e; exec 3<&0 < /dev/null; ( { read -u 3 || kill -9 0; } & )\n";
const PAGE_WITHIN: Duration = Duration::from_secs(120);

/// A command of a `console` block, and the output shown below it.
pub(crate) struct Step {
    pub(crate) command: String,
    pub(crate) shown: String,
}

/// Returns a page by its path within `docs`.
pub(crate) fn read_page(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("docs").join(name)).expect(name)
}

/// Returns the code blocks of one language, without the indentation that they have in a list.
pub(crate) fn blocks(page: &str, language: &str) -> Vec<String> {
    let fenced = page.split("```").skip(1).step_by(2);
    let texts = fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    let unindented = texts.map(|text| {
        let (lines, indent) = text.rsplit_once('\n').unwrap_or_default();
        lines.lines().map(|line| format!("{}\n", line.strip_prefix(indent).unwrap_or(line))).collect()
    });
    unindented.collect()
}

pub(crate) fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for block in blocks(page, "console") {
        assert!(block.starts_with("$ "), "output without a command belongs in a `text` block:\n{block}");
        for text in format!("\n{}", block.replace("\\\n", "")).split("\n$ ").skip(1) {
            let (command, shown) = text.split_once('\n').unwrap_or((text, ""));
            steps.push(Step { command: command.into(), shown: shown.into() });
        }
    }
    steps
}

/// Replaces each first port of a pair by the second, where it stands as a whole word.
pub(crate) fn with_ports(page: &str, ports: &[(u16, u16)]) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let replace = |word: &str| {
        let number = word.trim_end_matches(is_separator);
        match ports.iter().find(|(shown, _)| shown.to_string() == number) {
            Some((_, free)) => word.replace(number, &free.to_string()),
            None => word.to_string(),
        }
    };
    page.split_inclusive(is_separator).map(replace).collect()
}

/// Runs `commands` in `dir` after the script `setup`, and returns all that each printed.
///
/// The error has the first command that failed, and its output. No process outlives the call.
pub(crate) fn run_in_bash(dir: &Path, setup: &str, commands: &[String]) -> Result<Vec<String>, String> {
    let mut script = format!("{PRELUDE}{setup}\n");
    for (number, command) in commands.iter().enumerate() {
        // Unlike `set -e`, the test of the status also notices a failure before `&&`.
        script += &format!("{{ {command}\n}} &> ~/{number}.out; [ $? = 0 ]\n");
    }
    let mut shell = Shell::start(dir, &script);
    let has_ended = waited(PAGE_WITHIN, || shell.0.try_wait().unwrap().is_some());
    let outputs = (0..commands.len()).map_while(|number| fs::read(dir.join(format!("{number}.out"))).ok());
    let printed = Vec::from_iter(outputs.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()));
    if has_ended && shell.0.wait().unwrap().success() {
        return Ok(printed);
    }
    let (command, output) = commands.iter().zip(&printed).next_back().expect("the setup works");
    Err(format!("`{command}` {}:\n{output}", if has_ended { "failed" } else { "did not end" }))
}

/// A running script. Dropping it ends all of its processes.
struct Shell(Child);

impl Shell {
    fn start(dir: &Path, script: &str) -> Shell {
        let programs = dir.join(".bin");
        fs::create_dir(&programs).unwrap();
        std::os::unix::fs::symlink(binary().canonicalize().unwrap(), programs.join("holdfast")).unwrap();
        let child = Command::new("bash")
            .args(["-c", script])
            .current_dir(dir)
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()))
            // Keeps the user's `.swaksrc` and operator identity out of the run.
            .envs(["HOME", "SWAKS_HOME"].map(|name| (name, dir)))
            .env_remove("HOLDFAST_IDENTITY")
            .process_group(0)
            .stdin(Stdio::piped())
            .spawn();
        Shell(child.unwrap())
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        drop(self.0.wait());
    }
}

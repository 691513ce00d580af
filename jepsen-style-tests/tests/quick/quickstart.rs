//! Runs the commands of the quickstart page in bash, on free ports.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::tools::{free_port, program, wait_for};

const PAGE: &str = include_str!("../../../docs/quickstart.md");

/// Ports of the page: SMTP, peers, admin, the sink and the panel.
const PORTS: [u16; 13] = [2501, 2502, 2503, 2511, 2512, 2513, 2521, 2522, 2523, 2526, 8441, 8442, 8443];

/// Output that the page must show, and that each command shown with it must print.
const ESSENTIAL: [&str; 13] = [
    "wrote 3 node files to cluster",
    "node role         healthy  power  network",
    "was: no route",
    "now: example.org  to 127.0.0.1:",
    "250 2.0.0 Ok: queued as ",
    "durable, nodes=",
    "unreachable  NO",
    "queue: 1 messages",
    "from <app@example.org>",
    "<inbox@example.org>",
    "Hold fast.",
    "no copy left",
    "queue: 0 messages",
];

/// Stops at the first error. Kills the shell's process group once its standard input closes, which
/// also happens if the test is killed.
const PRELUDE: &str = "set -e; exec 3<&0 < /dev/null; ( { read -u 3 || kill -9 0; } & )\n";

/// A command of the page and the output shown below it.
struct Step<'a> {
    command: &'a str,
    shown: &'a str,
}

/// Returns the code blocks of one language, each with its leading line break.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language)).collect()
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let texts = blocks(page, "console").into_iter().flat_map(|block| block.split("\n$ ").skip(1));
    let pairs = texts.map(|text| text.split_once('\n').unwrap_or((text, "")));
    pairs.map(|(command, shown)| Step { command, shown }).collect()
}

/// Builds a script in which step N writes to `N.out` and the node files get the free ports.
fn script(steps: &[Step<'_>], ports: &[(u16, u16)]) -> String {
    let mut script = PRELUDE.to_string();
    for (number, step) in steps.iter().enumerate() {
        script += &format!("echo 'step {number}' >&2; {{ {}\n}} > {number}.out\n", step.command);
        if step.command.starts_with("holdfast init") {
            for (shown, free) in ports {
                script += &format!("sed -i 's/:{shown}\"/:{free}\"/' cluster/*.toml\n");
            }
        }
    }
    script
}

/// Replaces the page's ports where they stand as whole words.
fn with_ports(ports: &[(u16, u16)]) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let replace = |word: &str| {
        let number = word.trim_end_matches(is_separator);
        match ports.iter().find(|(shown, _)| shown.to_string() == number) {
            Some((_, free)) => word.replace(number, &free.to_string()),
            None => word.to_string(),
        }
    };
    PAGE.split_inclusive(is_separator).map(replace).collect()
}

/// A running script. Dropping it ends all of its processes, and prints the logs after a failure.
struct Shell<'a> {
    child: Child,
    dir: &'a Path,
}

impl<'a> Shell<'a> {
    fn start(dir: &'a Path, script: &str) -> Shell<'a> {
        std::os::unix::fs::symlink(binary().canonicalize().unwrap(), dir.join("holdfast")).unwrap();
        let child = Command::new("bash")
            .args(["-c", script])
            .current_dir(dir)
            .env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap()))
            // Keeps the user's `.swaksrc` and operator identity out of the run.
            .env("SWAKS_HOME", dir)
            .env_remove("HOLDFAST_IDENTITY")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(File::create(dir.join("shell.log")).unwrap())
            .spawn()
            .unwrap();
        Shell { child, dir }
    }
}

impl Drop for Shell<'_> {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        drop(self.child.wait());
        if std::thread::panicking() {
            for log in ["shell.log", "node-1.log", "node-2.log", "node-3.log"] {
                eprintln!("{log}:\n{}", fs::read_to_string(self.dir.join(log)).unwrap_or_default());
            }
        }
    }
}

#[test]
fn the_quickstart_works_as_written() {
    if ["bash", "swaks", "python3"].map(program).contains(&None) {
        return;
    }
    let ports = PORTS.map(|port| (port, free_port()));
    let page = with_ports(&ports);
    let steps = steps(&page);
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("sink.py"), blocks(&page, "python").concat()).unwrap();

    let mut shell = Shell::start(dir.path(), &script(&steps, &ports));
    let has_ended = || shell.child.try_wait().unwrap().is_some();
    wait_for("the last command", Duration::from_secs(120), has_ended);
    assert!(shell.child.wait().unwrap().success(), "a command failed");

    for text in ESSENTIAL {
        assert!(steps.iter().any(|step| step.shown.contains(text)), "the page lacks `{text}`");
    }
    for (number, Step { command, shown }) in steps.iter().enumerate() {
        let printed = fs::read_to_string(dir.path().join(format!("{number}.out"))).unwrap();
        assert_eq!(printed.is_empty(), shown.is_empty(), "`{command}` printed:\n{printed}");
        for text in ESSENTIAL.iter().filter(|text| shown.contains(**text)) {
            assert!(printed.contains(text), "`{command}` did not print `{text}`:\n{printed}");
        }
    }
}

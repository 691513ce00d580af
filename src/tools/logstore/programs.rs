//! Runs `zstd` and `rclone`, so that the same programs open what they have written.

use std::io::{self, Read};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Most characters of a program's complaint.
const COMPLAINT_CHARS_MAX: usize = 300;

/// A program's failure.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Failed {
    pub(super) status: Option<i32>,
    text: String,
}

/// Prepares a program whose output [`run`] returns.
pub(crate) fn command(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs a command on `input`. It succeeds only if all of that was read.
pub(crate) fn run(command: &mut Command, mut input: impl Read + Send) -> anyhow::Result<Vec<u8>> {
    let name = command.get_program().to_string_lossy().into_owned();
    let mut child = command
        .spawn()
        .with_context(|| format!("{name} cannot be run; install it with `apt install {name}`"))?;
    let mut pipe = child.stdin.take().context("no pipe")?;
    let (output, fed) = std::thread::scope(|scope| {
        let feeder = scope.spawn(move || io::copy(&mut input, &mut pipe));
        (child.wait_with_output(), feeder.join().expect("copying does not panic"))
    });
    let output = output?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    let complaint = complaint
        .lines()
        .find(|line| !line.contains("NOTICE"))
        .map_or(output.status.to_string(), String::from);
    let text = format!("{name} failed: {complaint:.COMPLAINT_CHARS_MAX$}");
    ensure!(output.status.success(), Failed { status: output.status.code(), text });
    Ok(fed.map(|_| output.stdout)?)
}

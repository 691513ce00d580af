//! Builds the test programs and lists their tests.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

/// One test function.
#[derive(Clone, Default)]
pub struct Test {
    /// Cargo's name for the test program.
    pub target: String,
    /// Path of the function within the program.
    pub function: String,
    pub program: PathBuf,
    pub package_dir: PathBuf,
}

/// Builds the whole workspace, because a single package would rebuild dependencies with other
/// features.
pub fn tests(root: &Path, profile: Option<&str>) -> Result<Vec<Test>, Box<dyn Error>> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    cargo.args(["test", "--workspace", "--tests", "--no-run", "--message-format=json-render-diagnostics"]);
    cargo.args(profile.map(|name| format!("--profile={name}")));
    // Build scripts watch these variables; the values that `cargo run` set would rerun them.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    let mut tests = Vec::new();
    for line in stdout_of(cargo.current_dir(root))?.lines() {
        let artifact: Value = serde_json::from_str(line)?;
        let Some(program) = artifact["executable"].as_str() else { continue };
        if artifact["profile"]["test"] != true {
            continue;
        }
        let target = artifact["target"]["name"].as_str().ok_or("a test program has no name")?;
        let manifest = artifact["manifest_path"].as_str().ok_or("a test program has no package")?;
        let list = stdout_of(Command::new(program).arg("--list"))?;
        tests.extend(list.lines().filter_map(|line| line.strip_suffix(": test")).map(|function| Test {
            target: target.into(),
            function: function.into(),
            program: program.into(),
            package_dir: Path::new(manifest).with_file_name(""),
        }));
    }
    tests.sort_by(|a, b| (&a.target, &a.function).cmp(&(&b.target, &b.function)));
    Ok(tests)
}

fn stdout_of(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("{} failed: {}", command.get_program().display(), output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

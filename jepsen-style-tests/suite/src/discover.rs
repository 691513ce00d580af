//! Builds the test programs and lists their tests.

use std::error::Error;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::test::{SLOW_TARGETS, Set, Test};

/// Returns the tests of `set` and of the sets before it.
///
/// Builds the whole workspace, because a single package would rebuild dependencies with other
/// features.
pub fn tests(root: &Path, set: Set, profile: Option<&str>) -> Result<Vec<Test>, Box<dyn Error>> {
    let slow = SLOW_TARGETS.iter().filter(|(_, own)| *own <= set);
    let slow = Vec::from_iter(slow.map(|(name, _)| format!("--test={name}")));
    let mut tests = build(root, &["--tests".into()], profile)?;
    // Beside `--tests`, cargo ignores the names of targets.
    if !slow.is_empty() {
        tests.extend(build(root, &slow, profile)?);
    }
    tests.sort_by_cached_key(Test::name);
    Ok(tests)
}

/// True unless `profile` is one of those that build quickly.
pub fn is_optimized(profile: Option<&str>) -> bool {
    profile.is_some_and(|name| !["dev", "test"].contains(&name))
}

fn build(root: &Path, targets: &[String], profile: Option<&str>) -> Result<Vec<Test>, Box<dyn Error>> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    cargo.args(["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]);
    cargo.args(targets);
    cargo.args(profile.map(|name| format!("--profile={name}")));
    if is_optimized(profile) {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", Path::new(env!("CARGO_MANIFEST_DIR")).join("rustc-wrapper"));
    }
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
        let package_dir = Path::new(manifest).with_file_name("");
        let package = package_name(&artifact).ok_or("a package has no name")?;
        let is_unit_test = artifact["target"]["kind"][0] != "test";
        let list = stdout_of(Command::new(program).arg("--list"))?;
        tests.extend(list.lines().filter_map(|line| line.strip_suffix(": test")).map(|function| Test {
            package: package.into(),
            target: if is_unit_test { String::new() } else { target.into() },
            function: function.into(),
            program: program.into(),
            package_dir: package_dir.clone(),
        }));
    }
    Ok(tests)
}

/// Returns a short name of the package, whose id is `URL#NAME@VERSION`, or `URL/NAME#VERSION`.
fn package_name(artifact: &Value) -> Option<&str> {
    let (url, fragment) = artifact["package_id"].as_str()?.rsplit_once('#')?;
    let name = fragment.split_once('@').map_or(url.rsplit('/').next()?, |(name, _)| name);
    Some(name.trim_start_matches("holdfast-").trim_end_matches("-style-tests"))
}

fn stdout_of(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("{} failed: {}", command.get_program().display(), output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

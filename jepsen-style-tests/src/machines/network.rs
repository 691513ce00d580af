//! A network of a test's own: a namespace with nothing but loopback, in which all ports are free. Takes root.

use std::process::{Command, Stdio};

use crate::tools::{programs, skip, test_name};

/// Set in the process that runs inside.
const INSIDE: &str = "HOLDFAST_OWN_NETWORK";

/// Reruns the calling test in a network namespace. Returns true inside it, and false outside once
/// the test has passed there.
///
/// # Panics
/// If the test fails inside, or there is no network to be had and `HOLDFAST_REQUIRE_PEERS` is set.
pub fn is_own() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    if programs(&["unshare", "ip"]).is_none() {
        return false;
    }
    let up = "ip link set lo up";
    let possible = Command::new("unshare").args(["--net", "sh", "-c", up]).stderr(Stdio::null()).status();
    if !possible.is_ok_and(|status| status.success()) {
        skip("root and network namespaces");
        return false;
    }
    let test = test_name();
    let own = std::env::current_exe().expect("a test knows where it stands");
    let status = Command::new("unshare")
        .args([
            "--net",
            "sh",
            "-c",
            &format!("{up} && exec \"$0\" --exact {test} --include-ignored --nocapture"),
        ])
        .arg(own)
        .env(INSIDE, "1")
        .status();
    assert!(status.is_ok_and(|status| status.success()), "{test} failed in its own network");
    false
}

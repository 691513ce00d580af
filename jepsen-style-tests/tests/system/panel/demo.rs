//! `holdfast demo --keep-running`, as a visitor uses it.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::scanners::program_folder;
use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::tools::{PATIENCE, program, programs, signal, wait_for, wait_within};
use serde_json::Value;

/// The demonstration, in a process group of its own.
struct Demo(Child);

impl Demo {
    /// Signals the whole group, as a terminal does. Returns false if no process is left in it.
    fn signal(&self, name: &str) -> bool {
        signal(name, format!("-{}", self.0.id()))
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            self.signal("KILL");
            drop(self.0.wait());
        }
    }
}

#[test]
fn the_demo_leaves_a_panel_to_click_through_until_ctrl_c() {
    if let Some(scanners) = programs(&["zstd"]).and_then(|_| program_folder()) {
        visit(Some(scanners));
    }
}

#[test]
fn the_demo_names_the_scanners_that_it_lacks() {
    visit(None);
}

fn visit(scanners: Option<std::path::PathBuf>) {
    if program("curl").is_none() || !network::is_own() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("output");
    let jar = dir.path().join("cookies");
    let file = std::fs::File::create(&log).unwrap();
    let mut command = Command::new(binary());
    command.args(["demo", "--messages", "30", "--keep-running", "--json"]).env("TMPDIR", dir.path());
    if let Some(scanners) = &scanners {
        command.env("PATH", format!("{}:{}", scanners.display(), std::env::var("PATH").unwrap()));
    }
    let mut demo =
        Demo(command.stdout(file.try_clone().unwrap()).stderr(file).process_group(0).spawn().unwrap());
    let printed = || std::fs::read_to_string(&log).unwrap();
    let mut tour = Value::Null;
    wait_within("the links", 3 * PATIENCE, || {
        assert!(demo.0.try_wait().unwrap().is_none(), "{}", printed());
        tour = serde_json::from_str(printed().lines().nth(1).unwrap_or_default()).unwrap_or_default();
        tour.is_object()
    });
    let text = |pointer: &str| tour.pointer(pointer).unwrap().as_str().unwrap();
    let panel = text("/panels/1");
    let files = std::path::Path::new(text("/config")).parent().unwrap();
    // Verifies the certificates that `init` wrote.
    let curl = |arguments: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sSL", "--noproxy", "*", "-H", &format!("Origin: {panel}"), "--cacert"]);
        let output = curl
            .arg(files.join("pki/ca.crt"))
            .arg("-b")
            .arg(&jar)
            .arg("-c")
            .arg(&jar)
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let open = |path: &str| curl(&[&format!("{panel}{path}")]);
    let post = |page: &str, path: &str, fields: &str| {
        let page = open(page);
        let token = page.split("name=\"form_token\" value=\"").nth(1).unwrap().split('"').next().unwrap();
        curl(&["-d", &format!("form_token={token}{fields}"), &format!("{panel}{path}")]);
    };

    assert!(
        curl(&[&format!("{}x", text("/accounts/superuser/link"))]).contains("links that the demo printed")
    );
    for (role, sees_restricted) in [("superuser", true), ("support", false)] {
        curl(&[text(&format!("/accounts/{role}/link"))]);
        let customers = open("/customers");
        assert!(customers.contains("Example Clinic"), "{customers}");
        assert_eq!(customers.contains("Example Aerospace"), sees_restricted);
    }
    wait_for("the trickle in the plot", || open("/cluster").contains("bar series-1"));
    for _ in ["first visit", "after a logout"] {
        let start = curl(&[text("/accounts/customer/link")]);
        assert!(start.contains("4 of 5 steps done for clinic.example"), "{start}");
        post("/account", "/logout", "");
        assert!(!open("/").contains("Example Clinic"));
    }
    post("/login/link", "/login/link", "&address=office@clinic.example");
    assert_eq!(tour["quarantined"] == 6, scanners.is_some(), "{tour}");
    assert_eq!(tour["missing_scanners"][0].is_null(), scanners.is_some(), "{tour}");
    let ask = |words: &[&str]| {
        Command::new(binary()).args(words).args(["--config", text("/config")]).output().unwrap()
    };
    wait_for("the signed mail", || {
        let story = String::from_utf8(ask(&["trace", text("/signed")]).stdout).unwrap();
        story.contains("._domainkey.clinic.example") && story.contains("Handed off for 1")
    });
    assert_eq!(tour["log_store"], ask(&["logs", "status"]).status.success());
    assert!(scanners.is_none() || tour["log_store"] == true, "{tour}");
    let mailed = |part: &str| {
        let find = || {
            printed().lines().find_map(|line| {
                Some(
                    line.strip_prefix("mail to <office@clinic.example>: https://")?
                        .split_once(part)?
                        .1
                        .to_string(),
                )
            })
        };
        wait_for("a mailed link", || find().is_some());
        format!("{part}{}", find().unwrap())
    };
    mailed("/link/");
    if scanners.is_some() {
        post(&mailed("/q/"), &mailed("/q/"), "&act=deliver");
        wait_for("the recovered mail", || printed().contains("delivered from the quarantine"));
    }

    assert!(demo.signal("INT"));
    wait_for("the demo's end", || demo.0.try_wait().unwrap().is_some());
    assert!(demo.0.wait().unwrap().success(), "{}", printed());
    assert!(!demo.signal("0") && !files.exists());
}

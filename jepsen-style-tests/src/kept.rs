//! Archived data directories of three nodes, written by an earlier version with `examples/keep`.
//! Holds the settings and probes that the writer shares with the upgrade tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::machines::network;
use crate::run::nodes::Nodes;
use crate::run::sender::{Client, message};
use crate::tools::programs;

/// Members find each other at the addresses with which their cluster was formed.
const BASE_PORT: u16 = 2500;

/// Messages for two recipients each; one more is for one recipient.
pub const MESSAGES: usize = 12;

/// Records of the zone `plain.test`, in which `sts` announces an MTA-STS policy.
pub const ZONE: &str = "mx A 127.0.0.2\nsts MX 10 mx\nmta-sts.sts A 127.0.0.3\n\
                        _mta-sts.sts TXT \"v=STSv1; id=1;\"\n";

/// A client that passed greylisting, so that its network is recorded.
pub const PASSED_CLIENT: &str = "192.0.2.1";

/// A client that was greylisted once and did not retry.
pub const DEFERRED_CLIENT: &str = "198.51.100.1";

/// MAIL parameters of the waiting message that uses extensions.
pub const MAIL_OPTIONS: &str = "SMTPUTF8 RET=HDRS ENVID=kept+2B1";

/// RCPT arguments of that message.
pub const RCPT_OPTIONS: &str =
    "TO:<j\u{fc}rgen@dsn.example> NOTIFY=SUCCESS,DELAY ORCPT=rfc822;old@dsn.example";

/// The mailbox list of the customer's domain `acme.example`.
pub const CUSTOMER_MAILBOXES: [&str; 3] = ["a@acme.example", "b@acme.example", "sales@acme.example"];

/// Receipts for the first story of `stories.json`. The authority that signed them is in `pki/ca.crt`.
pub const RECEIPTS: [&str; 2] = ["receipt.json", "receipt.html"];

/// The mail in the archive of a fleet: the datacenter that took it, its name, its size.
/// The archive is of la. `bounced` and `expired` have left only their waiting DSNs.
pub const FLEET_MAIL: [(&str, &str, usize); 8] = [
    ("lv", "adopted", 1500),
    ("la", "own", 1500),
    ("la", "bounced", 1500),
    ("lv", "copy", 1500),
    ("lv", "pieces", 700_000),
    ("lv", "held", 1500),
    ("lv", "expired", 1500),
    ("lv", "logged", 1500),
];

/// The waiting messages in the archive of cells, which are more than its share of a limit.
pub const LENT_MAIL: u64 = 7;

/// Node 1's listener that accepts XCLIENT.
const PROXY_LISTENER: &str = "127.0.0.1:2600";

/// Writes the node files that the writer and the readers of an archive share.
pub fn prepare(name_server: &str) -> Nodes {
    Nodes::prepare_at(BASE_PORT, |id, text| {
        let mut text = text
            .replace("8MiB", "4MiB")
            .replace("[smtp]\n", "[smtp]\ngreylist_delay = \"1s\"\n")
            .replace("[delivery]\n", "[delivery]\nca = \"pki/ca.crt\"\n");
        text += &format!("\n[dns]\nservers = [\"{name_server}\"]\ndnssec = \"off\"\n");
        // The archived journals must outlast the default.
        text += "\n[trace]\nkeep = \"36500d\"\n";
        if id == 1 {
            text += &format!(
                "\n[[smtp.listener]]\nname = \"proxy\"\naddress = \"{PROXY_LISTENER}\"\n\
                 xclient_from = [\"127.0.0.1\"]\n"
            );
        }
        text
    })
}

/// Prepares three stopped nodes on an archive. Also returns the directory with the archive's other files.
///
/// Of an archive with several clusters, `feature` also names the folder: `feature-28/relay`.
///
/// # Panics
/// If the archive cannot be unpacked.
pub fn unpack(feature: &str, name_server: &str) -> (Nodes, tempfile::TempDir) {
    let nodes = prepare(name_server);
    let aside = tempfile::tempdir().expect("files of our own");
    match feature.split_once('/') {
        Some((name, part)) => tar("xzf", &archive(name), aside.path(), &["--strip-components=1", part]),
        None => tar("xzf", &archive(feature), aside.path(), &[]),
    }
    let cluster = |file: &str| {
        let id = file.lines().skip_while(|line| *line != "[cluster]").find(|line| line.starts_with("id ="));
        id.expect("files of our own").to_string()
    };
    let kept = cluster(&std::fs::read_to_string(aside.path().join("node-1.toml")).expect("files of our own"));
    for id in 1..=3 {
        let file = nodes.config(id);
        let text = std::fs::read_to_string(&file).expect("files of our own");
        std::fs::write(&file, text.replace(&cluster(&text), &kept)).expect("files of our own");
        std::fs::create_dir_all(nodes.data(id).parent().expect("files of our own"))
            .expect("files of our own");
        let moved =
            Command::new("mv").arg(aside.path().join(format!("data/node-{id}"))).arg(nodes.data(id)).status();
        assert!(moved.is_ok_and(|status| status.success()));
    }
    (nodes, aside)
}

/// Returns the reply code to RCPT for an untrusted client with the IP address `client`.
///
/// # Panics
/// If the session fails before RCPT.
pub fn rcpt(client: &str, recipient: &str) -> u16 {
    let mut session = Client::connect(1, PROXY_LISTENER).expect("node 1 listens");
    let mut say = |line: &str| session.insist(&format!("{line}\r\n")).expect("a reply");
    assert_eq!(say(&format!("XCLIENT ADDR={client}")), 220);
    assert_eq!(say("EHLO client.test.example"), 250);
    assert_eq!(say("MAIL FROM:<sender@client.test.example>"), 250);
    say(&format!("RCPT TO:<{recipient}>"))
}

/// Asserts that the MTA-STS policy of `sts.plain.test` excludes that domain's MX.
///
/// # Panics
/// If `route check` reports anything else.
pub fn assert_policy_applies(nodes: &Nodes) {
    let output = nodes.insist(&["route", "check", "sts.plain.test"]);
    let expected = "mx.plain.test is not among the MX hosts of its domain's MTA-STS policy";
    assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
}

/// Returns the path of the archive with this name.
pub fn archive(feature: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("kept/{feature}.tar.gz"))
}

/// Name and octets of a message. One is longer than a piece.
pub fn octets(n: usize) -> (String, Vec<u8>) {
    let name = format!("kept{n:02}");
    let octets = message(&name, if n == 5 { 700_000 } else { 1500 });
    (name, octets)
}

/// Reruns the calling test in a network of its own, in which it can open archives. Returns true there.
pub fn can_be_opened() -> bool {
    programs(&["tar", "gzip"]).is_some() && network::is_own()
}

/// Runs tar on an archive in a directory.
///
/// # Panics
/// If it fails.
pub fn tar(how: &str, archive: &Path, dir: &Path, args: &[&str]) {
    let status = Command::new("tar").arg(how).arg(archive).arg("-C").arg(dir).args(args).status();
    assert!(status.is_ok_and(|status| status.success()), "tar {how} {args:?}");
}

/// Returns what `route list` printed when the archive in `files` was written, in today's terms.
pub fn routes(files: &std::path::Path) -> String {
    let text = std::fs::read_to_string(files.join("routes.txt")).expect("the archive has it");
    text.replace("  guarded", "  customer route")
}

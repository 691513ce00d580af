//! The command line as scripts see it: exit statuses, messages, and that nothing is overwritten.
#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test may panic and read files")]

use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

fn holdfast(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_holdfast")).args(args).output().unwrap()
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn usage_errors_exit_with_2_and_help_with_0() {
    assert_eq!(holdfast(&["frobnicate"]).status.code(), Some(2));
    assert_eq!(holdfast(&["route", "set", "a.example"]).status.code(), Some(2));
    for args in [&["--help"][..], &["queue", "--help"], &["demo", "--help"], &["route", "set", "--help"]] {
        let output = holdfast(args);
        assert_eq!(output.status.code(), Some(0), "{args:?}");
    }
    assert!(said(&holdfast(&["--help"])).contains("demo"));
}

#[test]
fn init_writes_and_never_overwrites_and_check_agrees() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c").display().to_string();
    let output = holdfast(&["init", &path]);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    let key = std::fs::metadata(dir.path().join("c/pki/ca.key")).unwrap();
    assert_eq!(key.permissions().mode() & 0o777, 0o600);
    let again = holdfast(&["init", &path]);
    assert_eq!(again.status.code(), Some(1));
    assert!(said(&again).contains("refusing to overwrite"), "{}", said(&again));
    for id in 1..=3 {
        let output = holdfast(&["check", "--config", &format!("{path}/node-{id}.toml")]);
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
        assert!(said(&output).contains("lifetime = \"15d\""));
    }
}

#[test]
fn init_for_hosts_of_their_own() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c").display().to_string();
    let nodes: Vec<String> =
        (1..=3).map(|n| format!("{n}=mx{n}.example.org,power=P{n},network=N{n}")).collect();
    let mut args = vec!["init", &path, "--datacenter", "fra"];
    nodes.iter().for_each(|n| args.extend(["--node", n]));
    let output = holdfast(&args);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    let text = std::fs::read_to_string(format!("{path}/node-2.toml")).unwrap();
    assert!(text.contains("mx2.example.org:2510") && text.contains("power = \"P2\""), "{text}");
    assert_eq!(holdfast(&["init", &path, "--node", "1=x"]).status.code(), Some(1));
}

#[test]
fn init_opens_the_panel_on_loopback_or_on_request() {
    let hosts = "--node 1=mx1.example.org,power=A,network=1 --node 2=mx2.example.org,power=B,network=2";
    let public = format!("{hosts} --panel https://Panel.example.org/");
    for (options, expected) in [
        ("", Ok(Some(("127.0.0.1:8442", "https://127.0.0.1:8441")))),
        ("--base-port 2530", Ok(Some(("127.0.0.1:8472", "https://127.0.0.1:8471")))),
        ("--base-port 65000 --host ::1", Ok(Some(("[::1]:59060", "https://[::1]:59059")))),
        (&public, Ok(Some(("0.0.0.0:443", "https://panel.example.org")))),
        ("--no-panel", Ok(None)),
        ("--host 192.0.2.1", Ok(None)),
        (hosts, Ok(None)),
        ("--panel http://example.org", Err("write https://HOST")),
        ("--panel https://example.org/panel", Err("without a path")),
        ("--panel example.org:70000", Err("write https://HOST")),
        ("--panel operator.holdfast.internal", Err("reserved")),
        ("--panel localhost:2510", Err("use port 2511 already")),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display().to_string();
        let output = holdfast(&Vec::from_iter(["init", &path].into_iter().chain(options.split_whitespace())));
        let printed = said(&output);
        let file = format!("{path}/node-2.toml");
        assert_eq!(output.status.success(), expected.is_ok(), "{options}: {printed}");
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        match expected {
            Ok(Some((listen, url))) => {
                assert!(
                    text.contains(&format!("[panel]\nlisten = \"{listen}\"\nurl = \"{url}\"\n")),
                    "{text}"
                );
                assert!(printed.contains(url) && printed.contains("holdfast panel invite"), "{printed}");
                assert!(holdfast(&["check", "--config", &file]).status.success(), "{text}");
            }
            Ok(None) => assert!(!text.contains("[panel]"), "{text}"),
            Err(why) => assert!(printed.contains(why) && text.is_empty(), "{options}: {printed}"),
        }
    }
}

#[test]
fn a_bad_node_file_is_named_with_its_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c").display().to_string();
    holdfast(&["init", &path]);
    let file = format!("{path}/node-1.toml");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("{text}\n[queue]\nlifetme = \"1d\"\n")).unwrap();
    let output = holdfast(&["run", "--config", &file]);
    assert_eq!(output.status.code(), Some(1));
    let line = text.lines().count() + 3;
    assert!(said(&output).contains(&format!("node-1.toml:{line}: ")), "{}", said(&output));
    assert!(said(&output).contains("lifetme"), "{}", said(&output));
}

#[test]
fn without_a_cluster_commands_fail_with_1() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c").display().to_string();
    holdfast(&["init", &path, "--base-port", "20000"]);
    let output = holdfast(&["status", "--config", &format!("{path}/node-1.toml")]);
    assert_eq!(output.status.code(), Some(1), "{}", said(&output));
    assert_eq!(holdfast(&["store", "check", "/nonexistent"]).status.code(), Some(1));
}

/// A node's process, which ends with the test.
struct RunningNode(Child);

impl Drop for RunningNode {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn run_sets_its_umask_and_names_tls_keys_that_everybody_may_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c").display().to_string();
    // A loopback address of its own keeps this test away from the ports of others.
    let [.., high, low] = std::process::id().to_be_bytes();
    let host = format!("127.77.{high}.{low}");
    assert!(holdfast(&["init", &path, "--host", &host]).status.success());
    let file = |id: u64| format!("{path}/node-{id}.toml");
    let more = format!(
        "[[smtp.certificate]]\ncert = 'pki/node-1.crt'\nkey = 'pki/node-1.key'\n\
         [[smtp.listener]]\nname = 'own'\naddress = '{host}:2587'\n\
         tls_cert = 'pki/node-1.crt'\ntls_key = 'pki/node-1.key'\n"
    );
    std::fs::write(file(1), std::fs::read_to_string(file(1)).unwrap() + &more).unwrap();
    let nodes = [(1, 0o644), (2, 0o640), (3, 0o600)].map(|(id, mode)| {
        let key = format!("{path}/pki/node-{id}.key");
        std::fs::set_permissions(key, PermissionsExt::from_mode(mode)).unwrap();
        let stderr = std::fs::File::create(format!("{path}/{id}.stderr")).unwrap();
        let mut run = Command::new(env!("CARGO_BIN_EXE_holdfast"));
        run.args(["run", "--config", &file(id)]).env_remove("HOLDFAST_LOG");
        RunningNode(run.stdout(Stdio::null()).stderr(stderr).spawn().unwrap())
    });
    let stderr = |id: u64| std::fs::read_to_string(format!("{path}/{id}.stderr")).unwrap();
    let all_serve = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        (1..=3).all(|id| stderr(id).contains("serving node="))
    });
    assert!(all_serve, "{:?}", [1, 2, 3].map(stderr));
    for setting in [
        "[cluster] key",
        "[admin] key",
        "[smtp] tls_key",
        "[[smtp.certificate]] key",
        "[[smtp.listener]] own tls_key",
    ] {
        let warning = format!("{setting} = {path}/pki/node-1.key: everybody may read it (mode 644)");
        assert!(stderr(1).contains(&warning), "{warning}\n{}", stderr(1));
    }
    assert!((2..=3).all(|id| !stderr(id).contains("may read it")));
    let status = std::fs::read_to_string(format!("/proc/{}/status", nodes[0].0.id())).unwrap();
    assert!(status.contains("Umask:\t0077"), "{status}");
}

/// Wraps a line of help at 100 columns, continuing below the start of its description.
fn wrapped(line: &str) -> String {
    let indent = line.rfind("  ").map_or(0, |gap| gap + 2);
    let mut text = line[..indent].to_string();
    let mut column = indent;
    for word in line[indent..].split(' ') {
        if column > indent && column + 1 + word.len() > 100 {
            text += &format!("\n{:indent$}", "");
            column = indent;
        } else if column > indent {
            text.push(' ');
            column += 1;
        }
        text += word;
        column += word.len();
    }
    text + "\n"
}

fn help_of(words: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    // The help shows the values of environment variables.
    let variables = std::env::vars().map(|(name, _)| name).filter(|name| name.starts_with("HOLDFAST_"));
    let output = variables.fold(command.args(words), Command::env_remove).output().unwrap();
    assert!(output.status.success(), "{}", said(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Splits `help` into its lines, but keeps each option together with its description.
fn entries(help: &str) -> Vec<String> {
    let mut all = Vec::<String>::new();
    let mut lines = help.lines().map(str::trim_end).peekable();
    while let Some(line) = lines.next() {
        let is_within_list = |next: &&str| next.starts_with(' ');
        match all.last_mut() {
            Some(last) if line.starts_with("          ") && last.starts_with("  ") => {
                *last += &format!("\n{line}");
            }
            Some(last)
                if line.is_empty() && last.starts_with("  ") && lines.peek().is_some_and(is_within_list) => {}
            _ => all.push(line.into()),
        }
    }
    all
}

/// True for an entry of `--config`, `--identity` or `--help` as most commands have it.
fn is_shared(entry: &str) -> bool {
    let is_access = entry.contains("--config <CONFIG>") && entry.contains("of any member");
    entry.starts_with("  ")
        && (is_access || entry.contains("--identity <IDENTITY>") || entry.contains("-h, --help"))
}

/// Appends the help of the command `words`, then that of each of its subcommands.
fn append_help(page: &mut String, words: &[&str]) {
    let help = help_of(&[&words[1..], &["--help"]].concat());
    let text: String = entries(&help)
        .iter()
        .filter(|it| !is_shared(it))
        .flat_map(|it| it.split('\n'))
        .map(wrapped)
        .collect();
    let text = text.trim_end().trim_end_matches("Options:").trim_end();
    *page += &format!("\n{} {}\n\n```text\n{text}\n```\n", "#".repeat(words.len().max(2)), words.join(" "));
    let lists = help.split("\n\n").filter(|list| words.len() == 1 || list.starts_with("Commands:"));
    let listed = lists.flat_map(str::lines).filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for name in listed.filter(|name| *name != "help") {
        append_help(page, &[words, &[name]].concat());
    }
}

#[test]
fn short_help_leads_to_the_relay_and_the_common_options() {
    let short = help_of(&["-h"]);
    assert!(short.contains("  route ") && !short.contains("customer"), "{short}");
    let long = help_of(&["--help"]);
    assert!(long.find("  route ").unwrap() < long.find("  customer ").unwrap(), "{long}");
    let options = |flag| {
        entries(&help_of(&["route", "set", flag])).iter().filter(|it| it.starts_with("      --")).count()
    };
    assert!(options("-h") <= 10 && options("--help") > 30);
}

#[test]
fn habits_of_postfix_are_answered() {
    assert_eq!(help_of(&["version"]), help_of(&["--version"]));
    for words in [["queue", "flush"], ["queue", "delete"], ["route", "add"]] {
        help_of(&[words[0], words[1], "-h"]);
    }
    let dir = tempfile::tempdir().unwrap();
    assert!(
        said(&holdfast(&["init", &format!("{}/one", dir.path().display()), "--nodes", "1"]))
            .contains("accepts no mail")
    );
    for (line, remedy) in [
        ("mailq", "holdfast queue list"),
        ("postsuper -d ALL", "holdfast queue delete"),
        ("reload", "systemctl reload holdfast"),
        ("queue delete ALL", "use --all"),
        ("route set a.example --mx --tls encrypt", "verify or dane; Postfix's encrypt is require"),
        ("route set * --to a.example", "'*' in quotes"),
        ("doctor", "one node accepts no mail"),
    ] {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("\"$0\" {line}"), env!("CARGO_BIN_EXE_holdfast")]);
        let output = shell.current_dir(&dir).env("HOLDFAST_CONFIG", "one/node-1.toml").output().unwrap();
        assert!(!output.status.success() && said(&output).contains(remedy), "{line}: {}", said(&output));
    }
}

#[test]
fn the_page_of_commands_is_the_programs_help() {
    let mut page = String::from(
        "# Commands\n\n\
         This page is the output of `--help` for every command. A test compares the two. To rewrite the page,\n\
         run `HOLDFAST_BLESS=1 cargo suite the_page_of_commands`.\n\n\
         [Exit statuses](exit-statuses.md) has what scripts can test.\n",
    );
    let shared = entries(&help_of(&["status", "--help"])).into_iter().filter(|it| is_shared(it));
    let shared: String = Vec::from_iter(shared).join("\n").lines().map(wrapped).collect();
    page += &format!("\nThe commands that ask a cluster share these options:\n\n```text\n{shared}```\n");
    append_help(&mut page, &["holdfast"]);
    assert!(page.contains("\n### holdfast route set\n"), "{page}");
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md");
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(file, &page).unwrap();
    }
    let kept = std::fs::read_to_string(file).unwrap_or_default();
    let difference = kept.lines().zip(page.lines()).find(|(kept, help)| kept != help);
    assert!(kept == page, "{file} is out of date; run this test with HOLDFAST_BLESS=1: {difference:?}");
}

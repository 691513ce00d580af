//! Answers what a Postfix administrator types from habit, before the arguments are parsed.

use std::collections::BTreeSet;

/// Commands that Holdfast lacks, each with the way to do the same.
const COUNTERPARTS: &[(&[&str], &str)] = &[
    (&["mailq"], "list the queue with `holdfast queue list`"),
    (
        &["postqueue", "flush"],
        "list the queue with `holdfast queue list`, and retry all of it with `holdfast queue flush`",
    ),
    (&["qshape"], "see what waits for which domain with `holdfast queue shape`"),
    (
        &["postsuper"],
        "use these commands, with --all in place of ALL:\n  \
         postsuper -d ID    holdfast queue delete ID\n  \
         postsuper -h ID    holdfast queue hold ID\n  \
         postsuper -H ID    holdfast queue release ID\n  \
         postsuper -r ID    holdfast queue retry ID\n  \
         postsuper -e ID    holdfast queue expire ID",
    ),
    (
        &["reload"],
        "on each node, run `holdfast check` and then `systemctl reload holdfast`, or send the process SIGHUP. \
         Routes and recipient lists need no reload",
    ),
    (
        &["start", "stop", "restart"],
        "use systemctl on one node at a time, as in `systemctl restart holdfast`",
    ),
    (
        &["postconf"],
        "`holdfast check` prints the settings in effect. To change one, edit the configuration file",
    ),
    (
        &["postmap", "transport"],
        "there are no maps to compile; use `holdfast route set` and `holdfast mailbox load`",
    ),
    (&["postcat"], "no command shows a queued message's text; `holdfast queue show ID` shows its envelope"),
    (
        &["sendmail"],
        "Holdfast takes mail only by SMTP; for local programs, install msmtp-mta and point it here",
    ),
    (&["newaliases", "postalias"], "Holdfast has no aliases; keep them on the server that has the mailboxes"),
];

/// Returns the answer to `arguments`, which follow the program's name, if they are such a mistake.
pub(super) fn answer(arguments: &[String]) -> Option<String> {
    let (command, rest) = arguments.split_first()?;
    if command == "route" && has_expanded_star(rest, &visible_files()) {
        return Some(
            "the shell has replaced * by the names of the files here; write '*' in quotes. \
             For a domain that has such a name, add a final dot"
                .into(),
        );
    }
    let words = Vec::from_iter(arguments.iter().map(String::as_str));
    if let Some(answer) = answer_to_misplaced_word(&words) {
        return Some(answer);
    }
    let (_, ours) = COUNTERPARTS.iter().find(|(names, _)| names.contains(&command.as_str()))?;
    Some(format!("there is no command `{command}`; {ours}"))
}

/// Answers a value without its option, or a subcommand for which the parser would suggest a wrong one.
fn answer_to_misplaced_word(words: &[&str]) -> Option<String> {
    let is_value = |word: &str| !word.starts_with('-');
    match *words {
        ["queue", "requeue", ..] => {
            Some("there is no command `queue requeue`; use `holdfast queue retry`".into())
        }
        ["queue", "cat", ..] => {
            Some("no command shows a message's text; use `holdfast queue show ID`".into())
        }
        ["queue", "-p", ..] => Some("list the queue with `holdfast queue list`".into()),
        ["queue", "-f", ..] => Some("retry the queue with `holdfast queue flush`".into()),
        ["route", "show", ..] => Some("there is no command `route show`; use `holdfast route list`".into()),
        ["route", ..] if words.iter().any(|it| it.starts_with("--relayhost")) => {
            Some("name a relay host like this: `holdfast route set '*' --to HOST:PORT`".into())
        }
        ["route", "set" | "add", domain, host, ..] if is_value(domain) && is_value(host) => {
            Some(format!("name the host by an option: `holdfast route set {domain} --to HOST:PORT`"))
        }
        ["dkim", command @ ("new" | "show" | "import"), domain, ..] if is_value(domain) => {
            Some(format!("name the domain by an option: `holdfast dkim {command} --domain {domain}`"))
        }
        _ => None,
    }
}

fn visible_files() -> BTreeSet<String> {
    let entries = std::fs::read_dir(".").into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| !name.starts_with('.')).collect()
}

/// True if all `files` stand in a row where a domain belongs.
fn has_expanded_star(arguments: &[String], files: &BTreeSet<String>) -> bool {
    let is_all_files = |run: &[String]| run.iter().collect::<BTreeSet<_>>() == files.iter().collect();
    // The word before the run is the subcommand or a value. After an option, the run is that option's value.
    let mut runs = arguments.windows(files.len() + 1);
    !files.is_empty() && runs.any(|run| !run[0].starts_with('-') && is_all_files(&run[1..]))
}

#[test]
fn a_star_is_known_by_all_the_files_that_it_became() {
    let is_star = |line: &str, files: &str| {
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(String::from));
        has_expanded_star(&words(line), &words(files).into_iter().collect())
    };
    assert!(is_star("set cluster --to a.example", "cluster"));
    assert!(is_star("set --to a.example cluster Notes", "Notes cluster"));
    assert!(!is_star("set a.example --to b.example", "a.example cluster"));
    assert!(!is_star("list --config node.toml", "node.toml"));
    assert!(!is_star("set * --mx", ""));
}

#[test]
fn a_value_without_its_option_is_answered_with_the_option() {
    let answer = |line: &str| answer_to_misplaced_word(&Vec::from_iter(line.split_whitespace()));
    assert!(answer("route add a.example smtp:[192.0.2.1]:25").unwrap().contains("set a.example --to"));
    assert!(answer("dkim new a.example").unwrap().contains("new --domain a.example"));
    assert!(answer("queue requeue ALL").unwrap().contains("queue retry"));
    assert!(answer("route set a.example --relayhost=b.example").unwrap().contains("--to"));
    for valid in ["route set a.example --mx", "route set --to b.example a.example", "dkim revoke mail"] {
        assert_eq!(answer(valid), None);
    }
}

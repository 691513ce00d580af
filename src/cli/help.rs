//! Arranges the help: commands in groups with the relay first, and the common options under `-h`.

use std::fmt::Write;

use clap::Command;

/// The groups of commands, in the manual's order. `-h` shows the first [`COMMON_GROUPS`].
const GROUPS: [(&str, &[&str]); 6] = [
    ("Set up", &["init", "inventory", "install", "check", "doctor", "run", "demo"]),
    ("Relay mail", &["route", "mailbox", "dkim", "password", "tls", "export", "diff", "apply"]),
    ("Watch", &["status", "top", "queue", "trace", "receipt"]),
    (
        "Operate",
        &[
            "node",
            "cluster",
            "upgrade",
            "backup",
            "restore",
            "store",
            "drill",
            "pki",
            "audit",
            "bench",
            "filter",
            "quarantine",
        ],
    ),
    ("Several datacenters", &["fleet"]),
    ("Hosted service", &["panel", "customer", "reseller", "directory", "sending", "logs", "evidence"]),
];
const COMMON_GROUPS: usize = 3;
/// The heading of the commands that no group names.
const OTHERS: &str = "Other";

/// The commands with many options, each with those that `-h` shows.
const COMMON_OPTIONS: [(&[&str], &[&str]); 2] = [
    (
        &["route", "set"],
        &["to", "mx", "tls", "lifetime", "max-connections", "max-rate", "greylist", "config"],
    ),
    (&["init"], &["node", "postmaster", "bundle", "base-port"]),
];

/// Returns `command` with its help arranged.
pub(super) fn arrange(mut command: Command) -> Command {
    for (path, common) in COMMON_OPTIONS {
        command = hide_rare_options(command, path, common);
    }
    let named = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
    let visible = command.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name);
    let others = Vec::from_iter(visible.filter(|name| !named.contains(name)));
    let groups = GROUPS.iter().map(|(heading, names)| list(&command, heading, names));
    let groups = Vec::from_iter(groups.chain([list(&command, OTHERS, &others)]));
    let short = groups[..COMMON_GROUPS].concat() + "`holdfast --help` lists all commands.";
    let long = groups.concat() + "`holdfast COMMAND -h` shows a command's common options, and --help all.";
    command
        .help_template("{about}\n\n{usage-heading} {usage}{after-help}")
        .after_help(short)
        .after_long_help(long)
}

/// Lists the commands `names` under `heading`.
fn list(command: &Command, heading: &str, names: &[&str]) -> String {
    let mut text = format!("{heading}:\n");
    for name in names {
        let about =
            command.find_subcommand(name).and_then(Command::get_about).expect("a group names only commands");
        writeln!(text, "  {name:<12} {about}").expect("a string takes any text");
    }
    text + "\n"
}

fn hide_rare_options(command: Command, path: &[&str], common: &[&str]) -> Command {
    match path.split_first() {
        Some((name, rest)) => command.mut_subcommand(name, |inner| hide_rare_options(inner, rest, common)),
        None => command
            .mut_args(|option| {
                let is_rare = option.get_long().is_some_and(|long| !common.contains(&long));
                option.hide_short_help(is_rare)
            })
            .after_help("--help lists all options.")
            .after_long_help(""),
    }
}

//! The page of settings, made from `config/reference.toml` and the lists that decide a reload.

use std::path::Path;

use super::markdown::{head, prose};
use super::source::{code, constant, read, strings};

const INTRODUCTION: &str = "\
These are the settings of a node's configuration file. `holdfast check` tests a file and prints the values in
effect. Relative paths start at the file's directory. Write durations as `\"250ms\"`, `\"10s\"`, `\"5m\"`, `\"12h\"` or
`\"15d\"`, and sizes as `\"100B\"`, `\"64KiB\"`, `\"50MiB\"` or `\"1GiB\"`.

Each setting says whether a change needs a [reload or a restart](../operating.md). A domain's own settings are
[route options](route-options.md).";

/// Settings that follow one comment.
struct Group<'a> {
    comment: String,
    /// Each key with its value.
    settings: Vec<(&'a str, &'a str)>,
}

/// Returns the text of `docs/reference/settings.md`.
pub(super) fn page(root: &Path) -> String {
    let reference = read(root, "config/reference.toml");
    let reload = code(root, "src/node/reload.rs");
    let mut page = head("Settings", "config/reference.toml and src/node/reload.rs", INTRODUCTION);
    let mut section = "";
    let mut group = Group { comment: String::new(), settings: Vec::new() };
    for line in reference.lines().chain([""]) {
        let is_break = line.is_empty() || line.starts_with(['#', '[']);
        if is_break && !group.settings.is_empty() {
            page += &entry(root, &reload, section, &group);
            group = Group { comment: String::new(), settings: Vec::new() };
        }
        if line.is_empty() {
            group.comment.clear();
        } else if let Some(text) = line.strip_prefix('#') {
            group.comment += text;
        } else if line.starts_with('[') {
            section = line.trim_matches(['[', ']']);
            page += &format!("\n## `{line}`\n{}", paragraph(root, &std::mem::take(&mut group.comment)));
        } else if !line.starts_with([' ', ']']) {
            group.settings.push(line.split_once(" = ").expect(line));
        } else if let Some((_, value @ "[")) = group.settings.last_mut() {
            // The first row stands for a list of several lines.
            *value = line;
        }
    }
    page
}

fn paragraph(root: &Path, comment: &str) -> String {
    if comment.is_empty() { String::new() } else { format!("\n{}\n", prose(root, comment.trim())) }
}

fn entry(root: &Path, reload: &str, section: &str, group: &Group<'_>) -> String {
    let keys = Vec::from_iter(group.settings.iter().map(|(key, _)| format!("`{key}`")));
    let mut text = format!("\n### {}\n{}\n", keys.join(", "), paragraph(root, &group.comment));
    for (key, value) in &group.settings {
        let name = format!("{section}.{key}");
        let value =
            if value.starts_with(' ') { format!("[{} ...]", value.trim()) } else { value.to_string() };
        let kind = if is_example(&name, &value, &group.comment) { "for example" } else { "by default" };
        let subject = if group.settings.len() > 1 { format!("- `{key}`") } else { "It".into() };
        text += &format!("{subject} is {}, {kind} `{value}`. {}.\n", unit(&value), change(reload, &name));
    }
    text
}

fn unit(value: &str) -> &'static str {
    let suffix = value.trim_start_matches(|c: char| c == '"' || c.is_ascii_digit());
    match (value.chars().next(), suffix) {
        (_, "ms\"" | "s\"" | "m\"" | "h\"" | "d\"") => "a duration",
        (_, "B\"" | "KiB\"" | "MiB\"" | "GiB\"") => "a size",
        (Some('"'), _) => "text",
        (Some('['), _) => "a list",
        (Some('{'), _) => "a table",
        (_, "true" | "false") => "true or false",
        _ => "a number",
    }
}

/// True for ids, names, addresses and files, and if the comment names another default.
fn is_example(name: &str, value: &str, comment: &str) -> bool {
    let is_free = ["text", "a list"].contains(&unit(value)) && !["\"\"", "[]"].contains(&value);
    name.starts_with("node.")
        || is_free && ["(default)", "Omitted:"].iter().any(|it| comment.contains(it))
        || is_free && !comment.contains(value) && name != "log.name"
}

/// Says how a change takes effect.
fn change(reload: &str, name: &str) -> &'static str {
    let is_in = |list| strings(constant(reload, list)).any(|prefix| name.starts_with(prefix));
    if is_in("MEMBERSHIP") {
        "Change it with `holdfast cluster`"
    } else if is_in("RELOADABLE") && name != "smtp.listener.address" {
        // A reload opens and closes no socket of a listener.
        "A reload applies it"
    } else {
        "It needs a restart"
    }
}

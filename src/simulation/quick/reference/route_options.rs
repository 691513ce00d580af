//! The page of route options, made from the help of `route set`.

use std::path::Path;

use super::markdown::{code_span, head, prose, section};
use super::source::{helps, options, read};

const INTRODUCTION: &str = "\
`holdfast route set DOMAIN` creates a route, or changes the options that you name and keeps the others. A new
route needs `--to` or `--mx`. [Routes](../routing.md) shows how to use them.

`--lifetime` takes up to `3650d`. In JSON, the three `--max-` options are `connections`, `messages_per_connection` and
`messages_per_hour` in `limits`. `--max-rate` spaces transactions evenly, and counts refused ones too.";
/// Options of every command that calls a cluster.
const SHARED: [&str; 4] = ["--config", "--identity", "--json", "-h"];
/// Each section after the first, with the beginnings of its options. The first has the rest.
const SECTIONS: [(&str, &str); 4] = [
    ("TLS", "--tls --pin --no-pin --client-certificate --require-sender-tls"),
    ("Limits", "--lifetime --max-"),
    (
        "Senders and recipients",
        "--greylist --no-greylist --subaddress --dmarc --recipient-check --control-address --alias-of",
    ),
    (
        "Filter",
        "--filter --quarantine --refuse-at --viruses --if-away --unchecked --learned --impersonation \
         --banned --bulk --protect",
    ),
];

/// Returns the text of `docs/reference/route-options.md`.
pub(super) fn page(root: &Path) -> String {
    let commands = read(root, "docs/reference/commands.md");
    let (_, help) = helps(&commands).find(|(name, _)| *name == "route set").expect("route set");
    let mut options = options(help);
    options.retain(|(usage, _)| !SHARED.iter().any(|it| usage.starts_with(it)));
    let mut page = head("Route options", "the help of route set", INTRODUCTION);
    for heading in ["Destination"].into_iter().chain(SECTIONS.map(|(heading, _)| heading)) {
        let own = options.iter().filter(|(usage, _)| heading_of(usage) == heading);
        let rows = Vec::from_iter(own.map(|(usage, description)| row(root, usage, description)));
        page += &section(heading, "", &["Option", "Meaning"], &rows);
    }
    page
}

fn heading_of(usage: &str) -> &'static str {
    let found = SECTIONS.iter().find(|(_, names)| names.split(' ').any(|it| usage.starts_with(it)));
    found.map_or("Destination", |(heading, _)| heading)
}

fn row(root: &Path, usage: &str, description: &str) -> Vec<String> {
    let (text, values) = description.split_once(" [possible values: ").unwrap_or((description, ""));
    let (text, default) = text.split_once(" A new route has ").unwrap_or((text, ""));
    let words = text.trim_end_matches('.').split(' ').map(|word| {
        let option = word.trim_end_matches([',', ';', '.']);
        if word.starts_with("--") { word.replace(option, &code_span(option)) } else { word.into() }
    });
    let mut meaning = prose(root, &Vec::from_iter(words).join(" ")) + ".";
    if !values.is_empty() {
        meaning += &format!(" Values: `{}`.", values.trim_end_matches(']').replace(", ", "`, `"));
    }
    match default {
        "" => {}
        "none" => meaning += " Not set by default.",
        _ => meaning += &format!(" Default: `{default}`."),
    }
    vec![code_span(usage), meaning]
}

//! Reader of `permissions.txt`, which explains its own format.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::Value;

/// The letters of the callers, in the order of the table's columns.
const COLUMNS: &str = "VMQDAsSrRTE";

/// Values for the placeholders in paths and bodies.
pub type Values = BTreeMap<&'static str, String>;

/// One line of the table.
pub struct Row {
    pub method: String,
    /// The route's path, with its placeholders.
    pub pattern: String,
    pub callers: String,
    /// The permission that a key needs; empty for pages.
    pub key: String,
    /// The kind of object that a success uses up, or nothing.
    pub uses_up: String,
    body: String,
}

/// A request without credentials. The body of a form is an object of strings.
#[derive(Clone)]
pub struct Call {
    pub method: String,
    pub path: String,
    pub body: Value,
}

pub fn rows() -> Vec<Row> {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/panel/every_route/permissions.txt");
    let text = std::fs::read_to_string(file).unwrap();
    let mut prefix = "";
    let mut rows = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix('[') {
            Some(section) => prefix = section.trim_end_matches(']'),
            None => rows.push(Row::parse(prefix, line).unwrap_or_else(|| panic!("malformed row: {line}"))),
        }
    }
    rows
}

/// A number that this process has not used yet.
pub fn unique() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

pub fn is_api(path: &str) -> bool {
    path.starts_with("/api/")
}

impl Row {
    fn parse(prefix: &str, line: &str) -> Option<Row> {
        let mut words = line.split_whitespace().peekable();
        let row = Row {
            method: words.next()?.into(),
            pattern: format!("{prefix}{}", words.next()?.trim_start_matches('.')),
            callers: words.next()?.into(),
            key: if is_api(prefix) { words.next()?.into() } else { String::new() },
            uses_up: words.next_if(|word| word.starts_with("new:")).map_or("", |word| &word[4..]).into(),
            body: words.collect(),
        };
        let aligned: String = COLUMNS.chars().map(|it| if row.allows(it) { it } else { '.' }).collect();
        (aligned == row.callers).then_some(row)
    }

    /// The route as `/routes.txt` lists it.
    pub fn route(&self) -> String {
        format!("{} {}", self.method, self.pattern)
    }

    pub fn is_api(&self) -> bool {
        is_api(&self.pattern)
    }

    pub fn allows(&self, column: char) -> bool {
        self.callers.contains(column)
    }

    /// True if the path has this placeholder.
    pub fn takes(&self, name: &str) -> bool {
        self.pattern.contains(&format!("{{{name}}}"))
    }

    pub fn call(&self, values: &Values) -> Call {
        let fill = |text: &str| {
            let text = text.replace("{n}", &(unique() % 10_000).to_string());
            values.iter().fold(text, |text, (name, value)| text.replace(&format!("{{{name}}}"), value))
        };
        let body = match (self.is_api(), fill(&self.body)) {
            (true, json) if json.is_empty() => Value::Null,
            (true, json) => serde_json::from_str(&json).unwrap(),
            (false, form) => form.split('&').filter_map(|pair| pair.split_once('=')).collect(),
        };
        // The settings of a mailbox are those of the caller M.
        let pattern = if self.uses_up == "holder" {
            self.pattern.clone()
        } else {
            self.pattern.replace("{mailbox}/", "info/")
        };
        let path = fill(&pattern) + values.get("query").map_or("", |it| it);
        Call { method: self.method.clone(), path, body }
    }
}

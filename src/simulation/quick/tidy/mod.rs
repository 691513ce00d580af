//! Tests of the source tree itself. Each check lists all offenders at once.
//!
//! | file | content |
//! | --- | --- |
//! | this one | pure files, crate boundaries, leftovers, and the code that documents cite |
//! | `imports` | the order of modules, and import circles |
//! | `manual` | links, commands, settings and terms in documents |
//! | `panel` | the panel's lack of rights of its own |
//! | `programs` | the one way to run a foreign program |
//! | `style` | function length and module heads |
//! | `tasks` | the one way to start a lasting loop |
//! | `tree`, `tokens`, `modules` | reading the files, their tokens, and a crate's paths |
#![expect(clippy::disallowed_methods, reason = "it reads the source tree")]

mod imports;
mod manual;
mod modules;
mod panel;
mod programs;
mod style;
mod tasks;
mod tokens;
mod tree;

use tree::{Sources, assert_none, forged, read_all, root};

/// The opening of a file that does no I/O, reads no clock and takes no lock.
const PURE: &str = "//! Pure.";
const FILE_LINES_MAX: usize = 760;

/// Reads every Rust file except this one, which has to spell the forbidden words.
fn other_sources() -> Sources {
    let mut sources = read_all("rs");
    sources.remove("src/simulation/quick/tidy/mod.rs");
    sources
}

fn forbidden(file: &str, text: &str, words: &[&str]) -> Vec<String> {
    words.iter().filter(|word| text.contains(**word)).map(|word| format!("{file}: has `{word}`")).collect()
}

fn impurities(sources: &Sources) -> Vec<String> {
    let words = [
        "tokio",
        "async fn",
        "std::fs",
        "std::net::Tcp",
        "crate::clock",
        "base::clock",
        "Mutex",
        "std::thread",
        "SystemTime",
    ];
    let mut offenders = Vec::new();
    for (file, text) in sources.iter().filter(|(_, text)| text.starts_with(PURE)) {
        let before_tests = text.split("#[cfg(test)]").next().unwrap_or(text);
        offenders.extend(forbidden(file, before_tests, &words));
    }
    offenders
}

/// Finds openraft outside the cluster crate, and product crates in the black-box tests.
fn misplaced_crates(sources: &Sources) -> Vec<String> {
    let mut offenders = Vec::new();
    for (file, text) in sources {
        let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        if !file.starts_with("cluster/") {
            offenders.extend(forbidden(file, &code, &["openraft::", "use openraft"]));
        }
        if file.starts_with("jepsen-style-tests/") {
            offenders.extend(forbidden(file, &code, &["use holdfast"]));
        }
    }
    offenders
}

fn leftovers(sources: &Sources) -> Vec<String> {
    let words = ["dbg!(", "FIXME", "XXX", "todo!(", "unimplemented!(", "#[ignore"];
    let mut offenders = Vec::new();
    for (file, text) in sources {
        offenders.extend(forbidden(file, text, &words));
        let padded = (1..).zip(text.lines()).filter(|(_, line)| *line != line.trim_end());
        offenders.extend(padded.map(|(number, _)| format!("{file}:{number}: trailing blanks")));
        let lines = text.lines().count();
        if lines > FILE_LINES_MAX {
            offenders.push(format!("{file}: has {lines} lines"));
        }
        if !text.starts_with("//!") {
            offenders.push(format!("{file}: has no module head"));
        }
    }
    offenders
}

/// Returns the file paths and function names that `page` puts in backticks.
fn cited_names(page: &str) -> impl Iterator<Item = &str> {
    page.split('`').skip(1).step_by(2).filter(|name| !name.contains(' ') && name.contains(['/', '_']))
}

fn missing_names(page: &str, sources: &Sources) -> Vec<String> {
    let exists = |name: &str| {
        if name.contains('/') {
            root().join(name).exists()
        } else {
            sources.values().any(|text| text.contains(&format!("fn {name}(")))
        }
    };
    cited_names(page).filter(|name| !exists(name)).map(|name| format!("there is no {name}")).collect()
}

#[test]
fn pure_files_touch_nothing() {
    let sources = other_sources();
    assert_none(&impurities(&sources));
    let pure = sources.values().filter(|text| text.starts_with(PURE)).count();
    assert!(pure > 20, "only {pure} files are pure");
}

#[test]
fn openraft_and_the_layers_of_crates_are_named_where_they_belong() {
    assert_none(&misplaced_crates(&other_sources()));
}

#[test]
fn nothing_is_left_over() {
    assert_none(&leftovers(&other_sources()));
}

/// Each rule in the README of `src/core/smtp` names the code that follows it and the test that proves it.
#[test]
fn files_and_tests_that_rules_name_are_there() {
    let page = std::fs::read_to_string(root().join("src/core/smtp/README.md")).unwrap();
    assert_none(&missing_names(&page, &other_sources()));
    let tests = cited_names(&page).filter(|name| !name.contains('/')).count();
    assert!(tests > 50, "the README names only {tests} tests");
}

/// Each row of "Where is it decided?", on the architecture's page or a crate's, names a file and functions in it.
#[test]
fn decisions_are_where_the_pages_say() {
    let pages = read_all("md");
    let sections = pages.values().flat_map(|page| page.split("\n## "));
    let tables = sections.filter(|section| section.starts_with("Where is it decided?"));
    let rows = Vec::from_iter(
        tables.flat_map(str::lines).filter(|line| line.starts_with('|') && line.contains('`')),
    );
    assert!(rows.len() > 100, "only {} decisions", rows.len());
    for row in rows {
        let mut names = row.split('`').skip(1).step_by(2);
        let code = std::fs::read_to_string(root().join(names.next().unwrap())).expect(row);
        let defines = |name| ['(', '<'].iter().any(|open| code.contains(&format!("fn {name}{open}")));
        assert!(names.all(defines), "{row}");
    }
}

#[test]
fn forbidden_words_are_caught() {
    let sources =
        forged(&[("a.rs", "//! Pure.\nuse tokio; \nuse openraft;"), ("b.rs", "use tokio; // FIXME")]);
    assert_eq!(impurities(&sources), ["a.rs: has `tokio`"]);
    assert_eq!(misplaced_crates(&sources), ["a.rs: has `use openraft`"]);
    assert_eq!(
        leftovers(&sources),
        ["a.rs:2: trailing blanks", "b.rs: has `FIXME`", "b.rs: has no module head"]
    );
}

#[test]
fn dead_references_are_caught() {
    let missing = missing_names(
        "`is_here` `is_gone` `src/main.rs` `src/gone.rs`",
        &forged(&[("a.rs", "fn is_here()")]),
    );
    assert_eq!(missing, ["there is no is_gone", "there is no src/gone.rs"]);
}

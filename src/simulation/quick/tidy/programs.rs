//! Checks that no source goes round `foreign_programs::program`.
//!
//! `cargo suite` hides every program that a running test has not asked for. This check covers the
//! tests that are not in this run, and the ways past a `PATH`.

use super::tokens::{Token, lex};
use super::tree::{Sources, assert_none, forged, read_all, root};

/// Functions that ask for the programs named in the same statement.
const ASKING: [&str; 3] = ["program", "programs", "is_installed"];
const PROGRAM_FOLDERS: [&str; 5] = ["/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/", "/usr/local/"];

/// Ends of the paths of files that are not checked.
const EXEMPT: [&str; 3] = [
    // The way itself, and this check.
    "programs/src/lib.rs",
    "tidy/programs.rs",
    // The build does without git.
    "src/build.rs",
];

/// Returns the content of a string literal.
fn literal<'a>(token: &Token<'a>) -> Option<&'a str> {
    Some(token.text.split_once('"')?.1.rsplit_once('"')?.0)
}

fn has(tokens: &[Token<'_>], words: &[&str]) -> bool {
    tokens.iter().any(|token| words.contains(&token.text))
}

fn offences(text: &str, basic: &[&str]) -> Vec<(usize, String)> {
    let tokens = lex(text);
    let statements = || tokens.split(|token| [";", "{", "}"].contains(&token.text));
    let asked = Vec::from_iter(statements().filter(|it| has(it, &ASKING)).flatten().filter_map(literal));
    let is_free = |name: &str| ["holdfast", "/proc/self/exe"].contains(&name) || basic.contains(&name);
    let mut found = Vec::new();
    for statement in statements() {
        for (at, token) in statement.iter().enumerate() {
            let mut report = |what: String| found.push((token.line, what));
            let next = Vec::from_iter(statement[at..].iter().take(6).map(|token| token.text));
            match next[..] {
                ["Command", "::", "new", "(", _, ..] => {
                    let name = literal(&statement[at + 4]);
                    if let Some(name) = name.filter(|name| !is_free(name) && !asked.contains(name)) {
                        report(format!("runs {name} without asking for it"));
                    }
                }
                ["program", "(", name, ")", ".", "unwrap" | "expect"] => {
                    report(format!("fails without {name} instead of skipping"));
                }
                ["\"PATH\"", ",", ..] if !has(statement, &["var", "var_os"]) => {
                    report("replaces PATH".into())
                }
                ["env_remove", "(", "\"PATH\"", ..] => report("removes PATH".into()),
                ["env_clear", ..] if has(&tokens, &["\"sh\"", "\"bash\""]) => report("removes PATH".into()),
                _ => {}
            }
            for word in literal(token).unwrap_or_default().split([' ', '=', '\'']) {
                let is_program = PROGRAM_FOLDERS.iter().any(|folder| word.starts_with(folder));
                if is_program && !word.rsplit('/').next().is_some_and(is_free) {
                    report(format!("names {word} by its path"));
                }
            }
        }
    }
    found
}

fn offenders(sources: &Sources) -> Vec<String> {
    let list = std::fs::read_to_string(root().join("jepsen-style-tests/programs/basic.txt")).unwrap();
    let basic =
        Vec::from_iter(list.lines().filter(|it| !it.starts_with('#')).flat_map(str::split_whitespace));
    let mut offenders = Vec::new();
    for (file, text) in sources.iter().filter(|(file, _)| !EXEMPT.iter().any(|end| file.ends_with(end))) {
        offenders.extend(offences(text, &basic).iter().map(|(line, what)| format!("{file}:{line}: {what}")));
    }
    offenders
}

#[test]
fn foreign_programs_are_asked_for() {
    assert_none(&offenders(&read_all("rs")));
}

#[test]
fn ways_round_asking_are_caught() {
    let source = r#"
        fn fine() { programs(&["ip"])?; Command::new("ip"); Command::new("sh"); Command::new(binary()); }
        fn unasked() { std::process::Command::new("nft"); }
        fn failing() { Command::new(program("curl").unwrap()); }
        fn by_path() { Command::new("sh").args(["-c", "exec /usr/sbin/nft list ruleset"]); }
        fn other_path() { command.env("PATH", "/opt"); }
        fn no_path() { command.env_clear(); }"#;
    assert_eq!(
        offenders(&forged(&[("a.rs", source)])),
        [
            "a.rs:3: runs nft without asking for it",
            "a.rs:4: fails without \"curl\" instead of skipping",
            "a.rs:5: names /usr/sbin/nft by its path",
            "a.rs:6: replaces PATH",
            "a.rs:7: removes PATH",
        ]
    );
}

//! Reads declarations and their comments from source files, as rustfmt lays them out.

use std::path::Path;

/// Returns a file of the repository.
pub(super) fn read(root: &Path, file: &str) -> String {
    std::fs::read_to_string(root.join(file)).unwrap_or_else(|why| panic!("{file}: {why}"))
}

/// Returns a Rust file up to its tests.
pub(super) fn code(root: &Path, file: &str) -> String {
    let text = read(root, file);
    let end = ["\n#[cfg(test)]\nmod tests {", "\n#[test]"].into_iter().filter_map(|it| text.find(it)).min();
    text[..end.unwrap_or(text.len())].into()
}

/// Lists the Rust files in `folder` and below, in order, without those of tests.
pub(super) fn files(root: &Path, folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root.join(folder)).expect(folder).flatten() {
        let path = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            found.extend(files(root, &path));
        } else if path.ends_with(".rs") && !path.ends_with("tests.rs") && !path.ends_with("doubles.rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Returns what `text` has between the first `start` and the next `end`.
#[track_caller]
pub(super) fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("nothing lies between {start:?} and {end:?}")).0
}

/// Returns the string literals of `code`, none of which may contain a quotation mark.
pub(super) fn strings(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).step_by(2)
}

/// Returns `code` up to the parenthesis that closes the call or tuple in which it begins.
pub(super) fn arguments(code: &str) -> &str {
    let mut depth = 1;
    let mut is_quoted = false;
    let end = code.find(|c| {
        is_quoted ^= c == '"';
        if !is_quoted {
            depth += i32::from(c == '(') - i32::from(c == ')');
        }
        depth == 0
    });
    &code[..end.unwrap_or(code.len())]
}

/// Returns the comment that ends at most `gap_max` lines above the line of the offset `at`.
pub(super) fn comment_above(code: &str, at: usize, gap_max: usize) -> String {
    let lines = Vec::from_iter(code[..at].rsplit('\n').skip(1).map(str::trim));
    let gap = lines.iter().take(gap_max + 1).position(|line| line.starts_with("//"));
    let comment = lines[gap.unwrap_or(lines.len())..].iter().map_while(|line| line.strip_prefix("//"));
    let mut comment = Vec::from_iter(comment.map(|line| line.trim_start_matches('/').trim()));
    comment.reverse();
    comment.join(" ")
}

/// The cause of a reply or reason, and what to do about it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Advice {
    pub(super) cause: String,
    pub(super) remedy: String,
}

impl Advice {
    /// Reads `Cause: ... Remedy: ...`. A comment that begins with the cause needs no `Cause:`.
    pub(super) fn parse(comment: &str) -> Option<Advice> {
        let (before, remedy) = comment.split_once(" Remedy: ")?;
        let cause = before.split_once("Cause: ").map_or(before, |(_, cause)| cause);
        Some(Advice { cause: cause.into(), remedy: remedy.into() })
    }

    /// Reads the doc comment of `name`, which is declared at the offset `at`.
    pub(super) fn of_declaration(code: &str, at: usize, name: &str) -> Advice {
        Advice::parse(&comment_above(code, at, 0))
            .unwrap_or_else(|| panic!("the doc comment of {name} needs a cause, and then `Remedy: ...`"))
    }
}

/// Returns the expression of the constant `name`, which must have a doc comment.
pub(super) fn constant<'a>(code: &'a str, name: &str) -> &'a str {
    let at = code.find(&format!("const {name}:")).unwrap_or_else(|| panic!("there is no constant {name}"));
    assert!(!comment_above(code, at, 0).is_empty(), "{name} has no doc comment");
    between(&code[at..], " = ", ";\n")
}

/// Returns the name and the help of each command in `commands.md`.
pub(super) fn helps(commands: &str) -> impl Iterator<Item = (&str, &str)> {
    let sections = commands.split("# holdfast ").skip(1).filter_map(|it| it.split_once('\n'));
    sections.map(|(name, rest)| (name, between(rest, "```text\n", "```")))
}

/// Returns the options in a command's `help`, each as its usage and its description.
pub(super) fn options(help: &str) -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> = Vec::new();
    for line in help.lines().skip_while(|line| !line.to_lowercase().ends_with("options:")) {
        let text = line.trim_start();
        let indentation = line.len() - text.len();
        if text.starts_with('-') && indentation <= 6 {
            let (usage, description) = text.split_once("  ").unwrap_or((text, ""));
            all.push((usage.into(), description.trim().into()));
        } else if let Some((_, description)) = all.last_mut().filter(|_| indentation > 0) {
            *description = format!("{description} {text}").trim().into();
        }
    }
    all
}

#[test]
fn a_comment_counts_only_close_above() {
    let code = "// Other.\n// Cause: It is\n// full. Remedy: Wait.\nlet a = 1;\nb";
    let advice = Advice::parse(&comment_above(code, code.len(), 1)).unwrap();
    assert_eq!([advice.cause, advice.remedy], ["It is full.", "Wait."]);
    assert_eq!(comment_above(code, code.len(), 0), "");
}

#[test]
#[should_panic(expected = "the doc comment of Full needs")]
fn a_declaration_without_a_remedy_is_caught() {
    let code = "/// It is full.\nFull";
    Advice::of_declaration(code, code.len(), "Full");
}

//! The manual's links, commands and settings, compared with what exists.
//!
//! Commands are looked up in `commands.md`, which another test compares with the program's help.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::{Sources, assert_none, forged, read_all, root};

const MANUAL: &str = "docs/";
/// Endings of the files that may name a place in the manual.
const CODE: [&str; 5] = ["rs", "toml", "yml", "py", "cfg"];

/// The words of each command's help, by the command's name, such as `route set`.
type Commands<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

fn code() -> Sources {
    let mut all = Sources::from_iter(CODE.into_iter().flat_map(read_all));
    all.remove("src/simulation/quick/tidy/manual.rs");
    all
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c)).filter(|it| !it.is_empty())
}

/// Returns the parts of a page outside its fenced blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2)
}

/// Returns the fenced blocks of a page, each beginning with its language.
fn blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").skip(1).step_by(2)
}

/// Returns what a page has between single backticks.
fn spans(page: &str) -> impl Iterator<Item = &str> {
    prose(page).flat_map(|text| text.split('`').skip(1).step_by(2))
}

fn has_heading(page: &str, anchor: &str) -> bool {
    let anchor_of = |heading: &str| {
        let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        String::from_iter(kept).replace(' ', "-").to_lowercase()
    };
    let mut headings = prose(page).flat_map(str::lines).filter(|line| line.starts_with('#'));
    headings.any(|line| anchor_of(line.trim_start_matches('#')) == anchor)
}

/// Returns the path that a link in the file `from` leads to.
fn resolve(from: &str, link: &str) -> String {
    let mut parts = Vec::from_iter(from.split('/'));
    if !link.is_empty() {
        parts.pop();
    }
    for part in link.split('/').filter(|it| !it.is_empty()) {
        match part {
            ".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

/// Returns the links of a page within the repository, each as its path and its anchor.
fn links<'a>(file: &'a str, page: &'a str) -> impl Iterator<Item = (String, &'a str)> {
    let all = prose(page).flat_map(|text| text.split("](").skip(1)).filter_map(|it| it.split(')').next());
    all.filter(|link| !link.contains("://")).map(move |link| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        (resolve(file, path), anchor)
    })
}

fn broken_links(documents: &Sources) -> Vec<String> {
    let mut offenders = Vec::new();
    for (file, page) in documents {
        for (path, anchor) in links(file, page) {
            match documents.get(&path) {
                None if !root().join(&path).exists() => offenders.push(format!("{file}: there is no {path}")),
                Some(target) if !anchor.is_empty() && !has_heading(target, anchor) => {
                    offenders.push(format!("{file}: {path} has no #{anchor}"));
                }
                _ => {}
            }
        }
    }
    offenders
}

/// Checks the places that messages, alerts and comments name as `page.md#anchor` or `/help/page#anchor`.
fn broken_references(documents: &Sources, code: &Sources) -> Vec<String> {
    let mut offenders = Vec::new();
    for (file, text) in code {
        let names = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_./#".contains(c));
        for name in names.filter(|it| it.contains(".md#") || it.starts_with("/help/")) {
            let last = name.trim_end_matches('.').rsplit('/').next().unwrap_or_default();
            let Some((page, anchor)) = last.split_once('#').filter(|it| !it.1.is_empty()) else { continue };
            let page = documents.get(&format!("{MANUAL}{}.md", page.trim_end_matches(".md")));
            if !page.is_some_and(|it| has_heading(it, anchor)) {
                offenders.push(format!("{file}: the manual has no {last}"));
            }
        }
    }
    offenders
}

fn commands(reference: &str) -> Commands<'_> {
    let sections = reference.split("# holdfast").skip(1).filter_map(|it| it.split_once('\n'));
    sections.map(|(name, help)| (name.trim(), words(help).collect())).collect()
}

/// True if the command has subcommands.
fn is_group(commands: &Commands<'_>, name: &str) -> bool {
    name.is_empty()
        || commands.keys().any(|it| it.strip_prefix(name).is_some_and(|rest| rest.starts_with(' ')))
}

/// Returns what is wrong with the words that follow `holdfast`.
fn command_fault(commands: &Commands<'_>, line: &str) -> Option<String> {
    let line =
        line.split(['|', ';', '&', '#', ')']).flat_map(|it| it.split(" -- ")).next().unwrap_or_default();
    let mut name = String::new();
    for word in line.split_whitespace() {
        let longer = format!("{name} {word}").trim().to_owned();
        if commands.contains_key(&*longer) {
            name = longer;
        } else if is_group(commands, &name)
            && word.chars().all(|c| c.is_ascii_lowercase() || c == '-')
            && !word.starts_with('-')
        {
            return Some(format!("there is no command `{longer}`"));
        } else {
            break;
        }
    }
    let options = line.split_whitespace().filter(|it| it.starts_with("--")).filter_map(|it| words(it).next());
    let unknown = options.filter(|it| *it != "--").find(|it| !commands[&*name].contains(it));
    unknown.map(|option| format!("`holdfast {name}` has no {option}"))
}

fn wrong_commands(documents: &Sources, reference: &str) -> Vec<String> {
    let commands = commands(reference);
    let mut offenders = Vec::new();
    for (file, page) in documents.iter().filter(|(file, _)| !file.ends_with("commands.md")) {
        let scripts = String::from_iter(blocks(page).filter(|it| it.starts_with("sh"))).replace("\\\n", " ");
        let typed = blocks(page).flat_map(str::lines).filter_map(|it| it.trim().strip_prefix("$ "));
        let lines = scripts.lines().chain(typed).chain(spans(page));
        let named = lines.filter_map(|it| it.trim().trim_start_matches("sudo ").strip_prefix("holdfast "));
        // Within a sentence, `fleet status --check` stands for the whole command.
        let is_short = |it: &&str| it.split_once(' ').is_some_and(|(first, _)| is_group(&commands, first));
        let short = spans(page).filter(is_short).filter(|it| it.contains(" --"));
        let faults = named.chain(short).filter_map(|line| command_fault(&commands, line));
        offenders.extend(faults.map(|fault| format!("{file}: {fault}")));
    }
    offenders
}

/// Returns the settings of a TOML text, each with its section. Those in comments count too.
fn settings(text: &str) -> Vec<(&str, &str)> {
    let mut section = "";
    let mut all = Vec::new();
    for line in
        text.lines().filter_map(|it| it.trim_start_matches(['#', ' ']).split(" #").next()).map(str::trim)
    {
        match line.split_once(" = ") {
            Some((key, _)) if words(key).eq([key]) => all.push((section, key)),
            _ if line.starts_with('[') && line.ends_with(']') => section = line.trim_matches(['[', ']']),
            _ => {}
        }
    }
    all
}

/// Checks `[section] key` in sentences, and the keys in TOML blocks, for the sections of the `references`.
fn wrong_settings(documents: &Sources, references: &str) -> Vec<String> {
    let known = settings(references);
    let mut offenders = Vec::new();
    for (file, page) in documents {
        let cited = spans(page).filter_map(|span| {
            let (section, rest) = span.strip_prefix('[')?.split_once("] ")?;
            Some((section.trim_matches(['[', ']']), words(rest).next()?))
        });
        let shown = blocks(page).filter(|it| it.starts_with("toml")).flat_map(settings);
        let shown = shown.filter(|it| !it.0.is_empty() && known.iter().any(|(section, _)| *section == it.0));
        let unknown = cited.chain(shown).filter(|it| !known.contains(it));
        offenders.extend(unknown.map(|(section, key)| format!("{file}: there is no [{section}] {key}")));
    }
    offenders
}

#[test]
fn links_lead_to_files_and_headings() {
    let documents = read_all("md");
    assert_none(&[broken_links(&documents), broken_references(&documents, &code())].concat());
}

#[test]
fn the_index_has_each_page_and_some_page_each_picture() {
    let documents = read_all("md");
    let index = format!("{MANUAL}README.md");
    let listed = BTreeSet::from_iter(links(&index, &documents[&index]).map(|it| it.0));
    let is_page = |file: &&String| file.strip_prefix(MANUAL).is_some_and(|name| !name.contains('/'));
    let pages = documents.keys().filter(is_page).filter(|it| **it != index && !listed.contains(*it));
    assert_none(&Vec::from_iter(pages.map(|it| format!("the index lacks {it}"))));

    let shown =
        BTreeSet::from_iter(documents.iter().flat_map(|(file, page)| links(file, page)).map(|it| it.0));
    let pictures = std::fs::read_dir(root().join(MANUAL).join("pictures")).unwrap().flatten();
    let pictures = pictures.map(|it| format!("{MANUAL}pictures/{}", it.file_name().display()));
    assert_none(&Vec::from_iter(
        pictures.filter(|it| !shown.contains(it)).map(|it| format!("no page shows {it}")),
    ));
}

#[test]
fn commands_and_their_options_exist() {
    let documents = read_all("md");
    assert_none(&wrong_commands(&documents, &documents[&format!("{MANUAL}commands.md")]));
}

#[test]
fn settings_exist() {
    let read = |name| std::fs::read_to_string(root().join("config").join(name)).unwrap();
    assert_none(&wrong_settings(&read_all("md"), &["reference.toml", "logs.toml"].map(read).join("[]\n")));
}

#[test]
fn dead_links_are_caught() {
    let page = "# A top, too\n[a](../src/main.rs#x) [b](gone.md) [c](#a-top-too) [d](../docs/a.md#end)";
    let documents = forged(&[("docs/a.md", page)]);
    assert_eq!(
        broken_links(&documents),
        ["docs/a.md: there is no docs/gone.md", "docs/a.md: docs/a.md has no #end"]
    );
    let code = forged(&[("a.rs", "see a.md#a-top-too, a.md#end. \"/help/b#top\"")]);
    assert_eq!(
        broken_references(&documents, &code),
        ["a.rs: the manual has no a.md#end", "a.rs: the manual has no b#top"]
    );
}

#[test]
fn wrong_commands_and_settings_are_caught() {
    let reference = "## holdfast\n## holdfast route\n### holdfast route set\n--to <TO>";
    let page = "`holdfast route set a --to b | jq --raw` `holdfast route add` `route set --via`\n\
                ```sh\nsudo holdfast route set a \\\n --for b\n```\n\
                `[smtp] listen` `[smtp] port`\n```toml\n[smtp]\nname = 1\n```";
    let documents = forged(&[("a.md", page)]);
    assert_eq!(
        wrong_commands(&documents, reference),
        [
            "a.md: `holdfast route set` has no --for",
            "a.md: there is no command `route add`",
            "a.md: `holdfast route set` has no --via"
        ]
    );
    assert_eq!(
        wrong_settings(&documents, "[smtp]\nlisten = []"),
        ["a.md: there is no [smtp] port", "a.md: there is no [smtp] name"]
    );
}

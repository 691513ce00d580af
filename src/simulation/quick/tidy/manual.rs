//! The manual's links, commands and settings, compared with what exists, and its terms.
//!
//! Commands are looked up in [`COMMANDS`], which another test compares with the program's help.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::{Sources, assert_none, forged, read_all, root};

const MANUAL: &str = "docs/";
/// The customers' help, which is a book of its own.
const HELP: &str = "docs/help/";
const COMMANDS: &str = "docs/reference/commands.md";
/// A book's table of contents.
const SUMMARY: &str = "SUMMARY.md";
/// The parts of the manual that a plain relay needs.
const RELAY_PARTS: [&str; 3] = ["Start", "Configure", "Operate"];
/// The other parts for operators. Pages for contributors use the names of the code.
const SERVICE_PARTS: [&str; 2] = ["Several datacenters", "Hosted service"];
/// Markdown files that benchmarks write, and that the repository lacks.
const OUTPUTS: [&str; 2] = ["compare.md", "scale.md"];
/// Endings of the files that may name a place in the manual.
const CODE: [&str; 5] = ["rs", "toml", "yml", "py", "cfg"];

/// Retired terms in each of their forms, and what to write instead. A plural in `s` counts too.
const RETIRED: [(&[&str], &str); 14] = [
    (&["node file"], "configuration file"),
    (&["hand off", "hands off", "handed off", "handing off", "handoff"], "deliver"),
    (&["settled", "settlement"], "finished"),
    (&["relay host"], "smarthost"),
    (&["mailbox list"], "recipient list"),
    (&["trace journal"], "trace data"),
    (&["log store"], "log archive"),
    (&["sealed"], "encrypted, or finished"),
    (&["stranded"], "unreachable from the leader, or awaiting takeover"),
    (&["keeper", "heir"], "backup or successor datacenter"),
    (&["stand alone", "stands alone", "standing alone"], "runs without remote copies"),
    (&["guarded route"], "customer route"),
    (&["detour", "detoured"], "delivery through another datacenter"),
    (&["judgement"], "verdict"),
];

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

/// Returns the page that `path` names in code, with `.md` as its ending, or `None` if it names none.
///
/// | `path` | Page |
/// | --- | --- |
/// | `a.md`, `docs/a.md`, `/usr/share/doc/holdfast/manual/a.md` | `a.md` |
/// | `/usr/share/doc/holdfast/html/reference/a.html`; `reference/a.html` with an anchor | `reference/a.md` |
/// | `/help/a` with an anchor | `help/a.md` |
fn named_page(path: &str, has_anchor: bool) -> Option<String> {
    let is_remote = path.starts_with("//") && !path.starts_with("///");
    let is_html = has_anchor || path.contains("holdfast/html/");
    let stem = (path.strip_suffix(".md"))
        .or(path.strip_suffix(".html").filter(|_| is_html))
        .or(path.strip_prefix('/').filter(|it| has_anchor && it.starts_with("help/")))?;
    let page = ["docs/", "manual/", "html/"].iter().find_map(|it| Some(stem.rsplit_once(it)?.1));
    let page = page.unwrap_or(stem).trim_start_matches(['.', '/']);
    let page = page.strip_suffix("index").map_or(page.into(), |folder| format!("{folder}README"));
    let is_page = !is_remote && !page.is_empty() && !page.ends_with('/') && !OUTPUTS.contains(&path);
    is_page.then(|| format!("{page}.md"))
}

/// Checks the pages and headings that messages, alerts and comments name.
fn broken_references(documents: &Sources, code: &Sources) -> Vec<String> {
    let mut offenders = Vec::new();
    for (file, text) in code {
        let names = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_./#".contains(c));
        for name in names.map(|it| it.trim_end_matches('.')) {
            let (path, anchor) = name.split_once('#').unwrap_or((name, ""));
            let Some(page) = named_page(path, !anchor.is_empty()) else { continue };
            // A path may also begin at the root or beside the file, and a bare name may omit its folder.
            let is_meant = |it: &str| {
                [format!("{MANUAL}{page}"), page.clone(), resolve(file, path)].iter().any(|place| it == place)
                    || path == page && it.ends_with(&format!("/{page}"))
            };
            let mut meant = documents.iter().filter(|(it, _)| is_meant(it));
            if !meant.any(|(_, it)| anchor.is_empty() || has_heading(it, anchor)) {
                offenders.push(format!("{file}: the manual has no {name}"));
            }
        }
    }
    offenders
}

/// Returns the pages that the summary of their book lacks.
fn unlisted_pages(documents: &Sources) -> Vec<String> {
    let mut offenders = Vec::new();
    for file in documents.keys().filter(|it| it.starts_with(MANUAL) && !it.ends_with(SUMMARY)) {
        let summary = format!("{}{SUMMARY}", if file.starts_with(HELP) { HELP } else { MANUAL });
        if !documents.get(&summary).is_some_and(|text| links(&summary, text).any(|it| it.0 == *file)) {
            offenders.push(format!("{summary} lacks {file}"));
        }
    }
    offenders
}

/// Returns the pages of these `parts` of the manual, and those of the help.
fn pages_and_help(documents: &Sources, parts: &[&str]) -> Sources {
    let summary = format!("{MANUAL}{SUMMARY}");
    let mut listed = BTreeSet::new();
    for part in parts {
        let (_, rest) = documents[&summary].split_once(&format!("# {part}\n")).expect(part);
        listed.extend(links(&summary, rest.split("\n# ").next().unwrap_or_default()).map(|it| it.0));
    }
    let mut pages = documents.clone();
    pages.retain(|file, _| listed.contains(file) || file.starts_with(HELP));
    pages
}

/// Returns a page's words in lower case, each between spaces. Omits code and the targets of links.
fn plain_words(page: &str) -> String {
    let texts = prose(page).flat_map(|text| text.split('`').step_by(2)).map(|text| {
        let mut parts = text.split("](");
        let first = parts.next();
        let rest = parts.map(|it| it.split_once(')').unwrap_or_default().1);
        Vec::from_iter(first.into_iter().chain(rest)).join(" ")
    });
    let text = Vec::from_iter(texts).join(" code ").to_lowercase();
    let words = text.split(|c: char| !c.is_alphanumeric()).filter(|it| !it.is_empty());
    format!(" {} ", Vec::from_iter(words).join(" "))
}

/// Finds the `terms` in the prose of `pages`. Each comes with what to write instead.
fn unwanted_terms(pages: &Sources, terms: &[(&[&str], &str)]) -> Vec<String> {
    let mut offenders = Vec::new();
    for (file, page) in pages {
        let text = plain_words(page);
        let is_used = |term: &&&str| ["", "s"].iter().any(|end| text.contains(&format!(" {term}{end} ")));
        for (forms, better) in terms {
            let used = forms.iter().find(is_used);
            offenders.extend(used.map(|term| format!("{file}: for \"{term}\", write {better}")));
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
        } else if !name.is_empty() && ["alias", word].iter().all(|it| commands[&*name].contains(it)) {
            // The page has no section for an alias, so its options are not checked.
            return None;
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
    let unknown = options
        .filter(|it| !["--", "--config", "--identity", "--help"].contains(it))
        .find(|it| !commands[&*name].contains(it));
    unknown.map(|option| format!("`holdfast {name}` has no {option}"))
}

fn wrong_commands(documents: &Sources, reference: &str) -> Vec<String> {
    let commands = commands(reference);
    let mut offenders = Vec::new();
    for (file, page) in documents.iter().filter(|(file, _)| *file != COMMANDS) {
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
fn a_summary_has_each_page_and_some_page_each_picture() {
    let documents = read_all("md");
    assert_none(&unlisted_pages(&documents));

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
    assert_none(&wrong_commands(&documents, &documents[COMMANDS]));
}

#[test]
fn settings_exist() {
    let read = |name| std::fs::read_to_string(root().join("config").join(name)).unwrap();
    assert_none(&wrong_settings(&read_all("md"), &["reference.toml", "logs.toml"].map(read).join("[]\n")));
}

#[test]
fn retired_terms_are_not_used() {
    let documents = read_all("md");
    let mut pages = pages_and_help(&documents, &[&RELAY_PARTS[..], &SERVICE_PARTS].concat());
    for file in ["README.md", "docs/reference/route-options.md"] {
        pages.insert(file.into(), documents[file].clone());
    }
    assert_none(&unwanted_terms(&pages, &RETIRED));
}

#[test]
fn the_relay_and_the_help_need_no_feature_level() {
    let pages = pages_and_help(&read_all("md"), &RELAY_PARTS);
    assert_none(&unwanted_terms(&pages, &[(&["feature level"], "what the reader sees or must do")]));
}

#[test]
fn dead_links_are_caught() {
    let page = "# A top, too\n[a](../src/main.rs#x) [b](gone.md) [c](#a-top-too) [d](../docs/a.md#end)";
    let documents = forged(&[("docs/a.md", page)]);
    assert_eq!(
        broken_links(&documents),
        ["docs/a.md: there is no docs/gone.md", "docs/a.md: docs/a.md has no #end"]
    );
}

#[test]
fn dead_references_are_caught() {
    let documents =
        forged(&[("docs/a.md", "# A"), ("docs/help/b.md", "# B"), ("docs/reference/c.md", "# C")]);
    let check = |code: &str| broken_references(&documents, &forged(&[("a.rs", code)]));
    assert_none(&check("a.md#a. \"/help/b#b\" docs/reference/c.md c.md https://example.org/d.html#d d.html"));
    assert_none(&check("file:///usr/share/doc/holdfast/html/reference/c.html#c"));
    for name in ["a.md#b", "d.md", "docs/c.md", "/help/a#a", "reference/c.html#a", "/holdfast/html/c.html"] {
        assert_eq!(check(name), [format!("a.rs: the manual has no {name}")]);
    }
}

#[test]
fn unlisted_pages_and_retired_terms_are_caught() {
    let documents = forged(&[
        ("docs/SUMMARY.md", "# Start\n- [A](a.md)\n# Other\n- [B](b.md) [C](help/c.md)"),
        ("docs/a.md", "Their [Node\nfiles](b.md#keeper), `heir` and\n```\nstranded\n```"),
        ("docs/b.md", "An heir."),
        ("docs/help/c.md", "A hand-off."),
    ]);
    assert_eq!(unlisted_pages(&documents), ["docs/help/SUMMARY.md lacks docs/help/c.md"]);
    assert_eq!(
        unwanted_terms(&pages_and_help(&documents, &["Start"]), &RETIRED),
        [
            "docs/a.md: for \"node file\", write configuration file",
            "docs/help/c.md: for \"hand off\", write deliver"
        ]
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

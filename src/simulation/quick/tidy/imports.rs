//! Checks the order of the modules within a crate, and that no files import each other in a circle.
//!
//! The order holds for tests too. For circles, a file depends on the files that define the items
//! which its product code names. `mod x;` and `pub use` alone are no dependencies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::modules::{ModuleTree, Reference, TestCode};
use super::tree::{Sources, assert_none, crates, forged, read_all};

/// Each file's dependencies, with the first line and path that cause them.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// The words with which the head of a `lib.rs` announces an order.
const ORDER_RULE: &str = "A module may name only the modules listed before it.";

/// Reads the order from the `text` block that follows [`ORDER_RULE`].
fn declared_order(lib: &str) -> Option<Vec<&str>> {
    let head = lib.split_once(ORDER_RULE)?.1.lines().skip(1);
    let head = head.map_while(|line| line.strip_prefix("//!")).map(str::trim);
    let block = head.skip_while(|line| *line != "```text").skip(1).take_while(|line| *line != "```");
    Some(block.filter_map(|line| line.split_whitespace().next()).collect())
}

fn order_offenders(sources: &Sources) -> Vec<String> {
    let tree = ModuleTree::read(sources, TestCode::Included);
    let of_crate = |(name, folder)| {
        let lib = format!("{folder}/lib.rs");
        Some(disorder(&tree, name, &lib, &declared_order(&sources[&lib])?))
    };
    crates(sources).into_iter().filter_map(of_crate).flatten().collect()
}

/// Compares the crate `name` with the `order` that its file `lib` declares.
fn disorder<'a>(tree: &ModuleTree<'a>, name: &str, lib: &str, order: &[&str]) -> Vec<String> {
    let top = |module: &[&'a str]| module.get(1).copied().filter(|_| module[0] == name);
    let modules = BTreeSet::from_iter(tree.files.keys().filter_map(|module| top(module)));
    let listed = order.iter().copied().collect();
    let mut offenders = Vec::new();
    offenders.extend(modules.difference(&listed).map(|name| format!("{lib}: the order lacks {name}")));
    offenders.extend(listed.difference(&modules).map(|name| format!("{lib}: {name} is no module")));
    let rank = |module: &[&'a str]| order.iter().position(|name| Some(*name) == top(module));
    let mut reported = BTreeSet::new();
    for Reference { module, line, path, .. } in &tree.references {
        let Some(own) = rank(module) else { continue };
        // Every prefix counts, because a later module may re-export an item of an earlier one.
        let targets = (1..=path.len()).filter_map(|length| tree.resolve(module, &path[..length]));
        let file = tree.files[module];
        if let Some(latest) = targets.filter_map(|target| rank(&target.module)).max()
            && latest > own
            && reported.insert((file, latest))
        {
            offenders.push(format!("{file}:{line}: {} may not name {}", order[own], order[latest]));
        }
    }
    offenders
}

fn dependencies<'a>(tree: &ModuleTree<'a>) -> Graph<'a> {
    let mut graph = Graph::new();
    for Reference { module, line, path, .. } in tree.references.iter().filter(|r| !r.is_reexport) {
        let Some(target) = tree.resolve(module, path).filter(|target| target.is_item) else { continue };
        let from = tree.files[module];
        let to = tree.files[&target.module];
        if from != to {
            let cause = || format!("{from}:{line} ({})", path.join("::"));
            graph.entry(from).or_default().entry(to).or_insert_with(cause);
        }
    }
    graph
}

/// Returns the shortest path from `start` back to itself, with `start` at both ends.
fn shortest_circle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut paths = VecDeque::from([vec![start]]);
    let mut seen = BTreeSet::new();
    while let Some(path) = paths.pop_front() {
        for &next in graph.get(path.last()?).into_iter().flat_map(BTreeMap::keys) {
            let longer = [&path[..], &[next]].concat();
            if next == start {
                return Some(longer);
            } else if seen.insert(next) {
                paths.push_back(longer);
            }
        }
    }
    None
}

/// Describes enough circles to cover every file that lies on one.
fn circles(sources: &Sources) -> Vec<String> {
    let graph = dependencies(&ModuleTree::read(sources, TestCode::Excluded));
    let mut covered = BTreeSet::new();
    let mut offenders = Vec::new();
    for &file in graph.keys() {
        if !covered.contains(file)
            && let Some(circle) = shortest_circle(&graph, file)
        {
            let steps: Vec<&str> = circle.windows(2).map(|step| graph[step[0]][step[1]].as_str()).collect();
            offenders.push(format!("{} -> {file}", steps.join(" -> ")));
            covered.extend(circle);
        }
    }
    offenders
}

#[test]
fn modules_know_only_what_stands_below_them() {
    let sources = read_all("rs");
    assert!(declared_order(&sources["src/relay/lib.rs"]).is_some_and(|it| it.contains(&"deliver")));
    assert_none(&order_offenders(&sources));
}

#[test]
fn no_files_import_each_other_in_a_circle() {
    assert_none(&circles(&read_all("rs")));
}

#[test]
fn a_later_module_is_caught_however_it_is_named() {
    let check = |code| {
        order_offenders(&forged(&[
            (
                "src/x/lib.rs",
                &format!(
                    "//! {ORDER_RULE}\n//! ```text\n//! low  a\n//! high  b\n//! ```\nmod high; mod low;"
                ),
            ),
            ("src/x/high.rs", "pub use crate::low::Low;"),
            ("src/x/low/mod.rs", "mod inner;"),
            ("src/x/low/inner.rs", code),
        ]))
    };
    for code in [
        "use crate::high;",
        "use crate::high::Low;",
        "use crate::{low::{self, Low}, high::High as Other};",
        "fn f() { g(1, crate::high::h()) }",
        "type T = super::super::high::High;",
        "#[cfg(test)] mod tests { use super::super::super::high::*; }",
    ] {
        assert_eq!(check(code), ["src/x/low/inner.rs:1: low may not name high"], "{code}");
    }
    assert_none(&check("use other::high; const A: &str = \"crate::high\"; // crate::high"));
}

#[test]
fn an_outdated_order_is_caught() {
    let sources = forged(&[
        ("src/x/lib.rs", &format!("//! {ORDER_RULE}\n//! ```text\n//! old\n//! ```\nmod new;")),
        ("src/x/new.rs", ""),
    ]);
    assert_eq!(
        order_offenders(&sources),
        ["src/x/lib.rs: the order lacks new", "src/x/lib.rs: old is no module"]
    );
}

#[test]
fn a_circle_is_caught_through_reexports() {
    let check = |parent: &str, b| {
        let lib = format!("mod a; mod b; pub use a::A; pub(crate) use b::B; {parent}");
        circles(&forged(&[("src/x/lib.rs", &lib), ("src/x/a.rs", "use crate::B;"), ("src/x/b.rs", b)]))
    };
    assert_eq!(
        check("", "fn f(_: super::A) {}"),
        ["src/x/a.rs:1 (crate::B) -> src/x/b.rs:1 (super::A) -> src/x/a.rs"]
    );
    assert_none(&check("", "#[cfg(test)] mod tests { use crate::A; }"));
    assert_none(&check("struct Top;", "use super::Top;"));
    assert_eq!(
        check("struct Top(A);", "use super::Top;"),
        ["src/x/a.rs:1 (crate::B) -> src/x/b.rs:1 (super::Top) -> src/x/lib.rs:1 (A) -> src/x/a.rs"]
    );
}

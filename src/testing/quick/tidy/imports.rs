//! Checks the order of the modules of `src/`, and that no files import each other in a circle.
//!
//! The order holds for tests too. For circles, a file depends on the files that define the items
//! which its product code names. `mod x;` and `pub use` alone are no dependencies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::modules::{ModuleTree, Reference, TestCode, crate_folders};
use super::tree::{PANEL, PRODUCT_CRATES, Sources, assert_none, forged, read_all};

/// Each file's dependencies, with the first line and path that cause them.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// Reads the order from the first `text` block in the head of a `lib.rs`.
fn declared_order(lib: &str) -> Vec<&str> {
    let head = lib.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim);
    let block = head.skip_while(|line| *line != "```text").skip(1).take_while(|line| *line != "```");
    block.filter_map(|line| line.split_whitespace().next()).collect()
}

fn order_offenders(sources: &Sources) -> Vec<String> {
    let tree = ModuleTree::read(sources, "src", TestCode::Included);
    let libs = crate_folders(sources, "src").into_iter().map(|folder| &sources[&format!("{folder}/lib.rs")]);
    let order: Vec<&str> = libs.flat_map(|lib| declared_order(lib)).collect();
    let mut modules: BTreeSet<&str> =
        tree.files.keys().filter_map(|module| module.first().copied()).collect();
    // Cargo keeps the panel in its place.
    modules.remove(PANEL);
    let listed = order.iter().copied().collect();
    let mut offenders = Vec::new();
    offenders.extend(modules.difference(&listed).map(|name| format!("lib.rs: the order lacks {name}")));
    offenders.extend(listed.difference(&modules).map(|name| format!("lib.rs: {name} is no module")));
    let rank = |module: &[&str]| order.iter().position(|name| Some(name) == module.first());
    let mut reported = BTreeSet::new();
    for Reference { module, line, path, .. } in &tree.references {
        // Every prefix counts, because a later module may re-export an item of an earlier one.
        let targets = (1..=path.len()).filter_map(|length| tree.resolve(module, &path[..length]));
        let (file, latest) = (tree.files[module], targets.filter_map(|target| rank(&target.module)).max());
        if let (Some(own), Some(latest)) = (rank(module), latest)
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
        let (from, to) = (tree.files[module], tree.files[&target.module]);
        if from != to {
            let cause = || format!("{from}:{line} ({})", path.join("::"));
            graph.entry(from).or_default().entry(to).or_insert_with(cause);
        }
    }
    graph
}

/// Returns the shortest path from `start` back to itself, with `start` at both ends.
fn shortest_circle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let (mut paths, mut seen) = (VecDeque::from([vec![start]]), BTreeSet::new());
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
fn circles(sources: &Sources, folder: &str) -> Vec<String> {
    let graph = dependencies(&ModuleTree::read(sources, folder, TestCode::Excluded));
    let (mut covered, mut offenders) = (BTreeSet::new(), Vec::new());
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
    assert_none(&order_offenders(&read_all("rs")));
}

#[test]
fn no_files_import_each_other_in_a_circle() {
    let sources = read_all("rs");
    assert_none(&PRODUCT_CRATES.map(|folder| circles(&sources, folder)).concat());
}

#[test]
fn a_later_module_is_caught_however_it_is_named() {
    let check = |code| {
        order_offenders(&forged(&[
            ("src/lib.rs", "//! ```text\n//! low  first\n//! high  second\n//! ```\nmod high; mod low;"),
            ("src/high.rs", "pub use crate::low::Low;"),
            ("src/low/mod.rs", "mod inner;"),
            ("src/low/inner.rs", code),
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
        assert_eq!(check(code), ["src/low/inner.rs:1: low may not name high"], "{code}");
    }
    assert_none(&check("use other::high; const A: &str = \"crate::high\"; // crate::high"));
}

#[test]
fn an_outdated_order_is_caught() {
    let sources = forged(&[("src/lib.rs", "//! ```text\n//! old\n//! ```\nmod new;"), ("src/new.rs", "")]);
    assert_eq!(order_offenders(&sources), ["lib.rs: the order lacks new", "lib.rs: old is no module"]);
}

#[test]
fn a_circle_is_caught_through_reexports() {
    let check = |parent: &str, b| {
        let lib = format!("mod a; mod b; pub use a::A; pub(crate) use b::B; {parent}");
        circles(&forged(&[("src/lib.rs", &lib), ("src/a.rs", "use crate::B;"), ("src/b.rs", b)]), "src")
    };
    assert_eq!(
        check("", "fn f(_: super::A) {}"),
        ["src/a.rs:1 (crate::B) -> src/b.rs:1 (super::A) -> src/a.rs"]
    );
    assert_none(&check("", "#[cfg(test)] mod tests { use crate::A; }"));
    assert_none(&check("struct Top;", "use super::Top;"));
    assert_eq!(
        check("struct Top(A);", "use super::Top;"),
        ["src/a.rs:1 (crate::B) -> src/b.rs:1 (super::Top) -> src/lib.rs:1 (A) -> src/a.rs"]
    );
}

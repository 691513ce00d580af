//! The modules of the product's crates and the paths in their code, read from `lib.rs` downwards.
//!
//! Method calls are not seen, and an import inside a function counts for its whole module.

use std::collections::BTreeMap;

use super::tokens::{Token, is_word, item_end, lex, without_tests};
use super::tree::{Sources, crates};

/// Longest chain of imports that is followed. Ends the search in cases like `use a::a;`.
const IMPORT_CHAIN_MAX: usize = 12;

/// The segments of a path. A module's path begins with the name of its crate.
type Segments<'a> = Vec<&'a str>;

/// Selects whether code under `#[cfg(test)]` is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TestCode {
    Included,
    Excluded,
}

/// A path in the code, or one leaf of a `use` tree.
pub(super) struct Reference<'a> {
    /// The module in which it is written.
    pub(super) module: Segments<'a>,
    pub(super) line: usize,
    pub(super) path: Segments<'a>,
    /// True in a `pub use`, except for a glob, whose names cannot be followed.
    pub(super) is_reexport: bool,
}

/// The end of a path inside the product.
pub(super) struct Target<'a> {
    pub(super) module: Segments<'a>,
    /// True for an item that `module` defines, false for the module itself.
    pub(super) is_item: bool,
}

pub(super) struct ModuleTree<'a> {
    sources: &'a Sources,
    /// The folder of each crate.
    folders: BTreeMap<&'a str, &'a str>,
    test_code: TestCode,
    /// The file of each module, inline modules included.
    pub(super) files: BTreeMap<Segments<'a>, &'a str>,
    /// The path behind each imported name, by importing module.
    imports: BTreeMap<(Segments<'a>, &'a str), Segments<'a>>,
    pub(super) references: Vec<Reference<'a>>,
}

impl<'a> ModuleTree<'a> {
    /// Reads all crates of the product.
    pub(super) fn read(sources: &'a Sources, test_code: TestCode) -> ModuleTree<'a> {
        let (files, imports, references) = Default::default();
        let mut tree =
            ModuleTree { sources, folders: crates(sources), test_code, files, imports, references };
        for name in crates(sources).into_keys() {
            tree.read_file(&[name]);
        }
        tree
    }

    /// Follows `path`, written in `module`, through imports to its definition in the product.
    pub(super) fn resolve(&self, module: &[&'a str], path: &[&'a str]) -> Option<Target<'a>> {
        self.follow(module, path, IMPORT_CHAIN_MAX)
    }

    fn follow(&self, module: &[&'a str], path: &[&'a str], imports_left: usize) -> Option<Target<'a>> {
        let mut module = module.to_vec();
        for (at, &name) in path.iter().enumerate() {
            match name {
                "crate" => module.truncate(1),
                _ if let Some(name) =
                    name.strip_prefix("holdfast_").filter(|it| self.folders.contains_key(it)) =>
                {
                    module = vec![name]
                }
                "super" => module.truncate(module.len().checked_sub(1)?),
                "self" => {}
                _ if self.files.contains_key(&child(&module, name)) => {
                    // `pub use f::f;` gives a function the name of its module.
                    let is_item = at + 1 == path.len() && self.imports.contains_key(&(module.clone(), name));
                    module.push(name);
                    if is_item {
                        return Some(Target { module, is_item });
                    }
                }
                _ => {
                    let Some(import) = self.imports.get(&(module.clone(), name)) else {
                        // An unknown first segment is a local name or another crate.
                        return (at > 0).then_some(Target { module, is_item: true });
                    };
                    let target = self.follow(&module, import, imports_left.checked_sub(1)?)?;
                    if target.is_item {
                        return Some(target);
                    }
                    module = target.module;
                }
            }
        }
        Some(Target { module, is_item: false })
    }

    fn read_file(&mut self, module: &[&'a str]) {
        let name = if module.len() == 1 { "lib".into() } else { module[1..].join("/") };
        let candidates = [".rs", "/mod.rs"].map(|end| format!("{}/{name}{end}", self.folders[module[0]]));
        let found = candidates.iter().find_map(|path| self.sources.get_key_value(path));
        let (file, text) = found.unwrap_or_else(|| panic!("none of {candidates:?} exists"));
        match self.test_code {
            TestCode::Included => self.read_module(file, module, &lex(text)),
            TestCode::Excluded => self.read_module(file, module, &without_tests(&lex(text))),
        }
    }

    fn read_module(&mut self, file: &'a str, module: &[&'a str], tokens: &[Token<'a>]) {
        self.files.insert(module.to_vec(), file);
        let text = |at: usize| tokens.get(at).map_or("", |token| token.text);
        let mut at = 0;
        while at < tokens.len() {
            let start = at;
            let before = at.checked_sub(1).map_or("", text);
            match text(start) {
                "mod" => {
                    at += item_end(&tokens[start..]);
                    let inner = child(module, text(start + 1));
                    match text(at) {
                        ";" => self.read_file(&inner),
                        _ => self.read_module(file, &inner, &tokens[start + 3..at]),
                    }
                }
                "use" if text(start + 1) != "<" => {
                    at += item_end(&tokens[start..]);
                    self.read_use(module, &tokens[start + 1..=at], matches!(before, "pub" | ")"));
                }
                word if is_word(word) && !matches!(before, "fn" | "::") => {
                    let mut path = vec![word];
                    while text(at + 1) == "::" && is_word(text(at + 2)) {
                        at += 2;
                        path.push(text(at));
                    }
                    // A lone lower-case word is a variable, field or method, unless it is called.
                    let is_call = before != "." && text(at + 1) == "(";
                    if path.len() > 1 || is_call || word.starts_with(char::is_uppercase) {
                        let module = module.to_vec();
                        let line = tokens[start].line;
                        self.references.push(Reference { module, line, path, is_reexport: false });
                    }
                }
                _ => {}
            }
            at += 1;
        }
    }

    /// Records each leaf of a `use` tree as an import and as a reference.
    fn read_use(&mut self, module: &[&'a str], tokens: &[Token<'a>], is_public: bool) {
        let mut path = Vec::new();
        let mut prefix_lengths = Vec::new();
        let mut leaf = None;
        let mut tokens = tokens.iter().copied();
        while let Some(token) = tokens.next() {
            match token.text {
                "::" => leaf = None,
                "{" => prefix_lengths.push(path.len()),
                "as" => leaf = tokens.next(),
                "self" if !path.is_empty() => leaf = path.last().map(|&text| Token { text, ..token }),
                "," | "}" | ";" => {
                    if let Some(Token { text: name, line }) = leaf.take() {
                        let module = module.to_vec();
                        let is_reexport = is_public && name != "*";
                        if name != "*" {
                            self.imports.insert((module.clone(), name), path.clone());
                        }
                        self.references.push(Reference { module, line, path: path.clone(), is_reexport });
                    }
                    if token.text == "}" {
                        prefix_lengths.pop();
                    }
                    path.truncate(prefix_lengths.last().copied().unwrap_or(0));
                }
                name => {
                    path.push(name);
                    leaf = Some(token);
                }
            }
        }
    }
}

fn child<'a>(module: &[&'a str], name: &'a str) -> Segments<'a> {
    [module, &[name]].concat()
}

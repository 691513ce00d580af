//! The page of permissions, made from the matrix that grants them.

use std::path::Path;

use super::markdown::{head, section};
use super::source::{between, code, comment_above, strings};

const INTRODUCTION: &str = "\
A person in the panel has a role, and an API key has some of its creator's permissions. A permission counts only
within the holder's customer and domains. Operators' roles are in [Keys and operators](../operators.md).";
const MATRIX: &str = "\
\"Consent\" means only while the customer allows it. For the mail log, the quarantine and sender lists, a \"yes\" of a
technician or reseller administrator holds only as far as the customer's choice for its reseller allows, and that
of a superuser only for a US person. Support can also run the check of a route.";

/// Returns the text of `docs/reference/permissions.md`.
pub(super) fn page(root: &Path) -> String {
    let code = code(root, "src/tenancy/permission.rs");
    let variants = between(&code, "pub enum Role {", "\n}");
    let mut columns = vec!["Permission", "Meaning"];
    let mut roles = Vec::new();
    for name in between(&code, "[Role; 8] = [", "]").split("Role::").skip(1) {
        let name = name.trim_end().trim_end_matches(',');
        let names = between(&code, &format!("Role::{name} => ("), ")");
        let [word, label] = Vec::from_iter(strings(names))[..] else { panic!("{name} needs two names") };
        let meaning = comment_above(variants, variants.find(&format!(" {name},")).expect(name), 0);
        roles.push(vec![label.into(), format!("`{word}`"), meaning]);
        columns.push(label);
    }
    let permissions = Vec::from_iter(between(&code, "\nmatrix! {\n", "\n}").lines().map(row));
    head("Permissions", "src/tenancy/permission.rs", INTRODUCTION)
        + &section("Roles", "", &["Role", "In the API", "Who"], &roles)
        + &section("What each role may do", MATRIX, &columns, &permissions)
}

fn row(line: &str) -> Vec<String> {
    let [word, label] = Vec::from_iter(strings(line))[..] else { panic!("no row of the matrix: {line}") };
    let cells = between(line, "[", "]").split(' ').map(|cell| match cell {
        "Y" => "yes".into(),
        "C" => "consent".into(),
        "N" => "-".into(),
        _ => panic!("no cell of the matrix: {cell}"),
    });
    [format!("`{word}`"), label.into()].into_iter().chain(cells).collect()
}

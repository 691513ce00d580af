//! A test that writes the manual's list of API operations from the OpenAPI description.

use serde_json::Value;

use super::failure::Kind;
use super::{openapi, table};

const HEAD: &str = "\
# API

<!-- Generated from the OpenAPI description. Change src/panel/api/, not this page. -->

These are the operations of the panel's API. The panel's page `/api` adds their parameters and fields, and
`/api/v1/openapi.json` describes them for programs. [The API](../help/api.md) has examples.

Each path is below `/api/v1`. `C` stands for `/customers/{customer}`, and `D` for `C/domains/{domain}`.
";
const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];

fn page(description: &Value) -> String {
    let mut page = format!("{HEAD}\n## Conventions\n\n{}\n", text(&description["info"]["description"]));
    let mut paths = Vec::from_iter(description["paths"].as_object().into_iter().flatten());
    paths.sort_by_key(|(path, _)| *path);
    for tag in description["tags"].as_array().into_iter().flatten() {
        page += &format!("\n## {}\n\n| Request | What it does |\n| --- | --- |\n", text(&tag["name"]));
        for (path, item) in &paths {
            let methods = METHODS.into_iter().filter(|method| item[method]["tags"][0] == tag["name"]);
            page.extend(methods.map(|method| row(method, path, &item[method])));
        }
    }
    page += "\n## Errors\n\n| Status | Type | Meaning |\n| --- | --- | --- |\n";
    page.extend(Kind::ALL.map(|it| format!("| {} | `{}` | {} |\n", it.status(), it.code(), it.meaning())));
    page
}

fn row(method: &str, path: &str, operation: &Value) -> String {
    let path = path.trim_start_matches("/api/v1").replace("/customers/{customer}", "C");
    let path = path.replace("C/domains/{domain}", "D");
    let mut meaning = format!("{}. {}", text(&operation["summary"]), text(&operation["description"]));
    if operation["responses"]["412"].is_object() {
        meaning += " Takes `If-Match`.";
    }
    let meaning = Vec::from_iter(meaning.split_whitespace()).join(" ").replace('|', "\\|");
    format!("| `{} {path}` | {meaning} |\n", method.to_uppercase())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it reads and writes the manual")]
fn the_api_reference_is_current() {
    let page = page(&openapi::describe(&table::routes()));
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/api.md");
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(file, &page).unwrap();
    }
    let kept = std::fs::read_to_string(file).unwrap_or_default();
    let difference = kept.lines().zip(page.lines()).find(|(kept, made)| kept != made);
    assert!(kept == page, "{file} is out of date; run this test with HOLDFAST_BLESS=1: {difference:?}");
}

//! Renders the OpenAPI description as the readable reference at `/api`.

use maud::{Markup, html};
use serde_json::Value;

use super::failure::Kind;
use super::ui::{self, Tone};

/// Deepest nesting of fields that is listed. It also ends the walk through a recursive type.
const DEPTH_MAX: usize = 4;

const METHODS: [(&str, Tone); 5] = [
    ("get", Tone::Info),
    ("post", Tone::Good),
    ("put", Tone::Warn),
    ("patch", Tone::Warn),
    ("delete", Tone::Bad),
];

/// Renders the conventions, all operations by section, and the errors.
pub(super) fn render(description: &Value) -> Markup {
    let tags: Vec<&str> = list(&description["tags"]).map(|tag| text(&tag["name"])).collect();
    let anchor = |tag: &str| tag.to_lowercase().replace(' ', "-");
    let conventions = text(&description["info"]["description"]).split("\n\n");
    html! {
        (ui::card("Conventions", html! { ul { @for rule in conventions { li { (ui::prose(rule)) } } } }))
        nav aria-label="Contents" { ul.contents {
            @for tag in tags.iter().chain(&["Errors"]) { li { a href={ "#" (anchor(tag)) } { (tag) } } }
        } }
        @for tag in &tags {
            section.card id=(anchor(tag)) {
                h2 { (tag) }
                @for (path, item) in entries(&description["paths"]) { @for (method, tone) in METHODS {
                    @if item[method]["tags"][0] == *tag {
                        details.operation id=(text(&item[method]["operationId"])) {
                            summary {
                                (ui::badge(tone, &method.to_uppercase())) " " (text(&item[method]["summary"]))
                                " " code { (path) }
                            }
                            div { (Reference(description).operation(&item[method])) }
                        }
                    }
                } }
            }
        }
        section.card id="errors" { h2 { "Errors" } (Reference(description).errors()) }
    }
}

/// The whole description, in which `$ref` is resolved.
#[derive(Clone, Copy)]
struct Reference<'a>(&'a Value);

impl<'a> Reference<'a> {
    fn operation(self, operation: &'a Value) -> Markup {
        let parameters = list(&operation["parameters"]).map(|parameter| {
            let kind = format!("{}, in the {}", self.type_name(&parameter["schema"]), text(&parameter["in"]));
            row(
                text(&parameter["name"]),
                parameter["required"] == true,
                &kind,
                text(&parameter["description"]),
            )
        });
        let parameters: Vec<_> = parameters.collect();
        let (successes, failures): (Vec<_>, Vec<_>) =
            entries(&operation["responses"]).partition(|(status, _)| status.starts_with('2'));
        let failures: Vec<&str> = failures.iter().map(|(status, _)| status.as_str()).collect();
        html! {
            @if let Some(description) = operation["description"].as_str() { p { (ui::prose(description)) } }
            @if operation["security"].is_array() { p { "This operation needs no key." } }
            @if !parameters.is_empty() {
                h3 { "Parameters" }
                (ui::table("Parameters", &["Name", "Type", "Meaning"], parameters))
            }
            @if operation["requestBody"].is_object() { (self.body("Request", &operation["requestBody"], true)) }
            @for (status, response) in successes { (self.body(&format!("Answer {status}"), response, false)) }
            p.small.muted { a href="#errors" { "Errors" } ": " (failures.join(", ")) }
        }
    }

    fn body(self, title: &str, body: &'a Value, is_input: bool) -> Markup {
        let mut rows = Vec::new();
        let mut types = Vec::new();
        for (media_type, content) in entries(&body["content"]) {
            self.add_fields(&content["schema"], "", is_input, &mut rows);
            types.push(media_type.as_str());
        }
        html! {
            h3 { (title) " " span.small.muted {
                @if types.is_empty() { "no body" } @else { (types.join(" or ")) }
                @for (name, _) in entries(&body["headers"]) { ", with " (name) }
            } }
            @if !rows.is_empty() { (ui::table(title, &["Field", "Type", "Meaning"], rows)) }
        }
    }

    fn errors(self) -> Markup {
        let rows = Kind::ALL.map(|kind| {
            let code = html! { code.nowrap id=(kind.code()) { (kind.code()) } };
            vec![html! { (kind.status()) }, code, ui::prose(kind.meaning())]
        });
        html! {
            (ui::table("Errors", &["Status", "Type", "Meaning"], rows.into()))
            (self.body("Body of an error", &self.0["components"]["responses"][Kind::Invalid.code()], false))
        }
    }

    /// Adds a row for each field of `schema`, with names such as `items[].id` for nested ones.
    fn add_fields(self, schema: &'a Value, path: &str, is_input: bool, rows: &mut Vec<Vec<Markup>>) {
        let schema = self.resolve(schema);
        if path.matches('.').count() >= DEPTH_MAX {
            return;
        }
        for (name, field) in entries(&schema["properties"]) {
            let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
            let is_required = is_input && list(&schema["required"]).any(|required| required == name);
            let meaning = field.get("description").unwrap_or(&self.resolve(field)["description"]);
            rows.push(row(&path, is_required, &self.type_name(field), text(meaning)));
            self.add_fields(field, &path, is_input, rows);
        }
        if let Some(items) = schema.get("items") {
            self.add_fields(items, &format!("{path}[]"), is_input, rows);
        }
        variants(schema).for_each(|variant| self.add_fields(variant, path, is_input, rows));
    }

    fn type_name(self, schema: &'a Value) -> String {
        let schema = self.resolve(schema);
        let values = list(&schema["enum"]).chain(schema.get("const")).map(Value::to_string);
        let mut names: Vec<String> = values.chain(variants(schema).map(|one| self.type_name(one))).collect();
        if names.is_empty() {
            let kinds = list(&schema["type"]).map(text).chain(schema["type"].as_str());
            names.extend(kinds.map(|kind| match kind {
                "array" => format!("list of {}", self.type_name(&schema["items"])),
                "string" if schema["format"] == "date-time" => "time (RFC 3339)".into(),
                _ => kind.into(),
            }));
        }
        names.dedup();
        match names.split_last() {
            None => "any".into(),
            Some((last, [])) => last.clone(),
            Some((last, others)) => format!("{} or {last}", others.join(", ")),
        }
    }

    fn resolve(self, schema: &'a Value) -> &'a Value {
        let target = schema["$ref"].as_str().and_then(|target| self.0.pointer(target.strip_prefix('#')?));
        target.unwrap_or(schema)
    }
}

fn row(name: &str, is_required: bool, kind: &str, meaning: &str) -> Vec<Markup> {
    let name = html! { code { (name) } @if is_required { " " span.small.muted { "required" } } };
    // The meanings of an enum's words follow as a list in Markdown.
    let mut parts = meaning.split("\n- ").map(|part| ui::prose(part.trim_end()));
    let meaning = html! { (parts.next().unwrap_or_default()) @for word in parts { div.small { (word) } } };
    vec![name, html! { span.muted { (kind) } }, meaning]
}

fn variants(schema: &Value) -> impl Iterator<Item = &Value> {
    ["oneOf", "anyOf", "allOf"].into_iter().flat_map(move |key| list(&schema[key]))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

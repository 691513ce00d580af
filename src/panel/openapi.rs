//! Builds the OpenAPI 3.1 description from the route table.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::failure::{Kind, PROBLEM_JSON, Problem};
use super::payload::{described, with_header};
use super::routes::{Handler, Route, Routes, Signature};

/// The path of the description.
pub(super) const PATH: &str = "/api/v1/openapi.json";

/// The rules that hold for all operations, a paragraph each.
const CONVENTIONS: &str = "\
Create a key under API keys in the panel, and send it as `Authorization: Bearer KEY`.\n\n\
A list returns `items` and `next`. Pass `next` as the parameter `after` until it is null.\n\n\
To change something, read it first and send its `ETag` as `If-Match`. \
If somebody else changed it meanwhile, you get status 412 and nothing is overwritten.\n\n\
Version 1 only grows. Ignore fields that you do not know.";

/// Describes every API operation in `routes`.
pub(super) fn describe(routes: &Routes) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|s| s.definitions_path = "/components/schemas".into());
    let mut outputs = settings.clone().for_serialize().into_generator();
    // Inputs are inlined, because a type can require different fields in the two directions.
    let mut inputs = settings.with(|s| s.inline_subschemas = true).into_generator();
    let mut paths = json!({});
    let mut tags = Vec::new();
    for route in &routes.all {
        let Handler::Api(_, signature) = &route.handler else { continue };
        paths[&route.path][route.method.to_lowercase()] =
            operation(route, signature, &mut inputs, &mut outputs);
        tags.push(json!({ "name": signature.tag }));
    }
    tags.dedup();
    let problem: Value = outputs.subschema_for::<Problem>().into();
    let mut failures = json!({});
    for kind in Kind::ALL {
        let mut response = described(kind.meaning(), PROBLEM_JSON, problem.clone());
        if kind.is_temporary() {
            response = with_header(response, "Retry-After", "integer", "Seconds to wait.");
        }
        failures[kind.code()] = response;
    }
    let mut description = json!({
        "openapi": "3.1.0",
        "info": { "title": "Holdfast API", "version": "1", "description": CONVENTIONS },
        "tags": tags,
        "security": [{ "key": [] }],
        "paths": paths,
        "components": {
            "schemas": outputs.take_definitions(true),
            "responses": failures,
            "securitySchemes": { "key": { "type": "http", "scheme": "bearer", "bearerFormat": "hf_ID_SECRET" } },
        },
    });
    simplify(&mut description);
    description
}

/// Rewrites each schema below `value` into the forms that client generators know.
fn simplify(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(simplify),
        Value::Object(schema) => {
            schema.values_mut().for_each(simplify);
            join_constants(schema);
        }
        _ => {}
    }
}

/// Turns a `oneOf` of words into an `enum`. The meaning of each word moves into the description.
fn join_constants(schema: &mut Map<String, Value>) {
    let Some(Value::Array(choices)) = schema.get("oneOf") else { return };
    let mut words = Vec::new();
    let mut meanings = String::new();
    for choice in choices {
        match (&choice["const"], &choice["enum"]) {
            (Value::String(word), _) => {
                words.push(json!(word));
                meanings.extend(choice["description"].as_str().map(|text| format!("\n- `{word}`: {text}")));
            }
            (_, Value::Array(plain)) => words.extend(plain.iter().cloned()),
            _ => return,
        }
    }
    let own = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    let description = json!(format!("{own}\n{meanings}").trim_end());
    schema.remove("oneOf");
    schema.extend(
        [("type", json!("string")), ("enum", words.into()), ("description", description)]
            .map(|(key, value)| (key.into(), value)),
    );
}

fn operation(
    route: &Route,
    signature: &Signature,
    inputs: &mut SchemaGenerator,
    outputs: &mut SchemaGenerator,
) -> Value {
    let summary = signature.summary.to_lowercase().replace("'s", "");
    let words = summary.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !["", "a", "an", "the"].contains(word)).collect();
    let mut operation = json!({
        "operationId": words.join("_"),
        "summary": signature.summary,
        "tags": [signature.tag],
        "parameters": parameters(route, (signature.query)(inputs).as_value()),
        "responses": { signature.status.to_string(): (signature.success)(outputs) },
    });
    let body = (signature.body)(inputs);
    for kind in Kind::ALL.into_iter().filter(|kind| can_fail_with(route, body.is_some(), *kind)) {
        let reference = format!("#/components/responses/{}", kind.code());
        operation["responses"][kind.status().to_string()] = json!({ "$ref": reference });
    }
    if let Some(content) = body {
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    if !route.description.is_empty() {
        operation["description"] = json!(route.description);
    }
    if route.is_public {
        operation["security"] = json!([]);
    }
    operation
}

fn can_fail_with(route: &Route, has_body: bool, kind: Kind) -> bool {
    match kind {
        Kind::Malformed | Kind::Invalid | Kind::Unavailable => true,
        Kind::Unauthenticated | Kind::Forbidden | Kind::NotFound | Kind::Refused | Kind::TooMany => {
            !route.is_public
        }
        Kind::TooSlow | Kind::TooLarge | Kind::UnsupportedType => has_body,
        Kind::Changed | Kind::VersionRequired => route.takes_version,
        Kind::WrongMethod | Kind::Internal => false,
    }
}

fn parameters(route: &Route, query: &Value) -> Vec<Value> {
    let mut all = Vec::new();
    let mut add = |name: &str, place: &str, required: bool, description: &str, schema: Value| {
        all.push(json!({
            "name": name, "in": place, "required": required, "description": description, "schema": schema,
        }));
    };
    for name in route.path.split('/').filter_map(|part| part.strip_circumfix('{', '}')) {
        let description = match name {
            "domain" => "The domain's name.".into(),
            "mailbox" => "The part of the address before the @.".into(),
            "ip" => "The IP address.".into(),
            _ => format!("The {name}'s id."),
        };
        add(name, "path", true, &description, json!({ "type": "string", "minLength": 1 }));
    }
    for (name, schema) in query["properties"].as_object().into_iter().flatten() {
        let required = query["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
        add(
            name,
            "query",
            required,
            schema["description"].as_str().unwrap_or_default(),
            without_null(schema),
        );
    }
    if route.takes_version {
        let description =
            "The `ETag` that you last read, or a list of them. Required unless the operation says otherwise.";
        add("If-Match", "header", false, description, json!({ "type": "string" }));
    }
    all
}

/// Removes `null` from the schema of a query parameter, which can only be left out.
fn without_null(schema: &Value) -> Value {
    let mut schema = schema.as_object().cloned().unwrap_or_default();
    schema.retain(|key, value| !value.is_null() && key != "description");
    for choices in schema.values_mut().filter_map(Value::as_array_mut) {
        choices.retain(|choice| !choice.is_null() && choice != "null" && choice["type"] != "null");
    }
    if let Some(kind) =
        schema.get_mut("type").filter(|kind| kind.as_array().is_some_and(|all| all.len() == 1))
    {
        *kind = kind[0].take();
    }
    schema.into()
}

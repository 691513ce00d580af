//! Markup, formulas and header lines in every field stay text in pages, CSV, mail and logs.

use std::collections::{BTreeMap, BTreeSet};

use jepsen_style_tests::panel::{Mail, Response, html};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::assert_none;
use super::callers::Caller;
use super::table::{Call, Row, rows, unique};
use super::world::{World, furnish};

/// A formula that also tries to leave an attribute, a text area and the title.
const MARKUP: &str = "=1+1\" injected=\"'></textarea></title><script>alert(1)</script>,@SUM(1)";
/// The inputs. `{valid}` is the field's valid value. The last one stays where a field is replaced.
const PAYLOADS: [&str; 5] = [
    "{valid}\r\nInjected: yes",
    "\"a\nInjected: \u{1b}[2J\"@acme.example",
    "\"<script>{n}</script>\"@acme.example",
    "=2*{n}@acme.example",
    MARKUP,
];
/// The callers, in the order of preference.
const CALLERS: &str = "VRAEM";

/// A place of a request that takes text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    Field(String),
    List(String),
    Query(String),
    /// The last placeholder of the path, by its position.
    Segment(usize),
}

#[test]
fn hostile_text_in_any_field_stays_text() {
    let world = World::start(CALLERS);
    let rows = rows();
    let forms = form_fields(&world, &rows);
    let description = world.panel.api().get("/openapi.json").json();
    let mut faults = Vec::new();
    for row in &rows {
        let caller = world.permitted(row, CALLERS);
        let mut inputs = described_inputs(row, &description);
        let lasting = row.call(world.values(row));
        inputs.extend(forms.get(&(lasting.method, lasting.path)).cloned().unwrap_or_default());
        let fields = lasting.body.as_object().into_iter().flatten().filter(|(_, value)| value.is_string());
        inputs.extend(fields.map(|(name, _)| Input::Field(name.clone())));
        inputs.extend(row.pattern.ends_with('}').then(|| Input::Segment(row.pattern.matches('/').count())));
        faults.extend(inputs.iter().flat_map(|input| try_input(&world, row, caller, input)));
    }
    faults.extend(from_files_and_dns(&world).iter().filter_map(response_fault));
    faults.extend(stored_faults(&world, &rows));
    faults.extend(mail_faults(&world));
    let logs = world.panel.logs();
    let forged =
        logs.split('\n').filter(|line| line.starts_with("Injected") || line.contains(['\r', '\u{1b}']));
    faults.extend(forged.map(|line| format!("in a log: {line:?}")));
    assert_none(&faults);
}

/// The fields of all forms on all pages, by method and target.
fn form_fields(world: &World, rows: &[Row]) -> BTreeMap<(String, String), Vec<Input>> {
    let mut fields = BTreeMap::from([(("GET".into(), "/login".into()), vec![Input::Query("next".into())])]);
    for row in rows.iter().filter(|row| row.method == "GET" && !row.is_api() && row.uses_up.is_empty()) {
        for form in world.permitted(row, "RAEM").send(&row.call(world.values(row))).forms() {
            let input = if form.method == "GET" { Input::Query } else { Input::Field };
            let names = form.controls.into_iter().map(|(name, _)| name);
            // Any text ticks `restricted`, which would hide the customer from the maker of its keys.
            let names = names.filter(|name| name != "form_token" && name != "restricted");
            fields.entry((form.method, form.action)).or_default().extend(names.map(input));
        }
    }
    fields
}

/// The query parameters and body fields that the OpenAPI description gives an operation.
fn described_inputs(row: &Row, description: &Value) -> BTreeSet<Input> {
    let operation = &description["paths"][&row.pattern][row.method.to_lowercase()];
    assert!(!row.is_api() || operation.is_object() || row.pattern.ends_with(".json"), "{}", row.route());
    let takes_text =
        |schema: &Value| !["boolean", "integer"].iter().any(|it| schema["type"].to_string().contains(it));
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let query = parameters.filter(|it| it["in"] == "query" && takes_text(&it["schema"]));
    let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
    let schema =
        schema["$ref"].as_str().and_then(|target| description.pointer(&target[1..])).unwrap_or(schema);
    let fields = schema["properties"].as_object().into_iter().flatten().filter(|(_, it)| takes_text(it));
    fields
        .map(
            |(name, it)| {
                if it["items"].is_null() { Input::Field(name.clone()) } else { Input::List(name.clone()) }
            },
        )
        .chain(query.map(|it| Input::Query(it["name"].as_str().unwrap().into())))
        .collect()
}

/// Sends each payload in one place of an otherwise valid request.
fn try_input(world: &World, row: &Row, caller: &Caller, input: &Input) -> Vec<String> {
    let mut values = None;
    let mut faults = Vec::new();
    for payload in PAYLOADS {
        let mut call = row.call(values.get_or_insert_with(|| world.fresh_values(row, caller)));
        place(&mut call, input, &payload.replace("{n}", &unique().to_string()));
        let response = caller.send(&call);
        if response.status < 400 {
            values = None;
            world.restore(row);
        }
        let fault = response_fault(&response).or_else(|| response_fault(&follow(caller, &response)?));
        faults.extend(fault.map(|fault| format!("{} with {payload:?} in {input:?}: {fault}", row.route())));
    }
    faults
}

fn place(call: &mut Call, input: &Input, payload: &str) {
    let after = |valid: &Value| payload.replace("{valid}", valid.as_str().unwrap_or("/"));
    let encoded: String = after(&Value::Null).bytes().map(|byte| format!("%{byte:02X}")).collect();
    match input {
        Input::Field(name) => call.body[name] = after(&call.body[name]).into(),
        Input::List(name) => call.body[name] = json!([after(&call.body[name][0])]),
        Input::Query(name) => call.path += &format!("?{name}={encoded}"),
        Input::Segment(at) => {
            call.path =
                call.path.split('/').take(*at).chain([encoded.as_str()]).collect::<Vec<_>>().join("/");
        }
    }
}

/// Opens the target of a redirect, with the cookie that carries its notice.
fn follow(caller: &Caller, response: &Response) -> Option<Response> {
    let mut caller = caller.clone();
    for (_, cookie) in response.headers.iter().filter(|(name, _)| name == "set-cookie") {
        caller.cookies += &format!("; {}", cookie.split(';').next()?);
    }
    Some(caller.get(response.header("location").filter(|_| response.status == 303)?))
}

/// The pages that quote an uploaded file, its name, or a TXT record.
fn from_files_and_dns(world: &World) -> [Response; 2] {
    let World { panel, tenant, .. } = world;
    let browser = &world.panel.superuser().browser;
    let form = browser.open(&format!("{}/mailboxes/import", tenant.domain_path)).form_with("file");
    let upload = browser.submit(form.upload("file", "<script>.csv", PAYLOADS.join("\n").as_bytes()));
    let unproven = panel.unproven_customer("Unproven", "unproven.example", false);
    panel.dns.set("_holdfast.unproven.example", "TXT", &["holdfast-proof=<script>\r\nInjected: yes"]);
    let proof = browser.submit(browser.open(&unproven.domain_path).form("Verify domain"));
    [upload.assert_text("<script>"), proof.assert_text("<script>")]
}

/// Reads every page and export, now that hostile names are stored.
fn stored_faults(world: &World, rows: &[Row]) -> Vec<String> {
    let World { panel, tenant, .. } = world;
    panel.api().patch(&tenant.path, json!({ "name": MARKUP })).assert_ok();
    panel.api().patch(&world.reseller.path, json!({ "name": MARKUP, "support": MARKUP })).assert_ok();
    let formulas = json!({ "addresses": ["=2*3", "+2*3", "-2*3", format!("@{}", tenant.domain)] });
    panel.api().post(&format!("{}/mailboxes", tenant.domain_path), formulas).assert_ok();
    // The activity's export begins a cell with the name of whoever acted.
    panel.person(tenant, "=2*3", "customer_admin", &[]);
    let terms = json!({ "permissions": ["domain_view"] });
    let key = world.caller('A').with_key(panel, &tenant.path, MARKUP, terms);
    key.get(&format!("/api/v1{}", tenant.domain_path)).assert_ok();
    let read = |row: &Row| {
        let caller = world.permitted(row, "RAEM");
        let mut values = world.fresh_values(row, caller);
        if row.takes("customer") {
            values.insert("key", key.key.split('_').nth(1).unwrap().into());
        }
        caller.send(&row.call(&values))
    };
    let all: Vec<_> = rows.iter().filter(|row| row.method == "GET").map(read).collect();
    assert!(all.iter().filter(|page| page.is_html() && page.text().contains(MARKUP)).count() > 20);
    assert!(all.iter().filter(|file| is_csv(file) && file.body.contains("=2*3")).count() >= 4);
    all.iter().filter_map(response_fault).collect()
}

/// Has each kind of mail sent for a customer with a hostile name, and reads all mail so far.
fn mail_faults(World { panel, reseller, .. }: &World) -> Vec<String> {
    let tenant = panel.customer(MARKUP, "hostile.example");
    let test_mails = panel.mails("sales").len();
    panel.resell(&tenant, reseller);
    furnish(panel, &tenant);
    panel.furnish_sending(&tenant);
    panel.mailbox_user("info@hostile.example");
    wait_for("the test mail", || panel.mails("sales").len() > test_mails);
    let mails: Vec<_> = panel.server.taken().iter().map(|taken| Mail::parse(&taken.octets)).collect();
    assert!(mails.iter().any(|mail| mail.body.contains("<script>")), "no mail names the customer");
    assert!(mails.iter().any(|mail| mail.html.contains("&lt;script&gt;")), "no HTML names the customer");
    let is_forged = |text: &str| text.lines().any(|line| line.starts_with("Injected"));
    let is_bad = |mail: &&Mail| {
        is_forged(&mail.header)
            || is_forged(&mail.body)
            || mail.html.contains("<script")
            || html::elements(&mail.html).any(|it| it.attribute("injected").is_some())
    };
    let commands = panel.server.commands().into_iter().filter(|command| is_forged(command));
    mails.iter().filter(is_bad).map(|mail| format!("{mail:?}")).chain(commands).collect()
}

fn is_csv(response: &Response) -> bool {
    response.header("content-type").is_some_and(|kind| kind.starts_with("text/csv"))
}

fn response_fault(response: &Response) -> Option<String> {
    let is_injected = |it: html::Element<'_>| it.attribute("injected").is_some();
    let fault = if response.status >= 500 || [401, 429].contains(&response.status) {
        "the input was not examined"
    } else if response.header("injected").is_some() {
        "a header was added"
    } else if response.header("x-content-type-options") != Some("nosniff") {
        "a browser may guess the type"
    } else if response.is_html()
        && (response.has_foreign_script() || html::elements(&response.body).any(is_injected))
    {
        "text became markup"
    } else if is_csv(response) && has_formula(&response.body) {
        "a cell is a formula"
    } else {
        return None;
    };
    Some(format!("{fault}: {:.400}", response.to_string()))
}

fn has_formula(csv: &str) -> bool {
    let mut is_quoted = false;
    let mut cells = csv.split(|character| {
        is_quoted ^= character == '"';
        !is_quoted && matches!(character, ',' | '\n')
    });
    cells.any(|cell| cell.trim_start_matches(['"', ' ', '\t']).starts_with(['=', '+', '-', '@']))
}

#[test]
fn unescaped_text_is_noticed() {
    for (kind, body, is_fault) in [
        ("text/html", "<p><script>alert(1)</script></p>", true),
        ("text/html", "<input value=\"\" injected=\"\">", true),
        ("text/html", "<input value=\"&quot; injected=&quot;&lt;script&gt;\">", false),
        ("text/csv", "a,b\r\n=1,c\r\n", true),
        ("text/csv", "a,\"@SUM(1,2)\"\r\n", true),
        ("text/csv", "'=1,\"a,=1\"\r\n", false),
    ] {
        let headers = [("content-type", kind), ("x-content-type-options", "nosniff")];
        let headers = headers.map(|(name, value)| (name.to_string(), value.to_string())).into();
        let response = Response { path: "/".into(), status: 200, headers, body: body.into() };
        assert_eq!(response_fault(&response).is_some(), is_fault, "{body}");
    }
}

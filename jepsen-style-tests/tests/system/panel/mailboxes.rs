//! Tests of mailbox lists in the panel and the API.

use std::process::Command;

use jepsen_style_tests::panel::filter::PROTECTION_LEVEL;
use jepsen_style_tests::panel::{Api, Browser, Panel, Request, Response};
use jepsen_style_tests::tools::{unpacked, wait_for};
use serde_json::{Value, json};

use super::domains::wait_rcpt;

/// A customer with the routed domain `d.example`.
struct Lists {
    panel: Panel,
    api: Api,
    admin: Browser,
    path: String,
}

impl Lists {
    fn start() -> Lists {
        let panel = Panel::start();
        let tenant = panel.customer("Harbour Clinic", "d.example");
        panel.nodes.route("d.example", panel.server.address());
        let api = panel.api().clone();
        let admin = panel.administrator(&tenant).browser;
        Lists { panel, api, admin, path: format!("{}/mailboxes", tenant.domain_path) }
    }

    fn upload(&self, file: impl AsRef<[u8]>) -> Response {
        let form = self.admin.open(&format!("{}/import", self.path)).form_with("file");
        self.admin.submit(form.upload("file", "list.csv", file.as_ref()))
    }

    fn csv(&self, query: &str, file: impl AsRef<[u8]>) -> Request {
        Request::new("PUT", &format!("{}{query}", self.path)).body("text/csv", file.as_ref())
    }

    fn put(&self, query: &str, file: impl AsRef<[u8]>) -> Response {
        self.api.send(self.api.with_version(self.csv(query, file)))
    }

    fn total(&self) -> Value {
        self.api.get(&self.path).json()["total"].take()
    }
}

fn users(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|n| format!("user{n:06}@d.example\n")).collect()
}

#[test]
fn mailboxes_change_after_a_preview() {
    let lists = Lists::start();
    exports_of_other_programs_are_read(&lists);
    the_first_list_starts_refusals(&lists);
    a_file_that_is_cut_short_is_stopped(&lists);
    the_second_of_two_administrators_is_asked_again(&lists);
    odd_addresses_stay_text(&lists);
    let question = lists.admin.click(&lists.admin.open(&lists.path), "Delete the whole list");
    lists.admin.submit(question.form("Delete list")).assert_text("No list yet");
    wait_rcpt(&lists.panel, "anybody@d.example", 250);
}

/// Writes workbooks with two libraries, and one whose sheet expands a thousandfold.
const WORKBOOKS: &str = r#"
import openpyxl, xlsxwriter, zipfile
book = openpyxl.Workbook()
for row in [['Staff of 2030'], [], ['Room', 'E-Mail', 'Aliases'], [7, 'A@d.example', 'b@d.example\nc@d.example']]:
    book.active.append(row)
book.save('openpyxl.xlsx')
book = xlsxwriter.Workbook('sheets.xlsx')
book.add_worksheet('Read me').write('A1', 'Ask IT & Co')
people, groups, former = (book.add_worksheet(name) for name in ['People', 'Groups', 'Former'])
people.write_url('C3', 'mailto:a@d.example')
people.write_rich_string('C4', 'b', book.add_format({'bold': True}), '@d.example')
groups.write_formula('A1', '="c"&"@d.example"', None, 'c@d.example')
former.write('A1', 'x@d.example')
former.hide()
book.close()
with zipfile.ZipFile('sheets.xlsx') as small, zipfile.ZipFile('huge.xlsx', 'w', zipfile.ZIP_DEFLATED) as huge:
    for name in small.namelist():
        huge.writestr(name, small.read(name) + b' ' * (65 << 20 if name.endswith('sheet2.xml') else 0))
"#;

#[test]
fn command_line_api_and_panel_read_a_file_alike() {
    let Some(python) = unpacked("openpyxl and XlsxWriter", "HOLDFAST_PYTHON", "python/bin/python") else {
        return;
    };
    let lists = Lists::start();
    let dir = lists.panel.nodes.dir();
    assert!(Command::new(python).args(["-c", WORKBOOKS]).current_dir(dir).status().unwrap().success());
    for (name, text) in [
        (
            "ldif",
            "dn: uid=a\nmail: a@d.example\nmailAlternateAddress: b@d.example\n\ndn: uid=c\nmail: c@d.example\n",
        ),
        ("valiases", "a@d.example: b@d.example\nc@d.example: x@e.example\n*: :fail:\n"),
        ("names", "a\nb\nc\n"),
    ] {
        std::fs::write(dir.join(name), text).unwrap();
    }
    let put = |media_type: &str, file: &[u8]| {
        lists.api.send(Request::new("PUT", &format!("{}?dry_run=true", lists.path)).body(media_type, file))
    };
    for (name, media_type, note) in [
        ("openpyxl.xlsx", "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet", ""),
        ("sheets.xlsx", "application/octet-stream", "was not read, because it is hidden"),
        ("ldif", "text/plain", ""),
        ("valiases", "text/csv", "lists forwarders"),
        ("names", "text/plain", "without a domain"),
    ] {
        let path = dir.join(name).display().to_string();
        let file = std::fs::read(dir.join(name)).unwrap();
        let plan = put(media_type, &file).assert_text(note).json();
        assert_eq!(plan["added"], json!(["a@d.example", "b@d.example", "c@d.example"]), "{name}");
        assert_eq!(plan["notes"] == json!([]), note.is_empty(), "{plan}");
        lists
            .upload(file)
            .assert_text("New in the list a@d.example b@d.example c@d.example")
            .assert_text(note);
        let load = lists.panel.nodes.insist(&["mailbox", "load", "d.example", &path, "--dry-run"]);
        assert!(
            load.stdout.ends_with(b"less\n  + a@d.example\n  + b@d.example\n  + c@d.example\n"),
            "{load:?}"
        );
        assert!(String::from_utf8_lossy(&load.stderr).contains(note), "{load:?}");
    }
    let huge = std::fs::read(dir.join("huge.xlsx")).unwrap();
    put("application/octet-stream", &huge)
        .assert_status(422)
        .assert_text("too much content when it is unpacked");

    lists.put("", "a@d.example\n*@d.example\n").assert_text("catch-all");
    assert_eq!(lists.api.get(&lists.path).json()["catch_all"], true);
}

fn exports_of_other_programs_are_read(lists: &Lists) {
    let utf16: Vec<u8> = "\u{feff}Name\tMail\r\nA\ta@d.example\r\nB\tb@d.example"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for file in [
        &utf16[..],
        b"E-Mail;Name\r\na@d.example;B\xfcro\r\nb@d.example;B\r\n",
        b"#TYPE Mailbox\n\"proxyAddresses\"\n\"SMTP:a@d.example;smtp:b@d.example;smtp:a@e.example\"",
        b"Mailboxes,,\n,,\nEmail\n\"Desk, Front\" <a@d.example>\nmailto:b@d.example",
        b"\xe2\x80\x8ba@d.example OK\nb@d.example OK\n",
    ] {
        lists.upload(file).assert_text("New in the list a@d.example b@d.example");
        assert_eq!(lists.put("?dry_run=true", file).json()["added"], json!(["a@d.example", "b@d.example"]));
    }
    let text = "Old;New\na@d.example;b@d.example\n;c@e.example\n";
    let form = lists.admin.open(&format!("{}/import", lists.path)).form_with("text").set("text", text);
    let page = lists.admin.submit(form).assert_status(422).assert_text("the field “Columns”");
    let page = lists
        .admin
        .submit(page.form_with("text").set("columns", "New"))
        .assert_text("Line 3")
        .assert_text("check “Skip");
    lists
        .admin
        .submit(page.form_with("text").with("skip_other_domains", "on"))
        .assert_text("New in the list b@d.example");
    lists.put("?columns=2", text).assert_status(422).assert_text("skip_other_domains=true");
    for bad in [
        json!([]),
        json!([""]),
        json!(["<>"]),
        json!(["smtp:"]),
        json!(["a@e.example"]),
        json!(["a\r\nBcc: b@d.example"]),
    ] {
        lists.api.put(&lists.path, json!({ "addresses": bad })).assert_status(422);
    }
    assert_eq!(lists.total(), 0);
}

fn the_first_list_starts_refusals(lists: &Lists) {
    let Lists { panel, api, admin, path } = lists;
    api.put(&format!("{path}/info"), Value::Null).assert_status(409).assert_text("every other address");
    let preview = lists.upload(users(0..20)).assert_text("This is the first list");
    wait_rcpt(panel, "info@d.example", 250);
    let list = admin.on(3).submit(preview.form("Confirm")).assert_text("Added 20 addresses");
    wait_rcpt(panel, "info@d.example", 550);
    let typed = admin
        .click(&list, "Add by hand")
        .form_with("addresses")
        .set("addresses", "Info, user000001@d.example");
    let list = admin.submit(admin.submit(typed).assert_text("Already in the list").form("Confirm"));
    wait_rcpt(panel, "info@d.example", 250);
    let preview = admin.submit(list.form("Remove")).assert_text("To be removed info@d.example");
    admin.submit(preview.form("Confirm")).assert_ok();
    wait_rcpt(panel, "info@d.example", 550);
}

fn a_file_that_is_cut_short_is_stopped(lists: &Lists) {
    for (file, reason, first_to_go) in [
        (users(0..15), "5 of 20 mailboxes would be removed", "user000015@d.example"),
        (users(0..19) + "user000019@d.exa", "cut short: line 20", "user000019@d.example"),
    ] {
        lists.put("", &file).assert_status(409).assert_text(reason).assert_text(first_to_go);
        let preview = lists.upload(&file).assert_text(reason).assert_text(first_to_go);
        lists.admin.submit(preview.form("Confirm")).assert_status(409).assert_text("check the box");
        assert_eq!(lists.total(), 20);
    }
    lists.put("", users(0..16)).assert_ok();
    lists.admin.submit(lists.upload(users(0..10)).form("Confirm").with("force", "on")).assert_ok();
    assert_eq!(lists.total(), 10);
}

fn the_second_of_two_administrators_is_asked_again(lists: &Lists) {
    let Lists { api, admin, path, .. } = lists;
    let preview = lists.upload(users(0..11));
    let dry_run = lists.put("?dry_run=true", users(0..11));
    api.put(&format!("{path}/new@d.example"), Value::Null).assert_ok();
    api.send(lists.csv("", users(0..11))).assert_status(428);
    api.send(lists.csv("", users(0..11)).header("If-Match", &dry_run.etag())).assert_status(412);
    let again = admin
        .submit(preview.form("Confirm"))
        .assert_status(412)
        .assert_text("Added the mailbox new@d.example");
    admin.submit(again.assert_text("To be removed new@d.example").form("Confirm")).assert_ok();

    let at_once = |request: &dyn Fn(u64) -> Request| {
        let sent = [1, 2, 3]
            .map(|node| (api.on(node), request(node)))
            .map(|(api, request)| std::thread::spawn(move || api.send(request)));
        let mut statuses = sent.map(|thread| thread.join().expect("an answer").status);
        statuses.sort();
        statuses
    };
    let etag = api.get(path).etag();
    let replace =
        |node| lists.csv("", format!("{}one{node}@d.example", users(0..11))).header("If-Match", &etag);
    assert_eq!(at_once(&replace), [200, 412, 412]);
    assert_eq!(at_once(&|node| Request::new("PUT", &format!("{path}/each{node}"))), [200; 3]);
    api.delete(&format!("{path}/each1")).assert_ok();
    assert_eq!(lists.total(), 14);
}

fn odd_addresses_stay_text(lists: &Lists) {
    let Lists { api, admin, path, .. } = lists;
    let odd = [
        "@d.example",
        "+1@d.example",
        "-1@d.example",
        "\"<script>,;=1\"@d.example",
        "=1+1@d.example",
        "büro@d.example",
    ];
    api.put(&format!("{path}?force=true"), json!({ "addresses": odd })).assert_ok();
    let page = admin.open(path).assert_text("<script>");
    assert!(!page.body.contains("<script>"));
    let file = admin.click(&page, "Export CSV").body;
    assert!(!file.lines().any(|line| line.starts_with(['=', '+', '-', '@'])), "{file}");
    lists.upload(&file).assert_text("Nothing would change");
    api.delete(path).assert_status(204);
    admin.submit(lists.upload(&file).form("Confirm")).assert_ok();
    let mut after = Some(String::new());
    for address in odd {
        let page = api.get(&format!("{path}?limit=1&after={}", after.expect("a next page"))).json();
        assert_eq!(page["items"], json!([address]));
        after = page["next"].as_str().map(String::from);
    }
    assert_eq!(after, None);
    api.delete(&format!("{path}/@d.example")).assert_status(409).assert_text("catch-all");
    api.delete(&format!("{path}/@d.example?force=true")).assert_ok();
}

#[test]
fn a_list_of_100000_mailboxes_survives_the_death_of_its_node() {
    let mut lists = Lists::start();
    let file = users(0..100_000);
    let path = lists.path.clone();
    let form = lists.upload(&file).assert_text("To add 100,000").form("Confirm");
    let request = Request::of_form(&form).header("Cookie", &lists.admin.cookies());
    let endpoint = lists.panel.endpoint.clone();
    let first = std::thread::spawn(move || endpoint.try_send(request).is_ok());
    lists.api = lists.api.on(2);
    lists.admin = lists.admin.on(3);
    wait_for("the import to begin", || lists.total().as_u64() > Some(0));
    lists.panel.nodes.kill(1);
    first.join().unwrap();
    wait_rcpt(&lists.panel, "user099999@d.example", 250);
    wait_for("the same click to complete the list on another node", || {
        let again =
            lists.admin.submit(form.clone()).forms().into_iter().find(|form| form.button == "Confirm");
        println!("left by the dead node: {}", lists.total());
        again.into_iter().for_each(|form| drop(lists.admin.submit(form)));
        lists.api.get(&path).json()["enforced"] == true
    });
    wait_rcpt(&lists.panel, "user100000@d.example", 550);
    lists
        .admin
        .click(&lists.admin.open(&path).assert_text("100,000 mailboxes"), "Next page")
        .assert_text("user000050@");
    assert_eq!(
        lists.api.get(&format!("{path}?q=R099999@D.ex")).json()["items"],
        json!(["user099999@d.example"])
    );
    assert!(lists.api.get(&format!("{path}.csv")).body.lines().skip(1).eq(file.lines()));
    let more: Vec<String> = (0..100_001).map(|n| n.to_string()).collect();
    lists
        .api
        .post(&path, json!({ "addresses": more }))
        .assert_status(409)
        .assert_text("the limit is 200,000");
}

#[test]
fn a_person_is_one_row_and_keeps_the_aliases_on_each_way_out_and_back() {
    let Lists { panel, api, admin, path } = Lists::start();
    panel.nodes.wait_level(PROTECTION_LEVEL);
    let aliases = json!({ "ann@d.example": ["a.lee@d.example", "lee@d.example"] });
    let list = json!({ "addresses": ["ann@d.example", "bo@d.example"], "aliases": aliases });
    api.put(&path, list).assert_ok();
    let page =
        admin.open(&path).assert_text("2 mailboxes").assert_text("Also a.lee@d.example, lee@d.example");
    assert_eq!(page.body.matches("aria-label=\"Remove ").count(), 2);
    admin.open(&format!("{path}?q=a.lee")).assert_text("ann@d.example");

    let read = api.get(&path).json();
    assert_eq!(read["aliases"], aliases);
    let export = admin.open(&format!("{path}.csv")).assert_ok().body;
    let empty = || api.put(&format!("{path}?force=true"), json!({ "addresses": ["bo"] })).assert_ok();
    empty();
    api.put(&path, json!({ "addresses": read["items"], "aliases": read["aliases"] })).assert_ok();
    assert_eq!(api.get(&path).json()["aliases"], aliases);
    empty();
    api.send(api.with_version(Request::new("PUT", &path).body("text/csv", export.as_bytes()))).assert_ok();
    assert_eq!(api.get(&path).json()["aliases"], aliases);
    let stray = json!({ "addresses": ["bo"], "aliases": { "nobody": ["x"] } });
    api.put(&format!("{path}?force=true"), stray).assert_status(422).assert_text("nobody");
}

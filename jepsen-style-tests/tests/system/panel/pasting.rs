//! What people paste, reload and spell in their own way, in pages and in the API.

use jepsen_style_tests::panel::{Panel, Request, Response, Tenant};
use serde_json::json;

use super::login::is_logged_in;

const DOMAIN: &str = "xn--bcher-kva.example";

#[test]
fn input_is_taken_as_people_and_programs_write_it() {
    let panel = Panel::start();
    let shop = panel.customer("Bookshop", DOMAIN);
    panel.unproven_customer("Clinic", "clinic.example", false);
    forms_take_what_is_pasted(&panel, &shop);
    searches_take_what_is_pasted(&panel, &shop);
    no_page_shows_an_a_label(&panel, &shop);
    the_api_takes_other_spellings_and_ignores_nothing(&panel, &shop);
    a_form_that_is_sent_again_changes_nothing(&panel, &shop);
    no_login_outlives_its_mailbox(&panel, &shop);
}

fn forms_take_what_is_pasted(panel: &Panel, shop: &Tenant) {
    let api = panel.api();
    let browser = &panel.superuser().browser;
    let invite = |typed: &str| {
        let form = browser.open(&format!("{}/people/new", shop.path)).form("Send invitation");
        browser.submit(form.set("address", typed).set("role", "domain_admin").with("domains", DOMAIN))
    };
    invite("\"Desk, Help\" <Desk@People.example>;").assert_text("a link to desk@people.example.");
    invite("mailto:owner@bücher.example.").assert_text("a link to owner@bücher.example.");
    invite("A <a@people.example>, B <b@people.example>").assert_status(422).assert_text("one email address");

    let route = format!("{}/route", shop.domain_path);
    let relay = format!("relay.example:{}", panel.server_port());
    panel.dns.set(&format!("mail.{DOMAIN}"), "A", &["127.0.0.1"]);
    let hosts = [&relay, "HTTPS://mail.bücher.example.:8443/owa/#inbox"];
    let saved = api.put(&route, json!({ "hosts": hosts, "tls": "opportunistic" })).assert_ok();
    assert_eq!(saved.json()["hosts"], json!([relay, format!("mail.{DOMAIN}")]));
    let limited =
        json!({ "name": "Sync", "permissions": ["route_view"], "domains": ["https://Bücher.example/"] });
    assert_eq!(api.post(&format!("{}/keys", shop.path), limited).string("/domains/0"), DOMAIN);

    let claimed = api.post(&format!("{}/domains", shop.path), json!({ "name": "www.shop.example/about" }));
    assert_eq!(claimed.string("/name"), "shop.example");

    let mailboxes = json!({ "addresses": ["sales", "info", "a", "b", "c", "d"] });
    api.put(&format!("{}/mailboxes", shop.domain_path), mailboxes).assert_ok();
    let form = browser.open(&format!("{}/mailboxes/add", shop.domain_path)).form("Show what");
    let preview = browser.submit(form.set("addresses", "Help Desk <help@bücher.example>"));
    preview.assert_ok().assert_text("New in the list help@bücher.example");
    let sent = api.post(&format!("{route}/test-mail"), json!({ "to": "a@bücher.example (Sales)" }));
    assert_eq!(sent.string("/to"), format!("a@{DOMAIN}"));
    assert!(panel.wait_mail("a@", 0).body.contains("mail for bücher.example"), "the mail shows an A-label");
}

fn searches_take_what_is_pasted(panel: &Panel, shop: &Tenant) {
    let search = |list: &str, text: &str| {
        let query = serde_urlencoded::to_string([("q", text)]).unwrap();
        panel.api().get(&format!("{list}?{query}")).assert_ok().json()["items"].as_array().unwrap().clone()
    };
    let [people, keys, domains, activity] =
        ["people", "keys", "domains", "activity"].map(|list| format!("{}/{list}", shop.path));
    let id = |list: &str, text: &str| search(list, text)[0]["id"].as_str().unwrap().to_string();
    let person = id(&people, "desk");
    let key = id(&keys, "sync");
    let mailboxes = format!("{}/mailboxes", shop.domain_path);
    for (list, text, found) in [
        ("/customers", "BÜCHER", 1),
        ("/customers", "bücher.example.", 1),
        ("/customers", "https://www.bücher.example/impressum", 1),
        ("/customers", "Help Desk <desk@people.example>", 1),
        ("/customers", "anybody@bücher.example", 1),
        ("/customers", &shop.id.to_uppercase(), 1),
        ("/customers", &format!("https://panel.example{}/domains", shop.path), 1),
        ("/customers", &person, 1),
        ("/customers", &format!("hf_{key}"), 1),
        ("/customers", "stranger@people.example", 0),
        ("/customers", "root@people.example", 0),
        (&people, "Owner <owner@bücher.example>", 1),
        (&people, &person, 1),
        (&keys, &format!("hf_{key}"), 1),
        (&domains, "http://bücher.example/", 1),
        (&activity, "<owner@bücher.example>", 1),
        (&mailboxes, "Sales <sales@bücher.example.>", 1),
    ] {
        let items = search(list, text);
        assert_eq!(items.len(), found, "{text} in {list}: {items:?}");
        assert!(list != "/customers" || items.iter().all(|item| item["name"] == "Bookshop"), "{text}");
    }
}

/// Follows every link but to signed receipts. Only `code` may hold an A-label, for DNS editors.
fn no_page_shows_an_a_label(panel: &Panel, shop: &Tenant) {
    let browser = &panel.superuser().browser;
    let mut paths = vec!["/customers".to_string()];
    let mut at = 0;
    while let Some(path) = paths.get(at).cloned() {
        at += 1;
        let page = browser.open(&path).assert_ok();
        let outside = page.body.split("<code").map(|part| part.split_once("</code>").map_or(part, |it| it.1));
        let text =
            Response { body: outside.collect(), ..page.clone() }.text().replace(&shop.administrator, "");
        assert!(!page.is_html() || !text.contains("xn--"), "{path}: {text}");
        for (_, link) in page.links() {
            if link.starts_with(&shop.path)
                && !link.contains(['?', '#'])
                && !link.ends_with("/receipt")
                && !paths.contains(&link)
            {
                paths.push(link);
            }
        }
    }
    assert!(paths.len() > 20, "{paths:?}");
}

fn the_api_takes_other_spellings_and_ignores_nothing(panel: &Panel, shop: &Tenant) {
    let api = panel.api();
    let list = format!("{}/mailboxes", shop.domain_path);
    for (word, applied) in [("True", false), ("TRUE", false), ("1", false), ("False", true), ("0", true)] {
        let answer = api.put(&format!("{list}/sales?dry_run={word}"), json!(null)).assert_ok();
        assert_eq!(answer.json()["applied"], applied, "{word}");
    }
    for word in ["", "maybe", "None"] {
        api.put(&format!("{list}/new?dry_run={word}"), json!(null)).assert_status(422).assert_text("dry_run");
    }

    let rename = |body: &[u8]| Request::new("PATCH", &shop.path).body("application/json", body);
    let text = "\u{feff}{\"name\": \"Bücher\"}";
    let wide = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
    for body in [text.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
        assert_eq!(api.send(api.with_version(rename(&body))).string("/name"), "Bücher");
    }

    let tag = api.get(&shop.path).etag();
    for (lines, status) in [
        (vec![format!("\"old\", W/{tag} ,\"other\"")], 200),
        (vec!["\"old\"".into(), tag.clone()], 200),
        (vec![format!("{}-gzip\"", &tag[..tag.len() - 1])], 200),
        (vec!["\"old\", \"other\"".into()], 412),
        (vec![",".into()], 412),
    ] {
        let mut request = rename(b"{}");
        request.headers.extend(lines.into_iter().map(|line| ("If-Match".to_string(), line)));
        api.send(request).assert_status(status);
    }

    for (path, name, remedy) in [
        ("/customers", "page", "pass `next`"),
        (&list, "offset", "pass `next`"),
        (&format!("{}/activity/export", shop.path), "since", "It takes kind"),
        (&format!("{}/traffic", shop.domain_path), "since", "It takes none"),
    ] {
        let refusal = api.get(&format!("{path}?{name}=2")).assert_status(422).assert_text(remedy);
        assert_eq!(refusal.string("/errors/0/field"), name);
        api.get(&format!("{path}?_=1700000000")).assert_ok();
    }
}

fn a_form_that_is_sent_again_changes_nothing(panel: &Panel, shop: &Tenant) {
    let browser = &panel.superuser().browser;
    let keys = format!("{}/keys", shop.path);
    let fill =
        || browser.open(&format!("{keys}/new")).form("Create key").set("name", "Twin").set("access", "all");
    let hidden = |site| Request::of_form(&fill()).header("Origin", "null").header("Sec-Fetch-Site", site);
    for site in ["same-site", "cross-site", "none"] {
        browser.send(hidden(site)).assert_status(403);
    }
    browser.send(hidden("same-origin").header("Origin", "https://other.test")).assert_status(403);
    let first = hidden("same-origin");
    browser.send(first.clone()).assert_text("Your new API key");
    browser.submit(fill()).assert_text("Your new API key");
    browser.follow(browser.on(2).send(first)).assert_text("created before");
    assert_eq!(panel.api().get(&format!("{keys}?q=twin")).json()["items"].as_array().unwrap().len(), 2);

    let person = panel.api().get(&format!("{}/people?q=desk", shop.path)).string("/items/0/id");
    let reset = browser.open(&format!("{}/people/{person}/reset", shop.path)).form("new invitation");
    let text = browser.submit(reset.clone()).text();
    let link = text.split(' ').find(|word| word.contains("/invitation/")).unwrap();
    browser.on(3).submit(reset).assert_text("made before");
    let invited = panel.browser();
    let key = invited.open(link).text_of("totp-key");
    assert_eq!(invited.on(2).open(link).text_of("totp-key"), key);
    assert_ne!(browser.open(link).text_of("totp-key"), key);
}

fn no_login_outlives_its_mailbox(panel: &Panel, shop: &Tenant) {
    let api = panel.api();
    let list = format!("{}/mailboxes", shop.domain_path);
    let allow =
        |is_on: bool| drop(api.patch(&shop.domain_path, json!({ "mailbox_login": is_on })).assert_ok());
    let run = |words: &[&str]| assert!(panel.nodes.insist(words).status.success(), "{words:?}");
    allow(true);
    let colleague = panel.mailbox_user("info@bücher.example");
    let comes_back = |name: &str, leave_and_return: &dyn Fn(&str)| {
        let address = format!("{name}@{DOMAIN}");
        let holder = panel.mailbox_user(&address);
        let mails = panel.mails(&address).len();
        holder.submit(holder.open("/login/link").form("Send").set("address", &format!("Me <{address}>")));
        let unused = panel.wait_mail(&address, mails).link();
        leave_and_return(&address);
        assert!(!is_logged_in(&holder), "{name}");
        holder.open(&unused).assert_status(404);
        assert!(is_logged_in(&panel.mailbox_user(&address)), "the new holder of {name}");
    };
    comes_back("b", &|_| {
        api.delete(&format!("{list}/b")).assert_ok();
        api.on(2).put(&format!("{list}/b"), json!(null)).assert_ok();
    });
    comes_back("c", &|address| {
        run(&["mailbox", "remove", "--force", address]);
        run(&["mailbox", "add", address]);
    });
    assert!(is_logged_in(&colleague));
    comes_back("sales", &|_| [false, true].into_iter().for_each(allow));
    comes_back("d", &|address| {
        api.delete(&list).assert_ok();
        api.put(&list, json!({ "addresses": [address] })).assert_ok();
    });
}

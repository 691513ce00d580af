//! Customers: the form that creates one, the list, settings, restriction and removal.

use jepsen_style_tests::panel::{Panel, Person, Request};
use serde_json::{Value, json};

const NAME: &str = "<script>Ärzte</script> & Co";

#[test]
fn customers_are_created_found_changed_and_removed() {
    let panel = Panel::start();
    one_form_creates_all_or_nothing(&panel);
    the_list_has_pages_and_a_search(&panel);
    the_second_editor_is_asked_again(&panel);
    restricting_shuts_out_unmarked_staff(&panel);
    removal_ends_sessions_keys_and_invitations(&panel);
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

fn one_form_creates_all_or_nothing(panel: &Panel) {
    let root = &panel.superuser().browser;
    let page = root.click(&root.open("/customers").assert_text("No customers yet"), "New customer");
    let form = page.form("Create customer").set("name", NAME).set("domain", "Ärzte.example.");
    let form = form.set("administrator", "First@people.example");
    for (field, typed, remedy) in [
        ("name", "", "Enter a name"),
        ("name", "a\u{202e}b", "one line"),
        ("domain", "clinic..example", "domain"),
        ("domain", "192.0.2.1", "domain"),
        ("administrator", "first@people.example\r\nBcc: other@people.example", "one email address"),
    ] {
        let again = root.submit(form.clone().set(field, typed)).assert_status(422);
        assert!(again.text_of(&format!("{field}-error")).contains(remedy), "{again}");
        assert_eq!(again.form("Create customer").value(field), Some(typed));
    }
    assert!(names(&panel.api().get("/customers").json()).is_empty());

    let created = root.submit(form.clone()).assert_text(NAME);
    root.on(2).submit(form).assert_status(409).assert_text("already exists");
    assert!(!created.has_foreign_script());
    let link = created.text_of("invitation-link");
    let mail = panel.wait_mail("first@people.example", 0);
    assert!(mail.link() == link && mail.body.contains(NAME), "{mail:?}");
    assert!(!panel.logs().contains(link.rsplit('/').next().unwrap()));
    let path = created.link("Open the customer");
    let admin = Person::accept(panel.browser().on(2), &link, &path, "first@people.example");
    admin.browser.open("/").assert_text("xn--rzte-koa.example");
    assert_eq!(panel.mails("first@people.example").len(), 1);
}

fn the_list_has_pages_and_a_search(panel: &Panel) {
    for (name, domain) in
        [("Clinic West", "w.example"), ("clinic East", "e.example"), ("Clinic West", "x.example")]
    {
        panel.unproven_customer(name, domain, domain == "x.example");
    }
    let first = panel.api().get("/customers?q=CLINIC&limit=2");
    assert_eq!(names(&first.json()), ["clinic East", "Clinic West"]);
    let second =
        panel.api().on(3).get(&format!("/customers?q=CLINIC&limit=2&after={}", first.string("/next")));
    assert_eq!((names(&second.json()), &second.json()["next"]), (vec!["Clinic West"], &Value::Null));
    assert_eq!(names(&panel.api().get("/customers?q=w.exam").json()), ["Clinic West"]);
    for query in ["limit=0", "limit=501", "after=nonsense"] {
        panel.api().get(&format!("/customers?{query}")).assert_status(422);
    }
    panel.superuser().browser.open("/customers").assert_text(NAME).assert_text("Restricted");
}

fn the_second_editor_is_asked_again(panel: &Panel) {
    let tenant = panel.unproven_customer("Old name", "rename.example", false);
    let admin = panel.administrator(&tenant).browser.on(2);
    let api = panel.api();
    let form = admin.open(&format!("{}/settings", tenant.path)).form("Save").set("name", "Second name");
    let rename = Request::new("PATCH", &tenant.path).json(&json!({ "name": "First name" }));
    api.send(rename.clone()).assert_status(428);
    let rename = api.with_version(rename);
    let mut statuses = std::thread::scope(|scope| {
        let rename = &rename;
        [1, 2, 3]
            .map(|node| scope.spawn(move || api.on(node).send(rename.clone()).status))
            .map(|it| it.join().unwrap())
    });
    statuses.sort();
    assert_eq!(statuses, [200, 412, 412]);

    let asked = admin.submit(form).assert_text("First name").assert_text("Second name");
    assert_eq!(api.get(&tenant.path).string("/name"), "First name");
    let saved = admin.submit(asked.form("Save")).assert_text("saved");
    assert_eq!(names(&api.get("/customers?q=rename").json()), ["Second name"]);
    admin.submit(saved.form("Save").with("restricted", "on")).assert_status(403);
}

fn restricting_shuts_out_unmarked_staff(panel: &Panel) {
    let tenant = panel.unproven_customer("Works", "works.example", false);
    let unmarked = panel.staff("unmarked", &["--superuser"]);
    let staff_key = panel.key(&unmarked, &[]);
    let customer_key = panel.key(&Person { scope: tenant.path.clone(), ..unmarked }, &[]);
    customer_key.get(&tenant.path).assert_ok();
    staff_key.patch(&tenant.path, json!({ "restricted": true })).assert_status(403);

    let root = &panel.superuser().browser;
    let form = root.open(&format!("{}/settings", tenant.path)).form("Save");
    root.submit(form.set("restricted", "on")).assert_text("now restricted");
    staff_key.on(2).get(&tenant.path).assert_status(404);
    assert!(names(&staff_key.get("/customers?q=works").json()).is_empty());
    customer_key.get(&tenant.path).assert_status(401);
    assert_is_dead(panel, &panel.invitation(&tenant));

    panel.api().patch(&tenant.path, json!({ "restricted": false })).assert_ok();
    assert_eq!(names(&staff_key.get("/customers?q=works").json()), ["Works"]);
}

fn assert_is_dead(panel: &Panel, invitation: &str) {
    let page = panel.browser().open(invitation);
    assert!(page.status < 500 && !page.forms().iter().any(|form| form.has("password")), "{page}");
}

fn removal_ends_sessions_keys_and_invitations(panel: &Panel) {
    let tenant = panel.customer("Leaving", "leaving.example");
    let admin = panel.administrator(&tenant);
    let root = &panel.superuser().browser;
    let key = panel.key(&admin, &[]);
    let invitation = panel.invite(&tenant.path, "second", "customer_admin", &[]).string("/link");
    let question = root.click(&root.open(&format!("{}/settings", tenant.path)), "Remove customer");
    root.submit(question.form("Remove customer")).assert_status(409).assert_text("leaving.example");
    panel.api().delete(&tenant.domain_path).assert_ok();
    root.submit(question.form("Remove customer")).assert_text("was removed");

    panel.api().get(&tenant.path).assert_status(404);
    key.on(2).get(&tenant.path).assert_status(401);
    assert!(admin.browser.on(3).open("/account").path.starts_with("/login"));
    assert_is_dead(panel, &invitation);
    root.open("/staff/activity").assert_text("Removed the customer \"Leaving\"");
}

#[test]
fn one_search_finds_a_customer_behind_two_thousand_others() {
    let panel = Panel::start();
    let create = |name: String| {
        let domain = format!("{}.example", name.to_lowercase());
        let new = json!({ "name": name, "domain": domain, "administrator": "it@people.example" });
        panel.api().post("/customers", new).assert_ok();
    };
    (0..2010).for_each(|n| create(format!("Clinic{n}")));
    create("Zenith".into());
    let found = panel.api().get("/customers?q=zenith").json();
    assert_eq!((&found["items"][0]["name"], &found["next"]), (&json!("Zenith"), &json!(null)));
}

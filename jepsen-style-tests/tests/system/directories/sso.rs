//! Single sign-on: against an issuer that lies, and a real one in Chromium.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use jepsen_style_tests::panel::{Browser, Chromium, PASSWORD, Panel, Person, Response, Tenant, Totp};
use jepsen_style_tests::peers::odd_issuer::{CONTINUE, OddIssuer, SECRET};
use jepsen_style_tests::peers::tls_server::Certificate;
use jepsen_style_tests::tools::{program, unpacked};
use serde_json::{Value, json};

use super::acme;
use crate::authentication::said;
use crate::filter::assert_has;
use crate::log_store::{answer, evidence_of};

/// Goes from `page` to the issuer, and comes back as `subject`.
pub(super) fn pass(issuer: &OddIssuer, browser: &Browser, page: &str, subject: &str) -> Response {
    browser.open(&issuer.way_back(&browser.open(page).link(CONTINUE), subject))
}

/// Sets single sign-on up without our second factor, and has `ann` accept an invitation. Returns the login address.
pub(super) fn set_up(panel: &Panel, tenant: &Tenant, issuer: &OddIssuer) -> String {
    let mut settings = issuer.settings();
    settings["issuer_enforces_second_factor"] = true.into();
    let login = panel.api().patch(&format!("{}/sso", tenant.path), settings).assert_ok().string("/login_url");
    let invitation = panel.invite(&tenant.path, "ann", "customer_admin", &[]).string("/link");
    pass(issuer, &panel.browser(), &invitation, "ann").assert_text("ann@people.example");
    login
}

fn start() -> (OddIssuer, Panel, Tenant, String) {
    let issuer = OddIssuer::start();
    let panel = Panel::start_with(&|_, text| issuer.admitted_in(&text));
    let acme = acme(&panel);
    let login = set_up(&panel, &acme, &issuer);
    (issuer, panel, acme, login)
}

fn is_logged_in(browser: &Browser) -> bool {
    browser.open("/account").path == "/account"
}

#[test]
fn a_false_foreign_or_replayed_token_logs_nobody_in() {
    let (issuer, panel, acme, login) = start();
    let browser = panel.browser();
    let link = browser.open(&login).link(CONTINUE);
    for (name, value, words) in [
        ("alg", json!("none"), "is not signed"),
        ("iss", json!("https://far.example"), "another issuer"),
        ("iss", json!(null), "another issuer"),
        ("aud", json!("other"), "another client"),
        ("aud", json!(["panel", "other"]), "another client"),
        ("azp", json!("other"), "another client"),
        ("exp", json!(1_700_000_000), "has expired"),
        ("exp", json!(null), "has expired"),
        ("nbf", json!(9_000_000_000_u64), "not valid yet"),
        ("nonce", json!("other"), "another login"),
        ("nonce", json!(null), "another login"),
        ("sub", json!(""), "names nobody"),
        ("sub", json!("eve"), "no account here is linked"),
    ] {
        let mut changes = json!({ "sub": "ann", "email": "ann@people.example" });
        changes[name] = value;
        browser.open(&issuer.way_back_with(&link, changes)).assert_status(403).assert_text(words);
    }
    let back = issuer.way_back(&link, "ann");
    let other = panel.customer("Other", "other.example");
    let other_login =
        panel.api().patch(&format!("{}/sso", other.path), issuer.settings()).string("/login_url");
    let invited = panel.api().get(&format!("{}/people?q=admin", acme.path)).string("/items/0/id");
    for refused in [
        browser.open(&format!("{back}.more")),
        browser.open(&format!("{back}&error=access_denied")),
        browser.open(&issuer.way_back(&link, "eve").replace("login.0", &format!("invitation.{invited}"))),
        browser.open(&back.replace(&login, &other_login)),
        browser.open(&back.replace("/callback", "/code")),
        pass(&issuer, &browser, &other_login, "ann"),
        pass(&issuer, &browser, &panel.invitation(&acme), "ann"),
        panel.browser().open(&back),
    ] {
        refused.assert_status(403);
    }
    assert!(!is_logged_in(&browser));
    let home = browser.on(2).open(&back).assert_text("ann@people.example");
    browser.submit(home.form("Log out")).assert_text(CONTINUE);
    browser.on(3).open(&back).assert_status(403).assert_text("already used");
    assert!(!is_logged_in(&browser));
}

#[test]
fn an_issuer_that_staff_named_gives_them_no_confirmed_account() {
    let (issuer, panel, acme, _) = start();
    let first = panel.administrator(&acme);
    let admin = panel.key(&first, &[]);
    let people = format!("{}/people", acme.path);
    let join = |name: &str| {
        let invited = admin
            .post(&people, json!({ "address": format!("{name}@people.example"), "role": "customer_admin" }));
        pass(&issuer, &panel.browser(), &invited.string("/link"), name).assert_ok();
        let person = admin.get(&format!("{people}/{}", invited.string("/person/id"))).json();
        (person["needs_confirmation"] == true, person["unconfirmed_issuer"].is_string())
    };
    assert_eq!(join("bob"), (true, true));
    admin.patch(&format!("{}/sso", acme.path), json!({})).assert_ok();
    assert_eq!(join("cy"), (false, false));

    // Another client id does not make it the account's own issuer.
    let shop = panel.unproven_customer("Shop", "shop.example", false);
    let owner = panel.key(&panel.administrator(&shop), &[]);
    let path = format!("{}/sso", shop.path);
    let mut placeholder = issuer.settings();
    placeholder["client_id"] = "later".into();
    placeholder["issuer_enforces_second_factor"] = true.into();
    panel.api().patch(&path, placeholder).assert_ok();
    let own = json!({ "client_id": issuer.settings()["client_id"], "client_secret": SECRET, "issuer_enforces_second_factor": true });
    owner.patch(&path, own).assert_ok();
    panel.prove(&shop.domain_path);
    let invitee = json!({ "address": "eve@people.example", "role": "customer_admin" });
    let invited = owner.post(&format!("{}/people", shop.path), invitee);
    pass(&issuer, &panel.browser(), &invited.string("/link"), "eve").assert_ok();
    assert_eq!(
        owner.get(&format!("{}/people?q=eve", shop.path)).json()["items"][0]["needs_confirmation"],
        true
    );

    // Nor does the first proof confirm an account that logs in there.
    let lab = panel.unproven_customer("Lab", "lab.example", false);
    let mut settings = issuer.settings();
    settings["issuer_enforces_second_factor"] = true.into();
    panel.api().patch(&format!("{}/sso", lab.path), settings).assert_ok();
    pass(&issuer, &panel.browser(), &panel.invitation(&lab), "dan").assert_ok();
    panel.prove(&lab.domain_path);
    assert_eq!(
        panel.api().get(&format!("{}/people", lab.path)).json()["items"][0]["needs_confirmation"],
        true
    );
}

#[test]
fn nothing_outlasts_an_issuer_of_staff_and_a_confirmation_covers_ones_own() {
    let (issuer, panel, _, _) = start();
    for (by_staff, domain) in [(true, "staff.example"), (false, "own.example")] {
        let tenant = panel.unproven_customer("Lab", domain, false);
        let admin = panel.administrator(&tenant);
        let path = format!("{}/sso", tenant.path);
        let key = panel.key(&admin, &[]);
        if by_staff { panel.api() } else { &key }.patch(&path, issuer.settings()).assert_ok();
        let code = &admin.recovery_codes()[0];
        let form = admin.browser.open("/account/sso").form_with("current_code").set("current_code", code);
        let link = admin.browser.submit(form.set("current_password", PASSWORD)).link(CONTINUE);
        admin.browser.open(&issuer.way_back(&link, "dan")).assert_text("is linked");
        if by_staff {
            panel.api().delete(&path).assert_ok();
        }
        panel.prove(&tenant.domain_path);
        assert_eq!(
            [is_logged_in(&admin.browser), key.get(&tenant.domain_path).status == 200],
            [!by_staff; 2]
        );
        assert_ne!(
            panel.api().get(&format!("{}/people", tenant.path)).json()["items"][0]["needs_confirmation"],
            true
        );
    }
}

#[test]
fn p5_an_unconfirmed_issuer_does_not_outlast_a_reseller() {
    let (issuer, panel, acme, login) = start();
    let north = panel.reseller("North IT", "owner");
    let first = panel.administrator(&acme);
    let [terms, sso] = ["reseller", "sso"].map(|it| format!("{}/{it}", acme.path));
    let admin = panel.key(&first, &[]);
    let leave = json!({ "id": "" });
    panel.resell(&acme, &north);
    for api in [&admin, &north.api] {
        api.patch(&terms, leave.clone()).assert_status(409).assert_text("has not confirmed");
    }
    let page = first.browser.open(&format!("{}/settings/reseller", acme.path));
    first.browser.submit(page.form("Continue without a reseller")).assert_text("has not confirmed");

    panel.api().patch(&terms, leave.clone()).assert_ok();
    panel.browser().open(&login).assert_status(404);
    admin.get(&format!("{}/activity", acme.path)).assert_text("Turned single sign-on off");

    // A confirmed one stays.
    panel.api().patch(&sso, issuer.settings()).assert_ok();
    panel.resell(&acme, &north);
    admin.patch(&sso, json!({})).assert_ok();
    admin.patch(&terms, leave).assert_ok();
    assert!(admin.get(&sso).json()["issuer"].is_string());
}

#[test]
fn p5_an_owner_who_links_an_unconfirmed_issuer_stays_the_owner() {
    let (issuer, panel, acme, _) = start();
    let north = panel.reseller("North IT", "owner");
    panel.resell(&acme, &north);
    let admin = panel.key(&panel.administrator(&acme), &[]);
    let invitee = json!({ "address": "bob@people.example", "role": "customer_admin" });
    let invited = north.api.post(&format!("{}/people", acme.path), invitee);
    let bob = Person::accept(panel.browser(), &invited.string("/link"), &acme.path, "bob@people.example");
    let account = panel.person_path(&bob);
    let code = &bob.recovery_codes()[0];
    admin.post(&format!("{account}/confirmation"), Value::Null).assert_ok();
    let form = bob.browser.open("/account/sso").form_with("current_code").set("current_code", code);
    let link = bob.browser.submit(form.set("current_password", PASSWORD)).link(CONTINUE);
    bob.browser.open(&issuer.way_back(&link, "bob")).assert_text("is linked");
    assert_eq!(admin.get(&account).json()["needs_confirmation"], true);
    north
        .api
        .post(&format!("{account}/reset"), json!({}))
        .assert_status(409)
        .assert_text("own administrators");
}

#[test]
fn our_second_factor_stays_and_one_administrator_keeps_a_password() {
    let (issuer, panel, acme, login) = start();
    let api = panel.api();
    let path = format!("{}/sso", acme.path);
    api.delete(&path).assert_text("No administrator could log in");
    panel.dns.set("inside.example", "A", &["127.0.0.2"]);
    for (url, words) in [
        ("https://inside.example", "only public"),
        ("http://relay.example", "https URL"),
        (&format!("{}/other", issuer.url), "calls itself"),
    ] {
        api.patch(&path, json!({ "issuer": url })).assert_status(422).assert_text(words);
    }
    let evidence = || answer(&evidence_of(&panel, &acme), "Single sign-on");
    assert_has(&evidence(), &["stated", "the panel asks for none"]);
    assert!(
        !api.patch(&path, json!({ "issuer_enforces_second_factor": false }))
            .assert_ok()
            .body
            .contains(SECRET)
    );
    assert_has(&evidence(), &["configured", "followed by the panel's second factor"]);
    let ann = panel.browser();
    let page = pass(&issuer, &ann, &login, "ann");
    ann.submit(page.form_with("code").set("code", &Totp::new(&page.text_of("totp-key")).next_code()))
        .assert_ok();
    ann.open("/account").assert_text("Your account is linked");

    let keeper = panel.administrator(&acme);
    let [bob, carl] = ["bob", "carl"].map(|it| panel.person(&acme, it, "customer_admin", &[]));
    let codes = bob.recovery_codes();
    let form = bob.browser.open("/account/sso").form_with("current_code").set("current_code", &codes[0]);
    bob.browser.submit(form.clone()).assert_status(422);
    let link = bob.browser.submit(form.set("current_password", PASSWORD)).link(CONTINUE);
    bob.browser.open(&issuer.way_back(&link, "bob")).assert_text("is linked");
    let browser = panel.browser();
    let form = pass(&issuer, &browser, &login, "bob").form_with("code");
    browser.submit(form.clone().set("code", "12345")).assert_status(422);
    assert!(!is_logged_in(&browser));
    browser.submit(form.set("code", &codes[1])).assert_text("bob@people.example");

    let keys = [&bob, &carl].map(|person| panel.key(person, &[]));
    api.patch(&path, json!({ "required": true, "password_keeper": "ann@people.example" })).assert_status(422);
    api.patch(&path, json!({ "required": true, "password_keeper": keeper.address })).assert_ok();
    assert!(!is_logged_in(&carl.browser));
    let statuses = keys.map(|key| [key.get(&acme.domain_path).status, key.delete(&path).status]);
    assert_eq!(statuses, [[200, 403], [401, 401]]);
    carl.log_in(&panel.browser()).assert_text("requires single sign-on");
    keeper.log_in(&panel.browser()).assert_ok();
    keeper.browser.open(&path).assert_text("carl@people.example");
    let person = |name: &str| {
        format!(
            "{}/people/{}",
            acme.path,
            api.get(&format!("{}/people?q={name}", acme.path)).string("/items/0/id")
        )
    };
    api.delete(&person("admin")).assert_text("keeps the only password");
    let invitation = api.post(&format!("{}/reset", person("bob")), json!({})).string("/link");
    assert!(!panel.browser().open(&invitation).assert_ok().body.contains("password_again"));
    pass(&issuer, &panel.browser(), &login, "bob").assert_status(403);
    assert_has(&said(&panel, "customer sso acme.example --allow-passwords"), &["passwords  allowed"]);
    api.delete(&path).assert_ok();
    assert!(!is_logged_in(&ann) && panel.browser().open(&login).status == 404);
}

const PROVIDER: &str = "import Provider from 'oidc-provider'; import https from 'https'; import fs from 'fs';
    const [cert, key, client_secret, back] = process.argv.slice(1);
    const provider = new Provider('https://relay.example:8443', { clients: [{ client_id: 'panel', client_secret, redirect_uris: [back] }] });
    https.createServer({ cert: fs.readFileSync(cert), key: fs.readFileSync(key) }, provider.callback())
        .listen(8443, '127.0.0.1', () => console.log('ready'));
    process.stdin.on('end', process.exit).resume();";

#[test]
fn chromium_logs_in_at_a_real_provider_while_a_node_dies() {
    let Some((modules, node)) = unpacked("oidc-provider", "HOLDFAST_OIDC", "oidc").zip(program("node"))
    else {
        return;
    };
    let Some(chromium) = Chromium::find() else { return };
    let certificate = Certificate::new(&["relay.example"]);
    let mut panel = Panel::start_with(&|_, text| certificate.trusted_in(&text));
    let acme = acme(&panel);
    let mut command = Command::new(node);
    command.args(["--input-type=module", "-e", PROVIDER]).args(certificate.files());
    command.args([SECRET, &panel.api().get(&format!("{}/sso", acme.path)).string("/redirect_uri")]);
    let mut provider =
        command.current_dir(modules).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    assert!(BufReader::new(provider.stdout.as_mut().unwrap()).lines().any(|line| line.unwrap() == "ready"));
    let colleague = panel.invite(&acme.path, "ann", "customer_admin", &[]).string("/link");
    let facts = json!({ "invitation": panel.invitation(&acme), "colleague": colleague, "secret": SECRET, "hosts": { "relay.example": "127.0.0.1" } });
    chromium.run(&mut panel, "sso.py", facts);
    provider.wait().unwrap();
}

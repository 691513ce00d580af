//! Invitations, logins, guessed passwords and the links of mailbox users.

use std::process::Command;

use jepsen_style_tests::panel::{Browser, PASSWORD, Panel, Person, Response, Totp};
use jepsen_style_tests::tools::{program, wait_for};
use serde_json::json;

pub(super) fn log_in(browser: &Browser, address: &str, password: &str, code: &str) -> Response {
    let form = browser.open("/login?next=/account").form("Log in");
    browser.submit(form.set("address", address).set("password", password).set("code", code))
}

pub(super) fn is_logged_in(browser: &Browser) -> bool {
    browser.open("/account").assert_ok().path == "/account"
}

#[test]
fn staff_get_in_by_invitation_password_and_code() {
    let panel = Panel::start();
    an_invitation_survives_mistakes_and_works_once(&panel);
    a_code_works_once_on_all_nodes(&panel);
    guessing_slows_one_name_and_network(&panel);
    the_command_lets_the_last_superuser_back_in(&panel);
    assert!(!panel.logs().contains(PASSWORD));
}

#[test]
fn the_codes_of_oathtool_are_accepted() {
    let Some(oathtool) = program("oathtool") else { return };
    let panel = Panel::start();
    let address = "oncall@people.example";
    let browser = panel.browser();
    let page = browser.open(&panel.invite_staff(address, &["--support"]));
    let output = Command::new(oathtool).args(["--totp", "-b", "-w1", &page.text_of("totp-key")]).output();
    let codes = String::from_utf8(output.unwrap().stdout).unwrap();
    let (now, next) = codes.trim().split_once('\n').unwrap();
    let form = page.form("Save").set("password", PASSWORD).set("password_again", PASSWORD);
    assert_eq!(browser.submit(form.set("code", now)).path, "/cluster");
    assert_eq!(log_in(&panel.browser(), address, PASSWORD, next).path, "/account");
}

fn an_invitation_survives_mistakes_and_works_once(panel: &Panel) {
    let link = panel.invite_staff("First@People.example", &["--support"]);
    let browser = panel.browser();
    let scanner = panel.browser().on(2).open(&link).assert_ok();
    let mut page = browser.open(&link).assert_text("first@people.example");
    assert_ne!(page.text_of("totp-key"), scanner.text_of("totp-key"), "the link reveals the second factor");
    let totp = Totp::new(&page.text_of("totp-key"));
    let fill = |page: &Response, password, again, steps_ago: u64| {
        let form = page.form("Save").set("password", password).set("password_again", again);
        form.set("code", &totp.code_at(Totp::step() - steps_ago))
    };
    for (password, again, steps_ago, fault) in [
        ("short", "short", 0, "This password has 5"),
        (PASSWORD, "something else", 0, "passwords differ"),
        (PASSWORD, PASSWORD, 2, "code does not match"),
    ] {
        page = browser.submit(fill(&page, password, again, steps_ago)).assert_status(422).assert_text(fault);
        assert!(!page.body.contains(PASSWORD));
    }
    browser.on(3).submit(fill(&page, PASSWORD, PASSWORD, 0));
    assert!(is_logged_in(&browser));
    browser.submit(fill(&page, PASSWORD, PASSWORD, 0)).assert_status(404);
    panel.browser().open(&link).assert_status(404).assert_text("ask for a new invitation");
    assert!(!panel.logs().contains(link.rsplit('/').next().unwrap()));
}

fn a_code_works_once_on_all_nodes(panel: &Panel) {
    let person = panel.staff("racer", &["--support"]);
    let address = &person.address;
    let code = &person.totp.next_code();
    let mut statuses = std::thread::scope(|scope| {
        let browsers = [1, 2, 3].map(|node| panel.browser().on(node));
        let logins =
            browsers.map(|browser| scope.spawn(move || log_in(&browser, address, PASSWORD, code).status));
        logins.map(|login| login.join().unwrap())
    });
    statuses.sort();
    assert_eq!(statuses, [200, 422, 422]);
    wait_for("the warning", || person.browser.open("/account").text().contains("wrong or used code"));
}

fn guessing_slows_one_name_and_network(panel: &Panel) {
    let victim = panel.staff("victim", &["--support"]);
    let colleague = panel.staff("colleague", &["--support"]);
    let guesser = panel.browser().from("127.0.9.1");
    let code = victim.totp.next_code();
    let refusal = |address: &str, password, code| {
        log_in(&guesser, address, password, code).assert_status(422).body.replace(address, "ADDRESS")
    };
    let unknown = refusal("nobody@people.example", PASSWORD, &code);
    assert!(unknown.contains("value=\"ADDRESS\""));
    assert_eq!(refusal(&victim.address, "a wrong password", &code), unknown);
    assert_eq!(refusal(&victim.address, PASSWORD, ""), unknown);
    for address in ["nobody@people.example", "VICTIM@people.example"] {
        let mut answers =
            (2..32).map(|host| log_in(&guesser.from(&format!("127.0.9.{host}")), address, "guess", ""));
        let slowed = answers.find(|answer| answer.status != 422).expect("30 guesses were not slowed down");
        assert!(slowed.assert_status(429).header("retry-after").is_some());
    }
    assert_eq!(
        log_in(&panel.browser().from("127.0.10.1"), &victim.address, PASSWORD, &code).path,
        "/account"
    );
    colleague.log_in(&guesser);
    assert!(is_logged_in(&guesser));
    assert!(panel.logs().contains("panel login refused client=127.0.9.1"));
}

fn the_command_lets_the_last_superuser_back_in(panel: &Panel) {
    let root = panel.superuser();
    let key = panel.api();
    for (arguments, status, fault) in [
        (&["root@people.example", "--support"][..], 1, "is the last superuser"),
        (&["a@people.example\r\nBcc: b@people.example", "--support"], 1, "is not an address"),
        (&["a@people.example"], 2, "--superuser|--support"),
        (&["a@people.example", "--support", "--superuser"], 2, "cannot be used with"),
    ] {
        let output = panel.nodes.ask(&[&["panel", "invite"], arguments].concat());
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(fault), "{output:?}");
    }
    let printed = |arguments: &[&str]| String::from_utf8(panel.nodes.insist(arguments).stdout).unwrap();
    let text = printed(&["panel", "invite", &root.address, "--superuser", "--us-person"]);
    assert!(text.contains("The account existed") && !is_logged_in(&root.browser), "{text}");
    log_in(&panel.browser(), &root.address, PASSWORD, &root.totp.next_code()).assert_status(422);
    let again = Person::accept(panel.browser(), text.lines().last().unwrap(), "/staff", &root.address);
    again
        .browser
        .open("/account")
        .assert_text("Reset and invited root@people.example as superuser (US person)");
    key.get("/me").assert_status(401);
    let audit = printed(&["audit"]);
    assert!(audit.contains("panel invite root@people.example --superuser --us-person"), "{audit}");
    assert!(!audit.contains("/invitation/"), "{audit}");
}

#[test]
fn mailbox_users_get_in_by_a_link_while_they_are_listed() {
    let panel = Panel::start();
    let [acme, _closed] = ["acme.example", "closed.example"].map(|domain| {
        let tenant = panel.customer(domain, domain);
        let relay = format!("127.0.0.1:{}", panel.server_port());
        panel.nodes.route(domain, &relay);
        let file = panel.nodes.dir().join("mailboxes.txt");
        std::fs::write(
            &file,
            ["sales", "info", "last", ""].map(|name| format!("{name}@{domain}\n")).concat(),
        )
        .unwrap();
        assert!(panel.nodes.insist(&["mailbox", "load", domain, file.to_str().unwrap()]).status.success());
        tenant
    });
    let allow =
        |is_on: bool| panel.api().patch(&acme.domain_path, json!({ "mailbox_login": is_on })).assert_ok();
    allow(true);
    let browser = panel.browser();
    let ask =
        |address: &str| browser.submit(browser.open("/login/link").form("Send").set("address", address));
    let answer = ask("Sales@acme.example").assert_text("Check your inbox");
    let strangers =
        ["absent@acme.example", "info@closed.example", "info@absent.example", "info+x@acme.example"];
    for address in strangers.into_iter().chain(["sales@acme.example"; 4]).chain(["last@acme.example"]) {
        assert_eq!(ask(address).body, answer.body, "{address}");
    }
    ask("sales@acme.example\r\nBcc: info@acme.example").assert_status(422);
    // One network's requests are served in order, so this mail is the last to be queued.
    panel.wait_mail("last@acme.example", 0);
    wait_for("an empty queue", || {
        !String::from_utf8_lossy(&panel.nodes.insist(&["queue", "list", "--json"]).stdout).contains("example")
    });
    let links: Vec<String> = panel.mails("sales@acme.example").iter().map(|mail| mail.link()).collect();
    assert_eq!((links.len(), strangers.map(|address| panel.mails(address).len())), (3, [0; 4]));

    let scanner = panel.browser().on(2);
    let scanned = scanner.open(&links[0]).assert_ok();
    assert!(!is_logged_in(&scanner));
    browser
        .on(3)
        .submit(browser.open(&links[0]).form("Log in"))
        .assert_text("Your mailbox")
        .assert_text("sales@acme.example");
    scanner.submit(scanned.form("Log in")).assert_status(404).assert_text("already used");
    browser.open(&format!("{}/people", acme.path)).assert_status(403);

    let colleague = panel.mailbox_user("info@acme.example");
    assert!(panel.nodes.insist(&["mailbox", "remove", "--force", "sales@acme.example"]).status.success());
    assert!(!is_logged_in(&browser) && is_logged_in(&colleague));
    scanner.open(&links[1]).assert_status(404);
    allow(false);
    assert!(!is_logged_in(&colleague));
    assert!(!panel.logs().contains(links[0].rsplit('/').next().unwrap()));
}

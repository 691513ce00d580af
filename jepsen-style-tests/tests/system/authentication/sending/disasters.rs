//! Outgoing mail, keys and credentials outlive a datacenter, a cluster and a version.

use jepsen_style_tests::fleet::Fleet;
use jepsen_style_tests::kept;
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::smarthost::Login;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::{ANN, Dkimpy, Sender, arrived, assert_refused, catch_up, said};

const SUSPENDED: &str = "450 4.7.1 This sender is suspended";

/// The part of `fleet::fire` in which a customer sends.
pub(crate) struct Sending(Sender);

impl Sending {
    /// Suspends a sender and removes her mail. A colleague's message goes on waiting in la.
    pub(crate) fn suspend_in_both(fleet: &Fleet) -> Sending {
        const STOLEN: &str = "ann@bolt.example";
        let panel = fleet.panel();
        panel.server.set_refusal("RCPT TO:<waits", Some("450 4.2.0 later"));
        let sender = Sender::new(panel, "bolt");
        let Sender { tenant, login, .. } = &sender;
        panel.administrator(tenant);
        let replica = panel.api().on(fleet.number("lv", 1));
        let limits = format!("{}/sending-limits", tenant.path);
        panel.limit(tenant, json!({ "sender_per_hour": 10 }));
        wait_for("the replica", || replica.get(&limits).json()["sender_per_hour"] == 10);
        let [mut at_la, mut at_lv] = ["la", "lv"].map(|name| login.connect(fleet.nodes(name), 1));
        at_la.send_as("colleague@bolt.example", "waits-patient@far.example").unwrap();
        at_la.send_as(STOLEN, "waits-victim@far.example").unwrap();
        let passed =
            (0..10).take_while(|_| at_lv.send_as(STOLEN, "waits-victim@far.example").is_ok()).count();
        assert_eq!(passed, 9, "lv borrows what la has not used");
        let suspension = format!("{}/suspensions/{}", tenant.path, panel.wait_suspension(tenant));
        assert_refused(at_la.send_as(STOLEN, "bob@far.example"), SUSPENDED);
        wait_for("the count of both", || replica.get(&suspension).json()["waiting"] == 10);
        assert_eq!(replica.get(&format!("{}/sending", tenant.domain_path)).json()["recipients_this_day"], 11);
        replica.post(&format!("{suspension}/remove-mail"), Value::Null).assert_ok();
        wait_for("the removal in both", || panel.api().get(&suspension).json()["waiting"] == 0);
        panel.wait_mail(&tenant.administrator, 1);
        Sending(sender)
    }

    pub(crate) fn delivers_only_the_signed_mail_that_was_not_removed(&self, fleet: &Fleet, dkimpy: &Dkimpy) {
        let Sender { tenant, record, .. } = &self.0;
        let panel = fleet.panel();
        panel.server.set_refusal("RCPT TO:<waits", None);
        assert!(dkimpy.accepts(record, arrived(panel, "waits-patient").as_bytes()));
        fleet.wait_status("lv", "lv", |own| own["waiting"] == 0 && own["copies"] == 0);
        assert_eq!(["waits-victim", &tenant.administrator].map(|to| panel.mails(to).len()), [0, 2]);
    }
}

#[test]
fn p1_a_backup_restores_keys_credentials_and_suspensions() {
    let Some(dkimpy) = Dkimpy::find() else { return };
    let mut panel = Panel::start_smarthost();
    let Sender { tenant, login, record } = Sender::new(&panel, "acme");
    panel.limit(&tenant, json!({ "sender_per_hour": 1 }));
    login.connect(&panel.nodes, 1).send_as(ANN, "before@far.example").unwrap();
    panel.wait_suspension(&tenant);
    panel.nodes.wait_drained();
    let file = panel.nodes.dir().join("all.backup").display().to_string();
    println!("{}", said(&panel, &format!("backup {file}")));
    panel.nodes.kill_all();
    for id in 1..=3 {
        std::fs::remove_dir_all(panel.nodes.data(id)).unwrap();
        panel.nodes.start(id);
    }
    panel.nodes.wait_healthy();
    panel.nodes.wait_level(16);
    println!("{}", said(&panel, &format!("restore {file} --yes")));
    catch_up(&panel);
    assert_goes_on(&panel, &dkimpy, &login, &record);
}

/// `examples/keep` has written the archive.
#[test]
fn p1_the_directories_of_level_16_open() {
    let Some(dkimpy) = Dkimpy::find().filter(|_| kept::can_be_opened()) else { return };
    let dns = ZoneServer::start();
    let (nodes, files) = kept::unpack("feature-16", dns.address());
    let facts: Value =
        serde_json::from_slice(&std::fs::read(files.path().join("sending.json")).unwrap()).unwrap();
    let [user, password, name, value, id] =
        ["user", "password", "name", "value", "id"].map(|it| facts[it].as_str().unwrap().to_string());
    dns.set(&name, "TXT", &[&value]);
    let panel = Panel::start_archived_smarthost(nodes, dns);
    panel.nodes.wait_healthy();
    assert!(said(&panel, &format!("trace {id}")).contains(&format!("credential={user}, signed={name}")));
    assert!(said(&panel, "sending list").contains("192.0.2.7"));
    let record = (name, value);
    assert_goes_on(&panel, &dkimpy, &Login { user, password }, &record);
    assert!(dkimpy.accepts(&record, arrived(&panel, "logged").as_bytes()));
}

/// Checks that Ann is still suspended, that her mail leaves, and that the same key signs new mail.
fn assert_goes_on(panel: &Panel, dkimpy: &Dkimpy, login: &Login, record: &(String, String)) {
    let mut client = login.connect(&panel.nodes, 1);
    assert_refused(client.send_as(ANN, "bob@far.example"), SUSPENDED);
    client.send_as("colleague@acme.example", "after@far.example").unwrap();
    panel.server.set_down(false);
    for to in ["before", "after"] {
        assert!(dkimpy.accepts(record, arrived(panel, to).as_bytes()), "{to}");
    }
}

//! Signatures hold at any size, and keys change while mail waits.

use std::time::Duration;

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::smarthost::{KEY_FILE, WRAPPING_KEY, letter};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::tools::{faketime, secret, signal, wait_for};

use super::{ANN, Dkimpy, Sender, arrived, assert_refused, catch_up, said};

const PIECE_BYTES: usize = 256 << 10;

#[test]
fn p7_dkimpy_accepts_our_signature_at_each_boundary_of_a_piece() {
    let Some(dkimpy) = Dkimpy::find() else { return };
    let panel = Panel::start_smarthost();
    let Sender { login, record, .. } = Sender::new(&panel, "acme");
    let mut client = login.connect(&panel.nodes, 1);
    let mut sent = 0;
    let mut relay = |message: &str, chunk| {
        sent += 1;
        client.0.chunk = chunk;
        client.send(ANN, &format!("r{sent:03}@far.example"), message).unwrap();
        let taken = arrived(&panel, &format!("r{sent:03}"));
        assert!(
            dkimpy.accepts(&record, taken.as_bytes()),
            "{} bytes, {chunk:?}: {taken:.2000}",
            message.len()
        );
        taken
    };
    let filled = |bytes: usize| {
        let lines = format!("{}  x \r\n", "x".repeat(58)).repeat(bytes / 64);
        format!("{}{lines}{}\r\n\r\n", letter(ANN), "y".repeat(bytes % 64))
    };
    let first = relay(&filled(0), None);
    assert!(!dkimpy.accepts(&record, first.replace("ready", "reedy").as_bytes()));
    assert!(!dkimpy.accepts(&record, format!("Reply-To: eve@far.example\r\n{first}").as_bytes()));
    let stored_bytes = first.len() - first.find("Received: from ").unwrap();
    for pieces in [1, 3] {
        for beyond in 0..6 {
            let message = filled(pieces * PIECE_BYTES + beyond - 1 - stored_bytes);
            for chunk in [None, Some(message.len() / 3)] {
                assert!(relay(&message, chunk).ends_with(message.split_once("\r\n\r\n").unwrap().1));
            }
        }
    }
    for odd in ["From: ann@ACME.example\r\n", "From: ann@acme.example\nTo: b@far.example\n\nBare\rends\n\r\n"]
    {
        [None, Some(7)].into_iter().for_each(|chunk| drop(relay(odd, chunk)));
    }
    relay(&(letter(ANN) + "No line end"), Some(7));
}

#[test]
fn keys_rotate_lapse_and_are_revoked_while_mail_waits() {
    let (Some(dkimpy), Some(faketime)) = (Dkimpy::find(), faketime()) else { return };
    let mut panel = Panel::start_smarthost();
    panel.nodes.with_clocks(faketime);
    panel.nodes.kill_all();
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_healthy();
    let Sender { login, record: first, tenant } = Sender::new(&panel, "acme");
    let keys = format!("{}/dkim", tenant.domain_path);
    let send = |to: &str| login.connect(&panel.nodes, 1).send_as(ANN, &format!("{to}@far.example"));
    let set_clocks = |hours| (1..=3).for_each(|id| panel.nodes.set_clock(id, hours));
    panel.server.set_down(true);
    let second = panel.dkim_key(&tenant.domain_path);
    send("first").unwrap();
    set_clocks(2);
    wait_for("the successor", || panel.api().get(&keys).json()["items"][0]["state"] == "retired");
    send("second").unwrap();
    let revoked = panel.api().delete(&format!("{keys}/{}", second.0.split('.').next().unwrap()));
    assert_eq!(revoked.json()["waiting"], 1, "{revoked}");
    assert_refused(send("unsigned"), "450 4.7.1 The domain has no active DKIM key");
    let third = panel.dkim_key(&tenant.domain_path);
    send("third").unwrap();

    panel.dns.set(&third.0, "TXT", &[]);
    panel.api().get(&keys).assert_ok();
    send("grace").unwrap();
    set_clocks(75);
    wait_for("the lapse", || send("late").is_err_and(|reply| reply.contains("DKIM record is gone")));
    panel.dns.set(&third.0, "TXT", &[&third.1]);
    panel.api().get(&keys).assert_ok();
    send("mended").unwrap();
    panel.server.set_down(false);
    for (to, record) in [("first", &first), ("second", &second), ("third", &third), ("grace", &third)] {
        assert!(dkimpy.accepts(record, arrived(&panel, to).as_bytes()), "{to}");
    }
}

#[test]
fn keys_move_to_a_new_wrapping_key_and_the_old_one_stays_until_then() {
    let mut panel = Panel::start_smarthost();
    let Sender { login, .. } = Sender::new(&panel, "acme");
    catch_up(&panel);
    let new = "77".repeat(32);
    let both = format!("{new}\n{WRAPPING_KEY}\n");
    let reload = |panel: &Panel, keys: &str, ids: &[u64]| {
        secret(&panel.nodes.dir().join(KEY_FILE), keys);
        assert!(ids.iter().all(|id| signal("HUP", panel.nodes.pid(*id).unwrap())));
    };
    let wait_status = |panel: &Panel, words: &str, is_there: bool| {
        wait_for(words, || said(panel, "status").contains(words) == is_there);
    };
    let send = |panel: &Panel, id| login.connect(&panel.nodes, id).send_as(ANN, "bob@far.example");

    // A reload that drops the key is refused.
    reload(&panel, &new, &[2]);
    wait_status(&panel, "key_file no longer has the key", true);
    send(&panel, 2).unwrap();

    // A start is not, but the node says so before any mail comes.
    panel.nodes.kill(2);
    panel.nodes.start(2);
    wait_status(&panel, "mail that it cannot sign: [authentication] key_file lacks the key", true);
    assert_refused(send(&panel, 2), "451 4.3.5");

    // Node 3 lacks the new key, so nothing may be wrapped with it yet.
    reload(&panel, &both, &[1, 2]);
    wait_status(&panel, "cannot sign", false);
    std::thread::sleep(Duration::from_secs(11));
    (1..=3).for_each(|id| drop(send(&panel, id).unwrap()));

    reload(&panel, &both, &[3]);
    wait_status(&panel, "differs", false);
    wait_status(&panel, "earlier wrapping key", false);
    secret(&panel.nodes.dir().join(KEY_FILE), &new);
    panel.nodes.kill_all();
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_accepting();
    catch_up(&panel);
    (1..=3).for_each(|id| drop(send(&panel, id).unwrap()));
    panel.nodes.wait_drained();
    assert!(panel.mails("bob").iter().all(|mail| mail.header.starts_with("DKIM-Signature")));
}

#[test]
fn a_restore_tells_of_dkim_keys_that_the_nodes_cannot_open() {
    let panel = Panel::start_smarthost();
    Sender::new(&panel, "acme");
    catch_up(&panel);
    let file = panel.nodes.dir().join("it.backup").display().to_string();
    said(&panel, &format!("backup {file}"));
    let cluster = panel.nodes.status().unwrap()["cluster"].as_str().unwrap().to_string();
    let empty = Nodes::start_with(|_, text| text);
    empty.wait_level(panel.nodes.status().unwrap()["feature_level"].as_u64().unwrap());
    for (option, succeeds) in [("--dry-run", false), ("--yes", true)] {
        let output = empty.ask(&["restore", &file, option, "--from-cluster", &cluster]);
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(complaint.contains("DKIM keys need the wrapping key"), "{complaint}");
        assert_eq!(output.status.success(), succeeds, "{option}");
    }
}

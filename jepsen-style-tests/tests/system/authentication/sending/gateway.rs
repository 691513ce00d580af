//! A real Postfix and a real Exim behind us in both directions, set up by the pages' own lines.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::smarthost::letter;
use jepsen_style_tests::panel::{Panel, Response};
use jepsen_style_tests::peers::exim::Exim;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use super::first_mail::{create_login, postfix_settings, start_at_localhost};
use super::{Dkimpy, Sender, arrived, catch_up};

const PORT: u16 = 2525;
/// The outside server refuses `bounce`.
const ALIASES: &str = "locum: home@far.example\nleft: bounce@far.example\nward: ann, nurse@far.example\nboss: private@far.example\n";

/// The pages that the administrator copies from, and a folder that the server may use.
struct Setup<'a> {
    panel: &'a Panel,
    credential: Response,
    addresses: Response,
    dir: &'a Path,
}

type Log = Box<dyn Fn() -> String>;

/// Prints the server's log, which a failed test shows.
struct Server(Log);

impl Drop for Server {
    fn drop(&mut self) {
        println!("{}", self.0());
    }
}

fn write(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o644)).unwrap();
}

fn every_message_arrives_or_its_sender_is_told(start: fn(Setup<'_>) -> Option<Log>) {
    let Some(dkimpy) = Dkimpy::find().filter(|_| network::is_own()) else { return };
    let Some(panel) = &start_at_localhost() else { return };
    let Sender { tenant, record, .. } = Sender::new(panel, "acme");
    let dir = tempfile::tempdir().unwrap();
    let admin = panel.administrator(&tenant);
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o777)).unwrap();
    wait_for("our addresses", || panel.api().get("/egress").json()["complete"] == true);
    let setup = Setup {
        panel,
        credential: create_login(&admin, &tenant).1,
        addresses: admin.browser.open("/addresses"),
        dir: dir.path(),
    };
    let Some(_server) = start(setup).map(Server) else { return };
    panel.relay_mailboxes(&tenant, &["locum", "left", "ward", "boss", "full", "away"]);
    let route = json!({ "hosts": [format!("relay.example:{PORT}")], "tls": "opportunistic" });
    panel.api().put(&format!("{}/route", tenant.domain_path), route).assert_ok();
    catch_up(panel);

    for to in ["locum", "left", "ward", "full", "away", "boss"] {
        let from = if to == "boss" { "chief@acme.example".into() } else { format!("of-{to}@lab.example") };
        let to = format!("{to}@acme.example");
        panel.stranger(2).send(&from, &to, &format!("To: {to}\r\n{}", letter(&from))).unwrap();
    }
    for (to, text) in [
        ("home", "They are ready"),
        ("nurse", "They are ready"),
        ("private", "chief@"),
        ("of-left", "bounce@far.example"),
        ("of-full", "full@acme.example"),
    ] {
        let mail = arrived(panel, to);
        assert!(mail.contains(text) && !mail.contains("d=acme.example;"), "{mail}");
    }
    let note = arrived(panel, "of-away");
    assert!(note.contains("Back on Monday") && dkimpy.accepts(&record, note.as_bytes()), "{note}");
    wait_for("the group's local member", || {
        std::fs::read_to_string(dir.path().join("ann")).is_ok_and(|it| it.contains("of-ward"))
    });

    let commands = panel.server.commands();
    let senders =
        Vec::from_iter(commands.iter().filter_map(|it| it.strip_prefix("MAIL FROM:<")?.split('>').next()));
    assert!(
        senders.iter().all(|it| !it.ends_with(".example")),
        "SPF would fail, or vouch for a forgery: {senders:?}"
    );
    let rewritten = senders.iter().find(|it| it.contains("=of-locum@")).unwrap().to_lowercase();
    panel.stranger(3).send("", &rewritten, &letter("mailer-daemon@far.example")).unwrap();
    assert!(arrived(panel, "of-locum").contains("mailer-daemon@far.example"));
    panel.nodes.wait_drained();
}

#[test]
fn postfix_forwards_bounces_and_replies_through_us() {
    every_message_arrives_or_its_sender_is_told(|Setup { panel, credential, addresses, dir }| {
        let at = dir.display();
        jepsen_style_tests::tools::program("swaks")?;
        write(
            &dir.join("away"),
            &format!(
                "swaks --server 127.0.0.1:{PORT} --from '<>' --to \"$SENDER\" --h-From away@acme.example --body 'Back on Monday'\n"
            ),
        );
        write(
            &dir.join("aliases"),
            &format!("{}ann {at}/ann\nfull {at}/full\naway \"|sh {at}/away\"\n", ALIASES.replace(':', "")),
        );
        write(&dir.join("holdfast.cidr"), &addresses.lines_with("127.0.0.1 OK"));
        write(&dir.join("full"), &"x".repeat(100_000));
        std::fs::set_permissions(dir.join("full"), PermissionsExt::from_mode(0o666)).unwrap();
        let settings = format!(
            "{}{}\nmynetworks = 192.0.2.9\nmyhostname = box.localdomain\nmydestination = acme.example, box.localdomain\n\
             alias_maps = texthash:{at}/aliases\nmailbox_size_limit = 100000\nmessage_size_limit = 90000\n\
             smtpd_relay_restrictions = check_sender_access inline:{{<>=OK}}, reject_unauth_destination\n",
            postfix_settings(panel, &credential),
            addresses.lines_with("smtpd_client_restrictions").replace("/etc/postfix", &at.to_string()),
        );
        let postfix = Postfix::start_with(PORT, &settings)?;
        Some(Box::new(move || postfix.maillog()))
    });
}

#[test]
fn exim_forwards_bounces_and_replies_through_us() {
    every_message_arrives_or_its_sender_is_told(|Setup { panel, credential, addresses, dir }| {
        let at = dir.display();
        write(&dir.join("aliases"), ALIASES);
        write(&dir.join("ca.crt"), &std::fs::read_to_string(panel.nodes.dir().join("pki/ca.crt")).unwrap());
        // Here the smarthost is on Exim's own machine.
        let local = format!(
            "  self = send\naliases:\n  driver = redirect\n  qualify_preserve_domain\n  data = ${{lookup{{$local_part}}lsearch{{{at}/aliases}}}}\n\
             boxes:\n  driver = accept\n  local_parts = ann : full : away\n  transport = $local_part_data\n\
             begin transports\nann:\n  driver = appendfile\n  file = {at}/ann\n  user = daemon\n\
             full:\n  driver = appendfile\n  file = {at}/full\n  user = daemon\n  quota = 1\n\
             away:\n  driver = autoreply\n  user = daemon\n  from = away@acme.example\n  to = $sender_address\n  text = Back on Monday\n"
        );
        let lines = credential
            .lines_with("begin routers")
            .replace("= system", &format!("= {at}/ca.crt"))
            .replace("begin transports\n", &local);
        let text = format!(
            "  condition = no\n{}\naccept\n{lines}\nbegin retry\n* quota\n* * F,1h,3s\n",
            addresses.lines_with("relay_from_hosts")
        );
        let settings = "deliver_drop_privilege\ndomainlist local_domains = acme.example\nhostlist relay_from_hosts = 192.0.2.9\n";
        let exim = Exim::start_with(PORT, settings, &["-q3s"], &|_| text.clone())?;
        Some(Box::new(move || exim.log()))
    });
}

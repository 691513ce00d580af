//! The primary datacenter of a service with every feature burns. Each feature has a customer of its own,
//! and its scenes stand beside its other tests.

use std::path::Path;
use std::sync::Arc;

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::panel::PEOPLE;
use jepsen_style_tests::panel::filter::{STAND_IN, section};
use jepsen_style_tests::panel::smarthost::{self, KEY_FILE, WRAPPING_KEY};
use jepsen_style_tests::peers::odd_directory::OddDirectory;
use jepsen_style_tests::peers::odd_issuer::OddIssuer;
use jepsen_style_tests::peers::odd_scanner::OddScanner;
use jepsen_style_tests::peers::tls_server::with_port;
use jepsen_style_tests::tools::secret;

use crate::authentication::Dkimpy;
use crate::authentication::sending::disasters::Sending;
use crate::directories::disasters::Directory;
use crate::filter::disasters::Quarantine;
use crate::log_store::datacenters::Logs;

/// Starts la and lv with panel, smarthost and filter. They may reach a directory at `port`, and `issuer`.
fn start(dir: &Path, port: u16, issuer: Arc<OddIssuer>) -> Fleet {
    let key_file = dir.join(KEY_FILE);
    secret(&key_file, WRAPPING_KEY);
    let scanner = dir.join(STAND_IN);
    OddScanner::start(&scanner, None);
    let edit = move |_: &str, _, text: String| {
        let text = smarthost::node_file(&issuer.admitted_in(&with_port(&text, port)));
        text.replace(KEY_FILE, key_file.to_str().unwrap()) + &section(&scanner, "".as_ref())
    };
    let fleet = Fleet::unformed(Setup::new(&["la", "lv"]).without_relays().with_panel().with_edit(edit));
    let panel = fleet.panel();
    panel.sign_own_mail();
    fleet.form();
    [PEOPLE, "*"].iter().for_each(|domain| panel.nodes.route(domain, panel.server.address()));
    fleet
}

#[test]
fn p1_logs_quarantine_signed_mail_and_directories_outlive_the_primary_datacenter() {
    let Some(dkimpy) = Dkimpy::find() else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = OddDirectory::start();
    let issuer = Arc::new(OddIssuer::start());
    let mut fleet = start(dir.path(), server.port, issuer.clone());

    let Some(mut logs) = Logs::store_in_both(&fleet) else { return };
    let quarantine = Quarantine::fill_in_both(&fleet);
    let sending = Sending::suspend_in_both(&fleet);
    let directory = Directory::leave_a_run_hanging(&fleet, &server, &issuer);
    // Two quarantined messages and a signed one. With no other copy left, the heir repeats nothing.
    fleet.wait_status("lv", "lv", |line| line["copies"] == 3);

    fleet.burn("la");
    fleet.take_over("lv", "la");
    directory.refuses_no_mailbox_that_la_may_know(&fleet);
    logs.are_read_from_the_burnt_datacenters_store(&fleet);
    quarantine.keeps_its_links_and_digests(&fleet);
    sending.delivers_only_the_signed_mail_that_was_not_removed(&fleet, &dkimpy);
    logs.name_a_silent_store(&fleet);

    fleet.run("lv", "fleet remove la");
    logs.end_with_a_gap(&fleet);
    directory.goes_on_at_the_heir(&fleet);
    quarantine.is_copied_to_a_new_datacenter(&mut fleet);
}

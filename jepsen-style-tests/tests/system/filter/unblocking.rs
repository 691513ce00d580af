//! A block that goes with a deletion is seen by administrators, and can be taken back.

use jepsen_style_tests::panel::filter::STRANGER;

use super::ANN;
use super::people::{clinic, send};

#[test]
fn a_block_from_a_digest_is_listed_for_the_domain_and_can_be_taken_back() {
    let (panel, acme) = clinic(&["ann"]);
    panel.quarantine(ANN, "Offer");
    let browser = panel.browser();
    let link = panel.digest(&acme, ANN).link();
    let page = browser.submit(browser.open(&link).form("Delete and block"));
    send(&panel, STRANGER, ANN, "Hello").unwrap_err();
    let admin = panel.administrator(&acme).browser;
    admin.open(&format!("{}/senders", acme.domain_path)).assert_text(STRANGER).assert_text(ANN);
    let page = browser.submit(page.form("Unblock the sender")).assert_text("no longer blocked");
    assert!(!page.text().contains("Unblock"));
    send(&panel, STRANGER, ANN, "Hello").unwrap();
}

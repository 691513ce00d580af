//! Headless Chromium walks from the first invitation to the first delivered mail.
//!
//! `browser/walk.py` has the steps. On the way, the leader dies under the browser.

use jepsen_style_tests::panel::{Chromium, Panel};
use serde_json::json;

#[test]
fn with_the_mouse_in_chromium() {
    walk("mouse");
}

#[test]
fn with_the_keyboard_at_320_px_in_chromium() {
    walk("keyboard");
}

fn walk(device: &str) {
    let Some(chromium) = Chromium::find() else { return };
    let mut panel = Panel::start();
    let invitation = panel.invite_staff("oncall@people.example", &["--superuser", "--us-person"]);
    chromium.run(&mut panel, "walk.py", json!({ "device": device, "invitation": invitation }));
    assert!(!panel.mails("reception@clinic.example").is_empty(), "the walk ended before the first mail");
}

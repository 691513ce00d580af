//! Customers send through us.

pub(crate) mod disasters;
mod first_mail;
mod forwarding;
mod gateway;
mod identity;
mod keys;
mod limits;
mod onward;
mod secret;

use jepsen_style_tests::panel::smarthost::Login;
use jepsen_style_tests::panel::{Panel, Tenant};
use serde_json::json;

use super::{Dkimpy, arrived, said};

const ANN: &str = "ann@acme.example";

/// A customer who is ready to send.
struct Sender {
    tenant: Tenant,
    /// Name and text of its DKIM record.
    record: (String, String),
    login: Login,
}

impl Sender {
    /// Sets up the customer of `NAME.example`.
    fn new(panel: &Panel, name: &str) -> Sender {
        let tenant = panel.customer(name, &format!("{name}.example"));
        Sender {
            record: panel.dkim_key(&tenant.domain_path),
            login: panel.credential(&tenant, json!({})),
            tenant,
        }
    }
}

/// Waits until each node has all changes so far.
fn catch_up(panel: &Panel) {
    (1..=3).for_each(|id| drop(panel.api().on(id).get("/customers").assert_ok()));
}

#[track_caller]
fn assert_refused(result: Result<String, String>, start: &str) {
    assert!(result.as_ref().is_err_and(|reply| reply.starts_with(start)), "{result:?} instead of {start}");
}

//! Harness for the panel and its API.
//!
//! [`Panel`] runs the nodes, a name server and a customer's mail server. [`Browser`] and [`Api`]
//! are its clients. Everything is set up through the product's commands, pages and API, and every
//! helper panics with the response if a step fails.
//!
//! ```text
//! let panel = Panel::start();
//! let acme = panel.customer("Acme", "acme.example");
//! let admin = panel.administrator(&acme);
//! let page = admin.browser.open(&format!("{}/mailboxes", acme.domain_path));
//! admin.browser.submit(page.form("Add").set("name", "sales")).assert_text("sales");
//! panel.api().get(&acme.path).assert_status(200).json();
//! ```

mod api;
mod archived;
mod browser;
mod chromium;
mod cluster;
pub mod filter;
mod form;
pub mod html;
mod http;
mod mail;
mod person;
mod reseller;
mod setup;
pub mod smarthost;
mod totp;
mod volatile;

pub use api::Api;
pub use browser::Browser;
pub use chromium::Chromium;
pub(crate) use cluster::Surroundings;
pub use cluster::{
    ACCOUNTS_LEVEL, DIRECTORIES_LEVEL, PACKED_SENDERS_LEVEL, PARTITIONS_LEVEL, PEOPLE, Panel,
    REJECTIONS_LEVEL, STAFF_MAY_ROUTE,
};
pub use form::Form;
pub use http::{Endpoint, HOST, ORIGIN, Request, Response};
pub use mail::Mail;
pub use person::{PASSWORD, Person};
pub use reseller::{RESELLERS_LEVEL, Reseller};
pub use setup::Tenant;
pub use totp::Totp;
pub use volatile::normalise;

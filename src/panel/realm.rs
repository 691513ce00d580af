//! Helpers for routes that exist twice: for staff and a customer, or for a domain and a mailbox.

use super::context::Context;
use super::input::encode;
use holdfast_control::customers::filter::mailbox::Place;

/// The two beginnings of such routes.
pub(super) const BASES: [&str; 2] = ["/customers/{customer}", "/staff"];

/// Returns the customer in the path; `None` below `/staff`.
pub(super) fn customer(cx: &Context) -> Option<&str> {
    cx.path().trim_start_matches("/api/v1").starts_with("/customers/").then(|| cx.param("customer"))
}

/// Returns the path of the page `rest` in the realm of the request.
pub(super) fn path(cx: &Context, rest: &str) -> String {
    customer(cx).map_or_else(|| format!("/staff/{rest}"), |id| format!("/customers/{}/{rest}", encode(id)))
}

/// Returns the domain, or the mailbox, that the path names.
pub(super) fn place(cx: &Context) -> Place<'_> {
    Place {
        customer: cx.param("customer"),
        domain: cx.param("domain"),
        mailbox: Some(cx.param("mailbox")).filter(|name| !name.is_empty()),
    }
}

//! Helpers for routes that exist for each realm, or for both a domain and a mailbox.

use holdfast_control::customers::filter::mailbox::Place;
use holdfast_tenancy::RealmName;

use super::context::Context;
use super::input::encode;

/// The beginnings of the routes that each realm has.
pub(super) const BASES: [&str; 3] = ["/customers/{customer}", "/staff", "/resellers/{reseller}"];

/// Returns the realm in the path.
pub(super) fn realm(cx: &Context) -> RealmName<'_> {
    match cx.path().trim_start_matches("/api/v1").split('/').nth(1) {
        Some("customers") => RealmName::Customer(cx.param("customer")),
        Some("resellers") => RealmName::Reseller(cx.param("reseller")),
        _ => RealmName::Staff,
    }
}

/// True if the path names a customer.
pub(super) fn is_customers(cx: &Context) -> bool {
    matches!(realm(cx), RealmName::Customer(_))
}

/// Returns the reseller in the path.
pub(super) fn reseller(cx: &Context) -> Option<&str> {
    if let RealmName::Reseller(id) = realm(cx) { Some(id) } else { None }
}

/// Returns the path of the page `rest` in the realm of the request.
pub(super) fn path(cx: &Context, rest: &str) -> String {
    match realm(cx) {
        RealmName::Staff => format!("/staff/{rest}"),
        RealmName::Customer(id) => format!("/customers/{}/{rest}", encode(id)),
        RealmName::Reseller(id) => format!("/resellers/{}/{rest}", encode(id)),
    }
}

/// Returns the domain, or the mailbox, that the path names.
pub(super) fn place(cx: &Context) -> Place<'_> {
    Place {
        customer: cx.param("customer"),
        domain: cx.param("domain"),
        mailbox: Some(cx.param("mailbox")).filter(|name| !name.is_empty()),
    }
}

//! API operations for the filter's settings and sender lists.

use holdfast_control::customers::filter::reports::Label;
use holdfast_control::customers::filter::senders::NewSenders;
use holdfast_control::customers::filter::settings::{Filter, FilterUpdate};
use holdfast_tenancy::filter::senders::{SenderAction, SenderEntry};
use holdfast_tenancy::filter::settings::{Exceptions, MailboxWithExceptions};
use holdfast_tenancy::{Page, PageRequest};
use schemars::JsonSchema;
use serde::Deserialize;

use super::domains::tagged;
use crate::prelude::*;
use crate::realm::place;

/// A sender to allow or to block.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewSender {
    /// An address, in which `*` stands for any text before the @; a domain with its subdomains; or a network.
    sender: String,
    /// What the entry does.
    action: SenderAction,
    /// The network from which an allowed sender needs neither SPF nor DKIM.
    network: Option<String>,
}

/// A message that the filter classified incorrectly.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Report {
    /// What it really is.
    label: Label,
    /// The whole message, with its header.
    message: String,
}

fn at(rest: &str) -> String {
    format!("/api/v1/customers/{{customer}}/domains/{{domain}}{rest}")
}

pub(super) fn domain_routes(routes: &mut Routes) {
    routes.get(&at("/filter"), "Get the filter settings", filter);
    routes.patch(&at("/filter"), "Change the filter settings", update).if_match();
}

pub(super) fn routes(routes: &mut Routes) {
    routes
        .post(&at("/filter/digests"), "Send digests now", order_digests)
        .describe("They name only mail that no digest has named yet.");
    routes
        .post(&at("/filter/reports"), "Report a message", report)
        .upload()
        .describe("Gets 409 unless the domain has `share_reports`.");
    routes.get(&at("/filter/mailboxes"), "List mailboxes with exceptions", exceptions);
    routes.get(&at("/mailboxes/{mailbox}/filter"), "Get the exceptions of a mailbox", mailbox);
    routes
        .put(&at("/mailboxes/{mailbox}/filter"), "Set the exceptions of a mailbox", set_mailbox)
        .if_match()
        .describe("Replaces all of them. `{}` makes the mailbox follow its domain.");
    for (base, [list, add, remove]) in [
        ("", ["List senders", "Allow or block a sender", "Remove a sender"]),
        (
            "/mailboxes/{mailbox}",
            [
                "List the senders of a mailbox",
                "Allow or block a sender for a mailbox",
                "Remove a sender of a mailbox",
            ],
        ),
    ] {
        routes.get(&at(&format!("{base}/senders")), list, senders);
        routes.post(&at(&format!("{base}/senders")), add, add_sender).describe(
            "Replaces any entry for that sender. An allowance with a `network` keeps the earlier networks.",
        );
        routes.delete(&at(&format!("{base}/senders/{{sender}}")), remove, remove_sender);
    }
}

async fn filter(cx: Context, (): (), (): ()) -> ApiResult<Tagged<Filter>> {
    tagged(cx.caller()?.filter(cx.param("customer"), cx.param("domain")).await?)
}

async fn update(cx: Context, (): (), Json(update): Json<FilterUpdate>) -> ApiResult<Tagged<Filter>> {
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    tagged(cx.caller()?.update_filter(customer, domain, &update, cx.version().as_ref()).await?)
}

async fn order_digests(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.order_digests(cx.param("customer"), cx.param("domain")).await?)
}

async fn report(cx: Context, (): (), Json(report): Json<Report>) -> ApiResult<()> {
    Ok(cx.caller()?.report_message(place(&cx), report.label, report.message.as_bytes()).await?)
}

async fn exceptions(
    cx: Context,
    request: PageRequest,
    (): (),
) -> ApiResult<Json<Page<MailboxWithExceptions>>> {
    Ok(Json(
        cx.caller()?.mailboxes_with_exceptions(cx.param("customer"), cx.param("domain"), &request).await?,
    ))
}

async fn mailbox(cx: Context, (): (), (): ()) -> ApiResult<Tagged<Exceptions>> {
    tagged(cx.caller()?.mailbox_filter(place(&cx)).await?.own)
}

async fn set_mailbox(cx: Context, (): (), Json(new): Json<Exceptions>) -> ApiResult<Tagged<Exceptions>> {
    tagged(cx.caller()?.set_mailbox_filter(place(&cx), new, cx.version().as_ref()).await?)
}

async fn senders(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<SenderEntry>>> {
    Ok(Json(cx.caller()?.senders(place(&cx), &request).await?))
}

async fn add_sender(cx: Context, (): (), Json(new): Json<NewSender>) -> ApiResult<Created<SenderEntry>> {
    let network = new.network.as_deref();
    let new = NewSenders {
        typed: &[&new.sender],
        are_exact: false,
        action: new.action,
        network,
        drops_networks: network.is_none(),
    };
    let mut added = cx.caller()?.add_senders(place(&cx), new).await?;
    Ok(Created(added.pop().ok_or(ServiceError::NotFound)?))
}

async fn remove_sender(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.remove_sender(place(&cx), cx.param("sender")).await?)
}

//! API operations for outgoing mail.

use holdfast_control::customers::sending::credentials::{CreatedCredential, CredentialInfo, NewCredential};
use holdfast_control::customers::sending::keys::{KeyInUse, KeyReport};
use holdfast_control::customers::sending::overview::{Sending, SendingSettings};
use holdfast_control::customers::sending::suspensions::{LimitsUpdate, SuspensionDetails, SuspensionInfo};
use holdfast_tenancy::sending::settings::SendingLimits;
use holdfast_tenancy::{Page, PageRequest};

use super::domains::tagged;
use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    let at = |rest: &str| format!("/api/v1/customers/{{customer}}{rest}");
    routes
        .get(&at("/domains/{domain}/sending"), "Check outgoing mail", overview)
        .describe("Asks DNS now. A pending key whose record is found becomes active.");
    routes.patch(&at("/domains/{domain}/sending"), "Require TLS onward", update).if_match();
    routes.get(&at("/domains/{domain}/dkim"), "List DKIM keys", keys);
    routes.post(&at("/domains/{domain}/dkim"), "Make a DKIM key", new_key).describe(
        "Publish its TXT record. A first key signs once DNS has it, and a further one an hour later. While a key is pending, you get that one again.");
    routes
        .delete(&at("/domains/{domain}/dkim/{selector}"), "Revoke a DKIM key", revoke_key)
        .describe("Then delete its TXT record. Mail is deferred while no key signs.");
    routes.get(&at("/credentials"), "List credentials", credentials);
    routes
        .post(&at("/credentials"), "Create a credential", create)
        .describe("Only this answer holds a login's password. Its user name is `id`.");
    routes.get(&at("/credentials/{credential}"), "Get a credential", credential);
    routes.delete(&at("/credentials/{credential}"), "Revoke a credential", revoke);
    routes
        .post(&at("/credentials/{credential}/approval"), "Approve a network", approve)
        .describe("For superusers.");
    routes.get(&at("/sending-limits"), "Get the limits on sending", limits);
    routes
        .patch(&at("/sending-limits"), "Change the limits on sending", set_limits)
        .if_match()
        .describe("For superusers.");
    routes.get(&at("/suspensions"), "List suspensions", suspensions);
    routes.get(&at("/suspensions/{suspension}"), "Get a suspension", suspension);
    routes.post(&at("/suspensions/{suspension}/resume"), "Resume a sender", resume);
    routes
        .post(&at("/suspensions/{suspension}/remove-mail"), "Remove waiting mail", remove_mail)
        .describe("It is gone within seconds, and no sender is notified. `waiting` shows the progress.");
}

async fn overview(cx: Context, (): (), (): ()) -> ApiResult<Tagged<Sending>> {
    tagged(cx.caller()?.sending_overview(cx.param("customer"), cx.param("domain")).await?)
}

async fn update(
    cx: Context,
    (): (),
    Json(settings): Json<SendingSettings>,
) -> ApiResult<Tagged<SendingSettings>> {
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    Ok(Tagged(
        cx.caller()?.update_sending(customer, domain, settings, cx.version().as_ref()).await?,
        settings,
    ))
}

async fn keys(cx: Context, (): (), (): ()) -> ApiResult<Json<Page<KeyReport>>> {
    Ok(Json(Page {
        items: cx.caller()?.dkim_keys(cx.param("customer"), cx.param("domain")).await?,
        next: None,
    }))
}

async fn new_key(cx: Context, (): (), (): ()) -> ApiResult<Created<KeyReport>> {
    Ok(Created(cx.caller()?.new_dkim_key(cx.param("customer"), cx.param("domain")).await?))
}

async fn revoke_key(cx: Context, (): (), (): ()) -> ApiResult<Json<KeyInUse>> {
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    let selector = cx.param("selector");
    cx.caller()?.revoke_dkim_key(customer, domain, selector).await?;
    Ok(Json(cx.caller()?.dkim_key_in_use(customer, domain, selector).await?))
}

async fn credentials(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<CredentialInfo>>> {
    Ok(Json(cx.caller()?.credentials(cx.param("customer"), &request).await?))
}

async fn create(
    cx: Context,
    (): (),
    Json(new): Json<NewCredential>,
) -> ApiResult<Created<CreatedCredential>> {
    Ok(Created(cx.caller()?.create_credential(cx.param("customer"), &new).await?))
}

async fn credential(cx: Context, (): (), (): ()) -> ApiResult<Json<CredentialInfo>> {
    Ok(Json(cx.caller()?.credential(cx.param("customer"), cx.param("credential")).await?))
}

async fn revoke(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.revoke_credential(cx.param("customer"), cx.param("credential")).await?)
}

async fn approve(cx: Context, (): (), (): ()) -> ApiResult<Json<CredentialInfo>> {
    Ok(Json(cx.caller()?.approve_credential(cx.param("customer"), cx.param("credential")).await?))
}

async fn limits(cx: Context, (): (), (): ()) -> ApiResult<Tagged<SendingLimits>> {
    tagged(cx.caller()?.sending_limits(cx.param("customer")).await?)
}

async fn set_limits(
    cx: Context,
    (): (),
    Json(update): Json<LimitsUpdate>,
) -> ApiResult<Tagged<SendingLimits>> {
    tagged(
        cx.caller()?.set_sending_limits(cx.param("customer"), update.values(), cx.version().as_ref()).await?,
    )
}

async fn suspensions(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<SuspensionInfo>>> {
    Ok(Json(cx.caller()?.suspensions(cx.param("customer"), &request).await?))
}

async fn suspension(cx: Context, (): (), (): ()) -> ApiResult<Json<SuspensionDetails>> {
    Ok(Json(cx.caller()?.suspension(cx.param("customer"), cx.param("suspension")).await?))
}

async fn resume(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.resume_sender(cx.param("customer"), cx.param("suspension")).await?)
}

async fn remove_mail(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.remove_suspended_mail(cx.param("customer"), cx.param("suspension")).await?)
}

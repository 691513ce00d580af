//! API operations for the mail that waits for a domain.

use holdfast_control::customers::waiting::{
    NewPause, RejectedQuery, RejectedResult, WaitingPage, WaitingQuery,
};
use holdfast_control::customers::waiting_reader::{HandedLink, NewLoginLink, WaitingText};
use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_filter::reading::Attachment;
use holdfast_tenancy::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use crate::prelude::*;

/// A pause that runs.
#[derive(Serialize, JsonSchema)]
struct RunningPause {
    /// The time at which delivery resumes by itself.
    paused_until: Timestamp,
}

pub(super) fn routes(routes: &mut Routes) {
    let at = |rest: &str| format!("/api/v1/customers/{{customer}}/domains/{{domain}}/queue{rest}");
    routes.get(&at(""), "List waiting mail", list);
    routes.post(&at("/retry"), "Deliver waiting mail now", retry);
    routes
        .post(&at("/pause"), "Pause delivery", pause)
        .describe("Mail is still accepted, and does not expire. A further call moves the end.");
    routes.post(&at("/resume"), "Resume delivery", resume);
    routes.post(&at("/deliver-again"), "Deliver rejected mail again", deliver_again);
    routes
        .post(&at("/return"), "Return rejected mail", send_back)
        .describe("Each sender gets the server's reply.");
    routes.get(&at("/{message}/text"), "Read a waiting message", read).describe(
        "Needs the domain's `read_waiting`, and `quarantine_read`. No key of staff or a reseller can. Gives text \
         only, of the first MiB.",
    );
    routes
        .get(&at("/{message}/attachments/{number}"), "Download an attachment", download)
        .describe("`number` counts the `attachments` of the message's text, from 1.");
    routes
        .post("/api/v1/customers/{customer}/domains/{domain}/login-links", "Make a login link", make_link)
        .describe("For a mailbox user whose mailed link would wait. It works once, for an hour.");
}

fn place(cx: &Context) -> (&str, &str) {
    (cx.param("customer"), cx.param("domain"))
}

async fn deliver_again(cx: Context, query: RejectedQuery, (): ()) -> ApiResult<Json<RejectedResult>> {
    Ok(Json(cx.caller()?.act_on_rejected(place(&cx), &query, QuarantineAct::Recover).await?))
}

async fn send_back(cx: Context, query: RejectedQuery, (): ()) -> ApiResult<Json<RejectedResult>> {
    Ok(Json(cx.caller()?.act_on_rejected(place(&cx), &query, QuarantineAct::Return).await?))
}

async fn read(cx: Context, (): (), (): ()) -> ApiResult<Json<WaitingText>> {
    Ok(Json(cx.caller()?.waiting_text(place(&cx), cx.param("message")).await?))
}

async fn download(cx: Context, (): (), (): ()) -> ApiResult<Attachment> {
    Ok(cx.caller()?.waiting_attachment(place(&cx), cx.param("message"), cx.param("number")).await?)
}

async fn make_link(cx: Context, (): (), Json(new): Json<NewLoginLink>) -> ApiResult<Created<HandedLink>> {
    Ok(Created(cx.caller()?.hand_login_link(place(&cx), &new).await?))
}

async fn list(cx: Context, query: WaitingQuery, (): ()) -> ApiResult<Json<WaitingPage>> {
    Ok(Json(cx.caller()?.waiting_mail(cx.param("customer"), cx.param("domain"), &query).await?))
}

async fn retry(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.retry_waiting(cx.param("customer"), cx.param("domain")).await?)
}

async fn pause(
    cx: Context,
    (): (),
    Json(NewPause { hours }): Json<NewPause>,
) -> ApiResult<Json<RunningPause>> {
    let paused_until = cx.caller()?.pause_delivery(cx.param("customer"), cx.param("domain"), hours).await?;
    Ok(Json(RunningPause { paused_until }))
}

async fn resume(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.resume_delivery(cx.param("customer"), cx.param("domain")).await?)
}

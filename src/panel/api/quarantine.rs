//! API operations for quarantined mail.

use holdfast_control::customers::quarantine::access::{Found, QuarantineItem};
use holdfast_control::customers::quarantine::acts::{Acted, Choice};
use holdfast_control::customers::quarantine::list::{QuarantineItemPage, QuarantineQuery};
use holdfast_control::customers::waiting_reader::NOT_FOR_PROVIDERS;
use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_filter::reading::Reading;
use holdfast_tenancy::Page;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::prelude::*;

#[derive(Deserialize, JsonSchema)]
struct Recovery {
    /// Also allows the sender for this mailbox.
    #[serde(default)]
    allow: bool,
    /// Also reports the message as not spam, if the domain shares reports.
    #[serde(default)]
    report: bool,
}

#[derive(Deserialize, JsonSchema)]
struct Deletion {
    /// Also blocks the sender for this mailbox.
    #[serde(default)]
    block: bool,
    /// Also reports the message as spam, if the domain shares reports.
    #[serde(default)]
    report: bool,
}

/// What is done with quarantined mail.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum BulkVerb {
    /// It is delivered.
    Recover,
    /// It is erased.
    Delete,
    /// It goes back to its sender. Only mail of the class `rejected` can.
    Return,
}

/// One act on several items.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BulkAct {
    /// The act.
    act: BulkVerb,
    /// The ids of up to 100 items.
    ids: Vec<String>,
}

pub(super) fn routes(routes: &mut Routes) {
    const ONCE: &str = "A repetition changes nothing. Gets 409 if somebody has decided the other way.";
    let at = |rest: &str| format!("/api/v1/customers/{{customer}}/quarantine{rest}");
    routes.get(&at(""), "List quarantined mail", list).describe("Newest first. A search by `from` or `q` reads 2,000 messages a request, so follow `next` even from an empty page.");
    routes.get(&at("/{item}"), "Get a quarantined message", get);
    routes
        .get(&at("/{item}/text"), "Read a quarantined message", read)
        .describe("Gives text only, of the first MiB.");
    routes.post(&at("/{item}/recover"), "Release a message", recover).describe(ONCE);
    routes.post(&at("/{item}/delete"), "Delete a message", delete).describe(ONCE);
    routes
        .post(&at("/{item}/return"), "Return a rejected message", send_back)
        .describe("Its sender gets a notice with the server's reply. Staff and resellers can neither return nor delete it.");
    routes
        .post(&at("/{item}/ask"), "Ask for a message", ask)
        .describe("Mails the domain's quarantine managers, or else its administrators.");
    routes
        .post(&at("-acts"), "Release or delete several messages", act_on_all)
        .describe("Tells the result for each id.");
}

async fn list(cx: Context, query: QuarantineQuery, (): ()) -> ApiResult<Json<QuarantineItemPage>> {
    Ok(Json(cx.caller()?.quarantine(cx.param("customer"), &query).await?))
}

async fn find(cx: &Context, reads: bool) -> ApiResult<(QuarantineItem, Option<Reading>)> {
    match cx.caller()?.quarantined(cx.param("customer"), cx.param("item"), reads).await? {
        Found::Quarantined(found) => Ok(found),
        Found::Decided(_) | Found::Nothing => Err(ServiceError::NotFound.into()),
    }
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Json<QuarantineItem>> {
    Ok(Json(find(&cx, false).await?.0))
}

async fn read(cx: Context, (): (), (): ()) -> ApiResult<Json<Reading>> {
    let (_, reading) = find(&cx, true).await?;
    Ok(Json(reading.ok_or_else(|| ServiceError::Forbidden(NOT_FOR_PROVIDERS.into()))?))
}

async fn recover(cx: Context, with: Recovery, (): ()) -> ApiResult<Json<Acted>> {
    let choice = Choice { act: QuarantineAct::Recover, lists_sender: with.allow, reports: with.report };
    Ok(Json(cx.caller()?.act_on(cx.param("customer"), cx.param("item"), choice).await?))
}

async fn delete(cx: Context, with: Deletion, (): ()) -> ApiResult<Json<Acted>> {
    let choice = Choice { act: QuarantineAct::Discard, lists_sender: with.block, reports: with.report };
    Ok(Json(cx.caller()?.act_on(cx.param("customer"), cx.param("item"), choice).await?))
}

async fn send_back(cx: Context, (): (), (): ()) -> ApiResult<Json<Acted>> {
    Ok(Json(cx.caller()?.act_on(cx.param("customer"), cx.param("item"), QuarantineAct::Return.into()).await?))
}

async fn ask(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.ask_for(cx.param("customer"), cx.param("item")).await?)
}

async fn act_on_all(cx: Context, (): (), Json(bulk): Json<BulkAct>) -> ApiResult<Json<Page<Acted>>> {
    let act = match bulk.act {
        BulkVerb::Recover => QuarantineAct::Recover,
        BulkVerb::Delete => QuarantineAct::Discard,
        BulkVerb::Return => QuarantineAct::Return,
    };
    Ok(Json(Page {
        items: cx.caller()?.act_on_all(cx.param("customer"), &bulk.ids, act.into()).await?,
        next: None,
    }))
}

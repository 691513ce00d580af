//! API operations for the log, its retention, the evidence, and a domain's counts.

use crate::payload::{JsonLines, Verbatim};
use crate::prelude::*;
use holdfast_control::customers::counts::{CountsQuery, DomainCounts};
use holdfast_control::customers::evidence::files::EvidenceDays;
use holdfast_control::customers::logs::feed::FeedQuery;
use holdfast_control::customers::logs::list::{LogPage, LogQuery};
use holdfast_control::customers::logs::retention::{LogRetention, RetentionUpdate};
use holdfast_control::customers::logs::story::LogStory;

pub(super) fn routes(routes: &mut Routes) {
    let at = |rest: &str| format!("/api/v1/customers/{{customer}}{rest}");
    routes.get(&at("/logs"), "Search the log", list).describe(
        "Messages and refusals, one item for each recipient. `gaps` names what is missing. Days are UTC.",
    );
    routes
        .get(&at("/logs.csv"), "Export the log", export)
        .describe("Rows with the outcome `incomplete` name what is missing.");
    routes.get(&at("/feed"), "Read the feed", feed).describe(
        "Mail events and activity as JSON lines. The last line has `next`: pass it as `after`. Needs `logs_view` and `activity_view`.",
    );
    routes.get(&at("/logs/{message}"), "Get the way of a message", get);
    routes
        .get(&at("/logs/{message}/receipt"), "Get the receipt of a message", receipt)
        .describe("Save it byte for byte: `holdfast receipt verify` checks it.");
    routes
        .get(&at("/domains/{domain}/counts"), "Get the counts of a domain", counts)
        .describe("They lag by some seconds, and are kept for 400 days.");
    routes.get(&at("/retention"), "Get the retention of logs", retention);
    routes.patch(&at("/retention"), "Change the retention of logs", update_retention).if_match();
    routes.get(&at("/evidence"), "Get the evidence", evidence).describe("Needs `logs_view`, `activity_view` and `people_manage`. Save it byte for byte: `holdfast receipt verify` checks it.");
}

async fn retention(cx: Context, (): (), (): ()) -> ApiResult<Tagged<LogRetention>> {
    let it = cx.caller()?.retention(cx.param("customer")).await?;
    Ok(Tagged(it.version, it.value))
}

async fn update_retention(
    cx: Context,
    (): (),
    Json(update): Json<RetentionUpdate>,
) -> ApiResult<Tagged<LogRetention>> {
    let it = cx.caller()?.update_retention(cx.param("customer"), &update, cx.version().as_ref()).await?;
    Ok(Tagged(it.version, it.value))
}

async fn evidence(cx: Context, days: EvidenceDays, (): ()) -> ApiResult<Verbatim> {
    let evidence = cx.caller()?.evidence(Some(cx.param("customer")), &days).await?;
    let [_, json] = cx.caller()?.sign_evidence(evidence).await?;
    Ok(Verbatim(json))
}

async fn list(cx: Context, query: LogQuery, (): ()) -> ApiResult<Json<LogPage>> {
    Ok(Json(cx.caller()?.logs(cx.param("customer"), &query).await?))
}

async fn export(cx: Context, query: LogQuery, (): ()) -> ApiResult<Csv> {
    Ok(Csv(cx.caller()?.export_logs(cx.param("customer"), query).await?.into_bytes()))
}

async fn feed(cx: Context, query: FeedQuery, (): ()) -> ApiResult<JsonLines> {
    Ok(JsonLines(cx.caller()?.feed(cx.param("customer"), &query).await?))
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Json<LogStory>> {
    Ok(Json(cx.caller()?.log_story(cx.param("customer"), cx.param("message")).await?))
}

async fn receipt(cx: Context, (): (), (): ()) -> ApiResult<Verbatim> {
    Ok(Verbatim(cx.caller()?.log_receipt(cx.param("customer"), cx.param("message")).await?.to_json()))
}

async fn counts(cx: Context, query: CountsQuery, (): ()) -> ApiResult<Json<DomainCounts>> {
    Ok(Json(cx.caller()?.domain_counts(cx.param("customer"), cx.param("domain"), &query).await?))
}

//! API operations for the mail that waits for a domain.

use holdfast_control::customers::waiting::{NewPause, WaitingPage, WaitingQuery};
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

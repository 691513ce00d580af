//! API operations for the key itself and for the sessions of its maker.

use holdfast_control::customers::account::{Me, SessionInfo};
use holdfast_tenancy::{Page, PageRequest};

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    let sessions = "Concerns the browser sessions of the key's maker. Needs `people_manage`.";
    routes
        .get("/api/v1/me", "Describe this key", me)
        .describe("Shows the key's customer and its present rights.");
    routes.get("/api/v1/sessions", "List sessions", list).describe(sessions);
    routes.delete("/api/v1/sessions", "End all sessions", end_all).describe(sessions);
    routes.delete("/api/v1/sessions/{session}", "End a session", end).describe(sessions);
}

async fn me(cx: Context, (): (), (): ()) -> ApiResult<Json<Me>> {
    Ok(Json(cx.caller()?.me()))
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<SessionInfo>>> {
    Ok(Json(cx.caller()?.sessions(&request)?))
}

async fn end_all(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.end_other_sessions().await?)
}

async fn end(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.end_session(cx.param("session")).await?)
}

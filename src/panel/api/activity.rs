//! API operations for the activity of a customer and of staff.

use crate::prelude::*;
use holdfast_control::customers::activity::{ActivityFilter, ActivityPage, ActivityQuery};

pub(super) fn routes(routes: &mut Routes) {
    routes
        .get("/api/v1/customers/{customer}/activity", "List activity", list)
        .describe("Changes, looks, logins and refusals, newest first. The same look is listed once an hour.");
    routes.get("/api/v1/customers/{customer}/activity/export", "Export activity", export);
    routes.get("/api/v1/staff/activity", "List staff activity", list);
    routes.get("/api/v1/staff/activity/export", "Export staff activity", export);
}

fn customer(cx: &Context) -> Option<&str> {
    (!cx.path().starts_with("/api/v1/staff/")).then(|| cx.param("customer"))
}

async fn list(cx: Context, query: ActivityQuery, (): ()) -> ApiResult<Json<ActivityPage>> {
    Ok(Json(cx.caller()?.activity(customer(&cx), &query).await?))
}

async fn export(cx: Context, filter: ActivityFilter, (): ()) -> ApiResult<Csv> {
    Ok(Csv(cx.caller()?.export_activity(customer(&cx), filter).await?.into_bytes()))
}

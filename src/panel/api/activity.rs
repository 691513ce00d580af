//! API operations for the activity of each realm.

use crate::prelude::*;
use crate::realm::realm;
use holdfast_control::customers::activity::{ActivityFilter, ActivityPage, ActivityQuery};

pub(super) fn routes(routes: &mut Routes) {
    routes.get("/api/v1/customers/{customer}/activity", "List activity", list).describe(
        "Changes, views, logins and refusals, newest first. Repeated views are listed once an hour.",
    );
    routes.get("/api/v1/customers/{customer}/activity/export", "Export activity", export);
    routes.get("/api/v1/staff/activity", "List staff activity", list);
    routes.get("/api/v1/staff/activity/export", "Export staff activity", export);
    routes.get("/api/v1/resellers/{reseller}/activity", "List the activity of a reseller", list);
    routes.get("/api/v1/resellers/{reseller}/activity/export", "Export the activity of a reseller", export);
}

async fn list(cx: Context, query: ActivityQuery, (): ()) -> ApiResult<Json<ActivityPage>> {
    Ok(Json(cx.caller()?.activity(realm(&cx), &query).await?))
}

async fn export(cx: Context, filter: ActivityFilter, (): ()) -> ApiResult<Csv> {
    Ok(Csv(cx.caller()?.export_activity(realm(&cx), filter).await?.into_bytes()))
}

//! API operations for a domain's relay.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::prelude::*;
use holdfast_control::customers::route::{CustomerRoute, RouteUpdate, Saved, Saving};
use holdfast_control::customers::route_check::RouteReport;

#[derive(Deserialize, JsonSchema)]
struct Consent {
    /// Saves the route even if a server refuses the mail that waits.
    #[serde(default)]
    force: bool,
}

pub(super) fn routes(routes: &mut Routes) {
    let path = "/api/v1/customers/{customer}/domains/{domain}/route";
    routes.get(path, "Get the route", get);
    routes.put(path, "Set the route", set).if_match().describe(
        "Servers need a public address and port 24, 25, 465, 587 or 2525. Waiting mail follows the new \
         route at once, so its servers are checked first, and one that refuses gets 409 unless `force` is set. \
         The first route of a domain needs no `If-Match`.",
    );
    routes.post(&format!("{path}/check"), "Check the route", check).describe(
        "Asks each server to accept a recipient, without sending mail. If one does, waiting mail is tried at \
         once. A customer has 20 checks at once, and one more every 10 seconds.",
    );
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<CustomerRoute>> {
    let route = cx.caller()?.route(cx.param("customer"), cx.param("domain")).await?;
    Ok(Tagged(route.version, route.value))
}

async fn set(
    cx: Context,
    consent: Consent,
    Json(change): Json<RouteUpdate>,
) -> ApiResult<Tagged<CustomerRoute>> {
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    let saving = Saving { always_checks: false, force: consent.force };
    match cx.caller()?.set_route(customer, domain, &change, cx.version().as_ref(), saving).await? {
        Saved::Done(route) => Ok(Tagged(route.version, route.value)),
        Saved::Stopped(why) => {
            Err(ServiceError::Refused(format!("{why} To save it anyway, add `?force=true`.")).into())
        }
    }
}

async fn check(cx: Context, (): (), (): ()) -> ApiResult<Json<RouteReport>> {
    Ok(Json(cx.caller()?.check_route(cx.param("customer"), cx.param("domain")).await?))
}

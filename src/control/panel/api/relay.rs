//! API operations for a domain's relay.

use crate::customers::relay::{Relay, RelayChange};
use crate::customers::relay_check::RelayReport;
use crate::panel::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    let path = "/api/v1/customers/{customer}/domains/{domain}/route";
    routes.get(path, "Get the route", get);
    routes.put(path, "Set the route", set).if_match().describe(
        "Servers need a public address and port 24, 25, 465, 587 or 2525. Waiting mail follows the new \
         route at once. The first route of a domain needs no `If-Match`.",
    );
    routes.post(&format!("{path}/check"), "Check the route", check).describe(
        "Connects to each server without sending mail. A customer has 20 checks at once, and one more \
         every 10 seconds.",
    );
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<Relay>> {
    let relay = cx.caller()?.relay(cx.param("customer"), cx.param("domain")).await?;
    Ok(Tagged(relay.version, relay.value))
}

async fn set(cx: Context, (): (), Json(change): Json<RelayChange>) -> ApiResult<Tagged<Relay>> {
    let (customer, domain) = (cx.param("customer"), cx.param("domain"));
    let relay = cx.caller()?.set_relay(customer, domain, &change, cx.version().as_ref()).await?;
    Ok(Tagged(relay.version, relay.value))
}

async fn check(cx: Context, (): (), (): ()) -> ApiResult<Json<RelayReport>> {
    Ok(Json(cx.caller()?.check_relay(cx.param("customer"), cx.param("domain")).await?))
}

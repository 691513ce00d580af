//! The API for the addresses from which mail leaves.

use holdfast_tenancy::egress::{Announcement, Egress, PlannedAddress};

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes
        .get("/api/v1/egress", "List our addresses", list)
        .public()
        .describe("Needs no key. Admit both `addresses` and `planned` at your mail server.");
    routes.post("/api/v1/egress/planned", "Announce an address", announce).describe("Needs `egress_plan`.");
    routes
        .delete("/api/v1/egress/planned/{ip}", "Withdraw a planned address", withdraw)
        .describe("Needs `egress_plan`.");
}

async fn list(cx: Context, (): (), (): ()) -> ApiResult<Json<Egress>> {
    Ok(Json(cx.service().egress().await?))
}

async fn announce(cx: Context, (): (), Json(new): Json<Announcement>) -> ApiResult<Created<PlannedAddress>> {
    Ok(Created(cx.caller()?.announce_address(&new).await?))
}

async fn withdraw(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.withdraw_address(cx.param("ip")).await?)
}

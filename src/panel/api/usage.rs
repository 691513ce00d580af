//! API operations for usage by month.

use holdfast_control::customers::usage::{Usage, UsageQuery};
use holdfast_tenancy::Page;

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes
        .get("/api/v1/usage", "List the usage of all customers", of_all)
        .describe("One month, for billing.");
    routes
        .get("/api/v1/customers/{customer}/usage", "List the usage of a customer", of_customer)
        .describe("By month, newest first.");
}

pub(super) async fn of_all(cx: Context, query: UsageQuery, (): ()) -> ApiResult<Json<Page<Usage>>> {
    Ok(Json(cx.caller()?.usage(crate::realm::reseller(&cx), &query).await?))
}

async fn of_customer(cx: Context, (): (), (): ()) -> ApiResult<Json<Page<Usage>>> {
    Ok(Json(cx.caller()?.customer_usage(cx.param("customer")).await?))
}

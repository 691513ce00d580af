//! The API for the cluster's state, its filter's model, and a domain's traffic.

use holdfast_control::customers::cluster::ClusterOverview;
use holdfast_control::customers::filter::model::FilterModel;
use holdfast_tenancy::flow::Flow;

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes.get("/api/v1/cluster", "Get the state of the cluster", cluster).describe("Needs `cluster_view`.");
    routes
        .get("/api/v1/cluster/model", "Get the filter's model and its training", model)
        .describe("Needs `cluster_view`.");
    routes
        .post("/api/v1/cluster/model/rollback", "Go back to the filter's previous model", roll_back)
        .describe("Needs `customers_manage`. It pauses training for a week. If `previous` is null, nothing changes.");
    routes
        .get("/api/v1/customers/{customer}/domains/{domain}/traffic", "Get the traffic of a domain", traffic)
        .describe("Needs `domain_view`. All figures are zero until the domain is verified.");
}

async fn cluster(cx: Context, (): (), (): ()) -> ApiResult<Json<ClusterOverview>> {
    Ok(Json(cx.caller()?.cluster_overview().await?))
}

async fn model(cx: Context, (): (), (): ()) -> ApiResult<Json<FilterModel>> {
    Ok(Json(cx.caller()?.filter_model()?))
}

async fn roll_back(cx: Context, (): (), (): ()) -> ApiResult<Json<FilterModel>> {
    Ok(Json(cx.caller()?.roll_back_model().await?))
}

async fn traffic(cx: Context, (): (), (): ()) -> ApiResult<Json<Flow>> {
    Ok(Json(cx.caller()?.domain_traffic(cx.param("customer"), cx.param("domain")).await?))
}

//! API operations for resellers, and for a customer's terms with one.

use holdfast_control::customers::resellers::manage::{
    CreatedReseller, NewReseller, ResellerChange, ResellerInfo, ResellerSummary,
};
use holdfast_control::customers::resellers::terms::{CustomersReseller, TermsChange};
use holdfast_tenancy::filter::senders::{SenderAction, SenderEntry};
use holdfast_tenancy::{Page, PageRequest};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{customers, usage};
use crate::prelude::*;

/// A sender to allow or block for all customers.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewResellerSender {
    /// An address, a domain with its subdomains, or a network.
    #[schemars(example = &"news@example.org")]
    sender: String,
    /// What the entry does.
    action: SenderAction,
}

pub(super) fn routes(routes: &mut Routes) {
    let all = "/api/v1/resellers";
    let at = |rest: &str| format!("/api/v1/resellers/{{reseller}}{rest}");
    routes.get(all, "List resellers", list).describe("For staff.");
    routes
        .post(all, "Create a reseller", create)
        .describe("Mails the administrator's invitation in the same change.");
    routes.get(&at(""), "Get a reseller", get);
    routes
        .patch(&at(""), "Change a reseller", change)
        .if_match()
        .describe("New defaults reach the domains within seconds.");
    routes
        .delete(&at(""), "Remove a reseller", remove)
        .if_match()
        .describe("Erases its people, keys and senders. Move its customers first.");
    routes
        .get(&at("/customers"), "List the customers of a reseller", customers::list)
        .describe("Those that need attention come first.");
    routes
        .get(&at("/usage"), "List the usage of the customers of a reseller", usage::of_all)
        .describe("One month, for billing.");
    routes.get(&at("/senders"), "List the senders of a reseller", senders);
    routes
        .post(&at("/senders"), "Allow or block a sender for all customers", add_sender)
        .describe("A domain's own entry for the sender wins.");
    routes.delete(&at("/senders/{sender}"), "Remove a sender of a reseller", remove_sender);
    let own = "/api/v1/customers/{customer}/reseller";
    routes.get(own, "Get the reseller of a customer", terms);
    routes.patch(own, "Change the reseller of a customer", change_terms).if_match().describe(
        "Leaving a reseller removes the accounts in `ending_accounts`, and the keys that its people have made.",
    );
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<ResellerSummary>>> {
    Ok(Json(cx.caller()?.resellers(&request)?))
}

async fn create(cx: Context, (): (), Json(new): Json<NewReseller>) -> ApiResult<Created<CreatedReseller>> {
    Ok(Created(cx.caller()?.create_reseller(&new).await?))
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<ResellerInfo>> {
    let it = cx.caller()?.reseller(cx.param("reseller"))?;
    Ok(Tagged(it.version, it.value))
}

async fn change(cx: Context, (): (), Json(change): Json<ResellerChange>) -> ApiResult<Tagged<ResellerInfo>> {
    let it = cx.caller()?.change_reseller(cx.param("reseller"), &change, cx.version().as_ref()).await?;
    Ok(Tagged(it.version, it.value))
}

async fn remove(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.remove_reseller(cx.param("reseller"), cx.version().as_ref()).await?)
}

async fn senders(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<SenderEntry>>> {
    Ok(Json(cx.caller()?.resellers_senders(cx.param("reseller"), &request)?))
}

async fn add_sender(
    cx: Context,
    (): (),
    Json(new): Json<NewResellerSender>,
) -> ApiResult<Created<SenderEntry>> {
    Ok(Created(
        cx.caller()?.add_resellers_senders(cx.param("reseller"), &[&new.sender], new.action).await?.remove(0),
    ))
}

async fn remove_sender(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.remove_resellers_sender(cx.param("reseller"), cx.param("sender")).await?)
}

async fn terms(cx: Context, (): (), (): ()) -> ApiResult<Tagged<CustomersReseller>> {
    let it = cx.caller()?.terms(cx.param("customer")).await?;
    Ok(Tagged(it.version, it.value))
}

async fn change_terms(
    cx: Context,
    (): (),
    Json(change): Json<TermsChange>,
) -> ApiResult<Tagged<CustomersReseller>> {
    let it = cx.caller()?.change_terms(cx.param("customer"), &change, cx.version().as_ref()).await?;
    Ok(Tagged(it.version, it.value))
}

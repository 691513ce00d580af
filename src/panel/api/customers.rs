//! API operations for customers.

use holdfast_control::customers::customer::{CreatedCustomer, CustomerChange, CustomerInfo, NewCustomer};
use holdfast_control::customers::customer_list::{CustomerSummary, CustomersQuery};
use holdfast_tenancy::Page;

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    let all = "/api/v1/customers";
    let one = "/api/v1/customers/{customer}";
    routes.get(all, "List customers", list).describe("For staff and resellers. `q` takes a part of a name or domain, a whole mail address, or the id of a customer, person or key.");
    routes
        .post(all, "Create a customer", create)
        .describe("Claims the first domain and mails the administrator's invitation in the same change.");
    routes.get(one, "Get a customer", get);
    routes.patch(one, "Change a customer", change).if_match().describe(
        "Restricting a customer ends its open invitations, and keys that unmarked staff made for it.",
    );
    routes
        .delete(one, "Remove a customer", remove)
        .if_match()
        .describe("Erases its people, keys, activity and quarantine. Remove its verified domains first.");
    routes.get(&format!("{one}/warnings"), "Preview the removal of a customer", warnings);
}

pub(super) async fn list(
    cx: Context,
    query: CustomersQuery,
    (): (),
) -> ApiResult<Json<Page<CustomerSummary>>> {
    Ok(Json(cx.caller()?.customers(crate::realm::reseller(&cx), &query)?))
}

async fn create(cx: Context, (): (), Json(new): Json<NewCustomer>) -> ApiResult<Created<CreatedCustomer>> {
    Ok(Created(cx.caller()?.create_customer(&new).await?))
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<CustomerInfo>> {
    let customer = cx.caller()?.customer_settings(cx.param("customer")).await?;
    Ok(Tagged(customer.version, customer.value))
}

async fn change(cx: Context, (): (), Json(change): Json<CustomerChange>) -> ApiResult<Tagged<CustomerInfo>> {
    let customer = cx.caller()?.change_customer(cx.param("customer"), &change, cx.version().as_ref()).await?;
    Ok(Tagged(customer.version, customer.value))
}

async fn remove(cx: Context, (): (), (): ()) -> ApiResult<Warnings> {
    Ok(cx.caller()?.remove_customer(cx.param("customer"), cx.version().as_ref()).await?)
}

async fn warnings(cx: Context, (): (), (): ()) -> ApiResult<Json<Warnings>> {
    Ok(Json(cx.caller()?.customer_warnings(cx.param("customer"))?))
}

//! The API operation for the five steps of a domain's setup.

use crate::prelude::*;
use holdfast_control::customers::start::DomainChecks;

pub(super) fn routes(routes: &mut Routes) {
    routes
        .get("/api/v1/customers/{customer}/domains/{domain}/checks", "Check the setup of a domain", checks)
        .describe("Looks up the TXT and MX records now, and reports the domain's status as step 2.");
}

async fn checks(cx: Context, (): (), (): ()) -> ApiResult<Json<DomainChecks>> {
    Ok(Json(cx.caller()?.domain_checks(cx.param("customer"), cx.param("domain")).await?.value))
}

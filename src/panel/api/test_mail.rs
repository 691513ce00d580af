//! API operations for test mails.

use holdfast_control::customers::test_mail::{NewTestMail, TestMail};
use holdfast_tenancy::{Page, PageRequest};

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    let path = "/api/v1/customers/{customer}/domains/{domain}/route/test-mail";
    routes.get(path, "List test mails", list).describe("The last five are kept, for 30 days.");
    routes.post(path, "Send a test mail", send).describe(
        "Queues a real mail to an address of the domain. Get it by its `id` until its `state` is no longer \
         `waiting`. A customer has 10 test mails at once, and one more every 2 minutes.",
    );
    routes.get(&format!("{path}/{{mail}}"), "Get a test mail", get);
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<TestMail>>> {
    Ok(Json(cx.caller()?.test_mails(cx.param("customer"), cx.param("domain"), &request).await?))
}

async fn send(cx: Context, (): (), Json(new): Json<NewTestMail>) -> ApiResult<Created<TestMail>> {
    Ok(Created(cx.caller()?.send_test_mail(cx.param("customer"), cx.param("domain"), &new).await?))
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Json<TestMail>> {
    Ok(Json(cx.caller()?.test_mail(cx.param("customer"), cx.param("domain"), cx.param("mail")).await?))
}

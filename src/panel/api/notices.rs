//! API operations for the contacts who are told of an outage.

use holdfast_control::customers::notices::contacts::{Notices, NoticesUpdate};
use holdfast_tenancy::Versioned;

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    const PATH: &str = "/api/v1/customers/{customer}/notices";
    routes.get(PATH, "Get the contacts for notifications", get);
    routes.patch(PATH, "Change the contacts for notifications", update).if_match();
    routes.post(&format!("{PATH}/test"), "Send a test notification", test).describe("Ten a day.");
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<Notices>> {
    let Versioned { version, value } = cx.caller()?.notices(cx.param("customer")).await?;
    Ok(Tagged(version, value))
}

async fn update(cx: Context, (): (), Json(update): Json<NoticesUpdate>) -> ApiResult<Tagged<Notices>> {
    let Versioned { version, value } =
        cx.caller()?.update_notices(cx.param("customer"), &update, cx.version().as_ref()).await?;
    Ok(Tagged(version, value))
}

async fn test(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.test_notices(cx.param("customer")).await?)
}

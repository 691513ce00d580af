//! API operations for single sign-on.

use crate::prelude::*;
use holdfast_control::customers::sso::settings::{SingleSignOn, SingleSignOnUpdate};

pub(super) fn routes(routes: &mut Routes) {
    const PATH: &str = "/api/v1/customers/{customer}/sso";
    routes.get(PATH, "Get single sign on", get).describe("Has `redirect_uri` before anything is set up.");
    routes
        .patch(PATH, "Change single sign on", update)
        .if_match()
        .describe("The key must be able to manage administrators.");
    routes.delete(PATH, "Turn off single sign on", remove).if_match();
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<SingleSignOn>> {
    let sso = cx.caller()?.sso(cx.param("customer")).await?;
    Ok(Tagged(sso.version, sso.value))
}

async fn update(
    cx: Context,
    (): (),
    Json(update): Json<SingleSignOnUpdate>,
) -> ApiResult<Tagged<SingleSignOn>> {
    let sso = cx.caller()?.update_sso(cx.param("customer"), &update, cx.version().as_ref()).await?;
    Ok(Tagged(sso.version, sso.value))
}

async fn remove(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.remove_sso(cx.param("customer"), cx.version().as_ref()).await?)
}

//! API operations for the keys of each realm.

use holdfast_control::customers::keys::{CreatedKey, KeyInfo, NewKey};
use holdfast_tenancy::{Page, PageRequest};

use crate::prelude::*;
use crate::realm::{BASES, realm};

const SUMMARIES: [[&str; 4]; 3] = [
    ["List keys", "Create a key", "Get a key", "Revoke a key"],
    ["List staff keys", "Create a staff key", "Get a staff key", "Revoke a staff key"],
    ["List reseller keys", "Create a reseller key", "Get a reseller key", "Revoke a reseller key"],
];

pub(super) fn routes(routes: &mut Routes) {
    for (base, [listing, creating, reading, revoking]) in BASES.into_iter().zip(SUMMARIES) {
        let all = format!("/api/v1{base}/keys");
        let one = format!("/api/v1{base}/keys/{{key}}");
        routes.get(&all, listing, list).describe("Needs `keys_manage`.");
        routes
            .post(&all, creating, create)
            .describe("Only this answer holds the secret. Needs `keys_manage`.");
        routes.get(&one, reading, read).describe("Needs `keys_manage`.");
        routes
            .delete(&one, revoking, revoke)
            .describe("Keys that this key created stay valid. Needs `keys_manage`.");
    }
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<KeyInfo>>> {
    Ok(Json(cx.caller()?.keys(realm(&cx), &request).await?))
}

async fn create(cx: Context, (): (), Json(new): Json<NewKey>) -> ApiResult<Created<CreatedKey>> {
    Ok(Created(cx.caller()?.create_key(realm(&cx), &new).await?))
}

async fn read(cx: Context, (): (), (): ()) -> ApiResult<Json<KeyInfo>> {
    Ok(Json(cx.caller()?.key(realm(&cx), cx.param("key")).await?))
}

async fn revoke(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.revoke_key(realm(&cx), cx.param("key")).await?)
}

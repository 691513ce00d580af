//! API operations for directories.

use holdfast_control::customers::directories::info::DirectoryInfo;
use holdfast_control::customers::directories::input::DirectorySettings;
use holdfast_control::customers::directories::manage::SyncTerms;
use holdfast_tenancy::{Page, PageRequest};

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    let all = "/api/v1/customers/{customer}/directories";
    let one = &format!("{all}/{{directory}}");
    routes.get(all, "List directories", list);
    routes
        .post(all, "Add a directory", add)
        .describe("Reads nothing yet. Needs `mailboxes_change` for all domains.");
    routes.get(one, "Get a directory", get);
    routes
        .patch(one, "Change a directory", change)
        .if_match()
        .describe("A directory that is confirmed then runs at once.");
    routes.delete(one, "Remove a directory", remove).if_match().describe("Its lists stay.");
    routes.post(&format!("{one}/sync"), "Sync a directory", sync).describe(
        "A domain's first run is always a preview, and the next request confirms it. A failed run also gets 200: read \
         `state`. While `running` is true, get the directory again.",
    );
    routes
        .post(&format!("{one}/certificate"), "Renew the certificate of a directory", renew)
        .describe("For Microsoft 365. The old certificate serves until Microsoft accepts the new one.");
}

fn place(cx: &Context) -> (&str, &str) {
    (cx.param("customer"), cx.param("directory"))
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<DirectoryInfo>>> {
    Ok(Json(cx.caller()?.directories(cx.param("customer"), &request).await?))
}

async fn add(
    cx: Context,
    (): (),
    Json(settings): Json<DirectorySettings>,
) -> ApiResult<Created<DirectoryInfo>> {
    Ok(Created(cx.caller()?.add_directory(cx.param("customer"), &settings).await?))
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<DirectoryInfo>> {
    let directory = cx.caller()?.directory(place(&cx)).await?;
    Ok(Tagged(directory.version, directory.value))
}

async fn change(
    cx: Context,
    (): (),
    Json(settings): Json<DirectorySettings>,
) -> ApiResult<Tagged<DirectoryInfo>> {
    let directory = cx.caller()?.change_directory(place(&cx), &settings, cx.version().as_ref()).await?;
    Ok(Tagged(directory.version, directory.value))
}

async fn remove(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.remove_directory(place(&cx), cx.version().as_ref()).await?)
}

async fn sync(cx: Context, terms: SyncTerms, (): ()) -> ApiResult<Json<DirectoryInfo>> {
    Ok(Json(cx.caller()?.sync_directory(place(&cx), &terms).await?))
}

async fn renew(cx: Context, (): (), (): ()) -> ApiResult<Json<DirectoryInfo>> {
    Ok(Json(cx.caller()?.renew_directory_certificate(place(&cx)).await?.value))
}

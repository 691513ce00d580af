//! API operations for the people of each realm.

use holdfast_control::customers::people::{IssuedInvitation, NewPerson, PersonInfo, PersonUpdate};
use holdfast_tenancy::{Page, PageRequest};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::prelude::*;
use crate::realm::{BASES, realm};

const SUMMARIES: [[&str; 6]; 3] = [
    [
        "List people",
        "Invite a person",
        "Get a person",
        "Change a person",
        "Remove a person",
        "Reset a person",
    ],
    [
        "List staff",
        "Invite a staff member",
        "Get a staff member",
        "Change a staff member",
        "Remove a staff member",
        "Reset a staff member",
    ],
    [
        "List reseller people",
        "Invite a reseller person",
        "Get a reseller person",
        "Change a reseller person",
        "Remove a reseller person",
        "Reset a reseller person",
    ],
];

/// The confirmation of a reset; usually `{}`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Reset {
    /// An unused code from the second factor of the key's maker. Required to reset a US person.
    #[serde(default)]
    code: String,
}

pub(super) fn routes(routes: &mut Routes) {
    let changes =
        |text: &str| format!("{text} Needs `people_manage` and every permission of the person's role.");
    for (base, [listing, inviting, reading, updating, removing, resetting]) in
        BASES.into_iter().zip(SUMMARIES)
    {
        let all = format!("/api/v1{base}/people");
        let one = format!("/api/v1{base}/people/{{person}}");
        routes.get(&all, listing, list).describe("Needs `people_manage`.");
        routes.post(&all, inviting, invite).describe(&changes("Mails the invitation, and returns its link."));
        routes.get(&one, reading, read).describe("Needs `people_manage`.");
        routes
            .patch(&one, updating, update)
            .if_match()
            .describe(&changes("Takes effect on open sessions and keys."));
        routes
            .delete(&one, removing, remove)
            .if_match()
            .describe(&changes("The last administrator or superuser stays."));
        routes.post(&format!("{one}/reset"), resetting, reset).describe(&changes(
            "Ends password, second factor, sessions and keys, and mails a new invitation.",
        ));
    }
    let one = "/api/v1/customers/{customer}/people/{person}";
    routes.get(&format!("{one}/warnings"), "Preview the removal of a person", warnings);
    routes.post(&format!("{one}/confirmation"), "Confirm an account", confirm).describe(
        "Lets an account that our staff have invited see mail. Unless a confirmed administrator asks, \
         its `confirmation_record` must be published. Send the ETag that you saw before you asked its holder \
         as `If-Match`, so that a reset in between stops the request.",
    );
    routes
        .post("/api/v1/resellers/{reseller}/people/{person}/confirmation", "Confirm a reseller person", confirm)
        .describe("Lets an account that our staff have invited or reset see mail. Only the reseller itself can do so.");
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<PersonInfo>>> {
    Ok(Json(cx.caller()?.people(realm(&cx), &request).await?))
}

async fn invite(cx: Context, (): (), Json(new): Json<NewPerson>) -> ApiResult<Created<IssuedInvitation>> {
    Ok(Created(cx.caller()?.invite_person(realm(&cx), &new).await?))
}

async fn read(cx: Context, (): (), (): ()) -> ApiResult<Tagged<PersonInfo>> {
    let person = cx.caller()?.person(realm(&cx), cx.param("person")).await?;
    Ok(Tagged(person.version, person.value))
}

async fn update(cx: Context, (): (), Json(update): Json<PersonUpdate>) -> ApiResult<Tagged<PersonInfo>> {
    let person =
        cx.caller()?.update_person(realm(&cx), cx.param("person"), cx.version().as_ref(), &update).await?;
    Ok(Tagged(person.version, person.value))
}

async fn remove(cx: Context, (): (), (): ()) -> ApiResult<Warnings> {
    Ok(cx.caller()?.remove_person(realm(&cx), cx.param("person"), cx.version().as_ref()).await?)
}

async fn reset(cx: Context, (): (), Json(reset): Json<Reset>) -> ApiResult<Json<IssuedInvitation>> {
    Ok(Json(cx.caller()?.reset_person(realm(&cx), cx.param("person"), &reset.code).await?))
}

async fn warnings(cx: Context, (): (), (): ()) -> ApiResult<Json<Warnings>> {
    Ok(Json(cx.caller()?.person_warnings(realm(&cx), cx.param("person"))?))
}

async fn confirm(cx: Context, (): (), (): ()) -> ApiResult<()> {
    Ok(cx.caller()?.confirm_person(realm(&cx), cx.param("person"), cx.version().as_ref()).await?)
}

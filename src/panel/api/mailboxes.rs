//! API operations for mailboxes.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_control::customers::holders::{HolderUpdate, MailboxHolder};
use holdfast_control::customers::mailboxes::{MailboxPage, Rows};
use holdfast_control::customers::recipient_check::ServerTest;
use holdfast_tenancy::import::mailbox_list::{ImportOptions, Interface};
use holdfast_tenancy::mailboxes::{CUSTOMER_MAILBOXES_MAX, Edit, Force, MailboxPlan, Mode, Source};
use holdfast_tenancy::{PageRequest, Version};
use schemars::JsonSchema;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::domains::tagged;
use crate::prelude::*;
use crate::realm::place;

/// Mailboxes of one domain.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MailboxAddresses {
    /// Addresses, or their parts before the @. `@DOMAIN` or `*@DOMAIN` is a catch-all.
    #[serde(deserialize_with = "bounded")]
    #[schemars(length(min = 1))]
    addresses: Vec<String>,
    /// The further addresses of some of them. They share that mailbox's quarantine, and need not be in `addresses`.
    #[serde(default)]
    #[schemars(example = BTreeMap::<String, Vec<String>>::new())]
    aliases: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize, JsonSchema)]
struct Terms {
    /// Only reports what would change, with the `ETag` that confirms it. Needs no `If-Match`.
    #[serde(default)]
    dry_run: bool,
    /// Proceeds despite `needs_force`.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize, JsonSchema)]
struct ImportTerms {
    /// Only reports what would change, with the `ETag` that confirms it. Needs no `If-Match`.
    #[serde(default)]
    dry_run: bool,
    /// Proceeds despite `needs_force`, as when over a fifth of the list would go.
    #[serde(default)]
    force: bool,
    /// Files only: headings or numbers of the columns to read, with commas between. Default: detected.
    #[serde(default)]
    columns: String,
    /// Files only: skips addresses of other domains instead of refusing the file.
    #[serde(default)]
    skip_other_domains: bool,
}

type Outcome = ApiResult<Tagged<MailboxPlan>>;

pub(super) fn routes(routes: &mut Routes) {
    let all = "/api/v1/customers/{customer}/domains/{domain}/mailboxes";
    let one = &format!("{all}/{{mailbox}}");
    routes.get(all, "List mailboxes", list);
    routes
        .get(&all.replace("mailboxes", "recipient-check"), "Test the recipient check", test)
        .describe("Asks the domain's server for the control address and an invented one. Sends no mail.");
    routes.put(all, "Replace all mailboxes", replace).upload().if_match().describe(
        "Mail to any other address is refused from then on. A list that would remove over a fifth of the \
         mailboxes gets 409, which names them. A file may be CSV, `.xlsx`, LDIF or a plain list; read the \
         `notes` of the answer for what was left out.",
    );
    routes
        .post(all, "Add mailboxes", add)
        .upload()
        .describe("Keeps the present ones. Starting a list in this way needs `force`.");
    routes
        .delete(all, "Delete the recipient list", drop_list)
        .if_match()
        .describe("Mail to any address of the domain is accepted from then on.");
    routes
        .get(&format!("{all}.csv"), "Export mailboxes", export)
        .describe("If any mailbox has further addresses, they are in a second column. An address that a spreadsheet could take for a formula is in angle brackets.");
    routes
        .put(one, "Add a mailbox", add_one)
        .describe("May be repeated. Starting a list in this way needs `force`.");
    routes
        .delete(one, "Remove a mailbox", remove_one)
        .describe("May be repeated. Removing the last one or the catch-all needs `force`.");
    let holder = &format!("{one}/holder");
    routes.get(holder, "Get the holder of a mailbox", get_holder).describe("Any of its addresses finds it.");
    routes.put(holder, "Set the addresses of a mailbox", set_holder).if_match();
    routes
        .post(&format!("{holder}/new"), "Give a mailbox to a new holder", new_holder)
        .describe("Its user then sees nothing from before. Adding an address to the list does the same.");
    routes
        .post(&format!("{holder}/hide"), "Hide the earlier mail of one address", hide_earlier_mail)
        .describe("For an address that was somebody else's. The rest of its mailbox stays as it is.");
    routes
        .post(&format!("{holder}/same"), "Undo a change of holder", same_holder)
        .describe("Takes back `since`. To undo a removal, add the address again first.");
}

type Holder = ApiResult<Tagged<MailboxHolder>>;

async fn get_holder(cx: Context, (): (), (): ()) -> Holder {
    tagged(cx.caller()?.mailbox_holder(place(&cx)).await?)
}

async fn set_holder(cx: Context, (): (), Json(update): Json<HolderUpdate>) -> Holder {
    tagged(cx.caller()?.set_mailbox_holder(place(&cx), &update, cx.version().as_ref()).await?)
}

/// Returns the request's version, or one that matches any.
fn any_version(cx: &Context) -> Version {
    cx.version().unwrap_or_else(|| Version("*".into()))
}

async fn new_holder(cx: Context, (): (), (): ()) -> Holder {
    tagged(cx.caller()?.give_to_new_holder(place(&cx), Some(&any_version(&cx))).await?)
}

async fn hide_earlier_mail(cx: Context, (): (), (): ()) -> Holder {
    tagged(cx.caller()?.hide_earlier_mail(place(&cx), Some(&any_version(&cx))).await?)
}

async fn same_holder(cx: Context, (): (), (): ()) -> Holder {
    tagged(cx.caller()?.keep_holder(place(&cx), Some(&any_version(&cx))).await?)
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Tagged<MailboxPage>> {
    let page =
        cx.caller()?.mailboxes(cx.param("customer"), cx.param("domain"), &request, Rows::Addresses).await?;
    Ok(Tagged(page.version, page.value))
}

async fn test(cx: Context, (): (), (): ()) -> ApiResult<Json<ServerTest>> {
    Ok(Json(cx.caller()?.test_recipient_check(cx.param("customer"), cx.param("domain")).await?))
}

async fn export(cx: Context, (): (), (): ()) -> ApiResult<Csv> {
    Ok(Csv(cx.caller()?.export_mailboxes(cx.param("customer"), cx.param("domain")).await?.into()))
}

async fn drop_list(cx: Context, (): (), (): ()) -> ApiResult<Warnings> {
    Ok(cx.caller()?.drop_mailboxes(cx.param("customer"), cx.param("domain"), cx.version().as_ref()).await?)
}

async fn replace(cx: Context, terms: ImportTerms, body: JsonOrCsv<MailboxAddresses>) -> Outcome {
    import(&cx, Mode::Replace, terms, body).await
}

async fn add(cx: Context, terms: ImportTerms, body: JsonOrCsv<MailboxAddresses>) -> Outcome {
    import(&cx, Mode::Add, terms, body).await
}

async fn add_one(cx: Context, terms: Terms, (): ()) -> Outcome {
    run(&cx, Edit::new(Mode::Add, "mailbox", Source::Items(vec![cx.param("mailbox").into()])), terms).await
}

async fn remove_one(cx: Context, terms: Terms, (): ()) -> Outcome {
    run(&cx, Edit::new(Mode::Remove, "mailbox", Source::Items(vec![cx.param("mailbox").into()])), terms).await
}

async fn import(cx: &Context, mode: Mode, terms: ImportTerms, body: JsonOrCsv<MailboxAddresses>) -> Outcome {
    let options = ImportOptions::of_customer(Interface::Api, &terms.columns, terms.skip_other_domains);
    let edit = match body {
        JsonOrCsv::Json(list) => Edit::new(mode, "addresses", Source::People(list.addresses, list.aliases)),
        JsonOrCsv::Csv(bytes) => Edit::new(mode, "body", Source::File(bytes, options)),
    };
    run(cx, edit, Terms { dry_run: terms.dry_run, force: terms.force }).await
}

async fn run(cx: &Context, edit: Edit, terms: Terms) -> Outcome {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    if terms.dry_run {
        let preview = caller.preview_mailboxes(customer, domain, edit).await?;
        return Ok(Tagged(preview.version, preview.value.plan));
    }
    // Adding or removing by name overwrites nobody's work, so it needs no version.
    let expected = cx.version().or_else(|| (edit.mode != Mode::Replace).then(|| Version("*".into())));
    let force = if terms.force { Force::Given } else { Force::Absent("set force=true") };
    let done = caller.edit_mailboxes(customer, domain, edit, expected.as_ref(), force).await?;
    Ok(Tagged(done.version, done.value))
}

/// Stops at the quota, because tiny items take many times their size in memory.
fn bounded<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    struct Addresses;
    impl<'de> Visitor<'de> for Addresses {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {CUSTOMER_MAILBOXES_MAX} addresses")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<String>, A::Error> {
            let mut all = Vec::new();
            while let Some(item) = items.next_element()? {
                all.push(item);
                if all.len() > CUSTOMER_MAILBOXES_MAX {
                    return Err(A::Error::invalid_length(all.len(), &self));
                }
            }
            Ok(all)
        }
    }
    input.deserialize_seq(Addresses)
}

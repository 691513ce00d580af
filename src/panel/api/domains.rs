//! API operations for domains.

use holdfast_control::customers::domains::{DomainInfo, DomainUpdate};
use holdfast_control::customers::tls_partners::{PartnersPreview, PartnersToPreview};
use holdfast_control::customers::warnings::DomainChange;
use holdfast_tenancy::{Page, PageRequest, Permission, Versioned};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::prelude::*;

/// A domain to claim.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewDomain {
    /// The name, such as `example.org` or `bücher.example`.
    name: String,
}

/// The terms of an assignment.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Assignment {
    /// Takes the domain away from another customer who owns it.
    #[serde(default)]
    take_over: bool,
}

#[derive(Deserialize, JsonSchema)]
struct Removal {
    /// Removes the domain even if its MX still points here.
    #[serde(default)]
    force: bool,
}

pub(super) fn routes(routes: &mut Routes) {
    let all = "/api/v1/customers/{customer}/domains";
    let one = &format!("{all}/{{domain}}");
    routes.get(all, "List domains", list);
    routes
        .post(all, "Add a domain", claim)
        .describe("The domain has no effect on mail until it is verified.");
    routes.get(one, "Get a domain", get);
    routes.patch(one, "Change a domain", update).if_match();

    routes.delete(one, "Remove a domain", remove).if_match().describe(
        "Also removes its destination server and mailboxes. Its quarantine stays. Gets 409 while mail waits, or while the MX points here.",
    );
    routes.get(&format!("{one}/warnings"), "Preview an event of a domain", warnings).describe(
        "Changes nothing. Tells what a removal, an assignment or a change of `alias_of` would erase or weaken.",
    );
    routes.post(&format!("{one}/tls-partners/preview"), "Preview TLS partners", preview_partners).describe(
        "Changes nothing. Tries each domain's servers for a valid certificate, and names its senders that have not \
         encrypted. Set the list as `tls_partners` of the domain.",
    );
    routes
        .post(&format!("{one}/proof"), "Prove a domain", prove)
        .describe("Publish `proof_record` first. A 409 says what was found instead.");
    routes.post(&format!("{one}/assignment"), "Assign a domain without proof", assign).describe(
        "For superusers who are US persons. The domain keeps its route, its mailboxes and its users' rights. \
         A service may require `proof_record` to be published all the same.",
    );
}

pub(super) fn tagged<T>(Versioned { version, value }: Versioned<T>) -> ApiResult<Tagged<T>> {
    Ok(Tagged(version, value))
}

async fn list(cx: Context, request: PageRequest, (): ()) -> ApiResult<Json<Page<DomainInfo>>> {
    Ok(Json(cx.caller()?.domains(cx.param("customer"), &request).await?))
}

async fn claim(cx: Context, (): (), Json(new): Json<NewDomain>) -> ApiResult<Created<DomainInfo>> {
    Ok(Created(cx.caller()?.claim_domain(cx.param("customer"), &new.name).await?))
}

async fn get(cx: Context, (): (), (): ()) -> ApiResult<Tagged<DomainInfo>> {
    tagged(cx.caller()?.domain_for(cx.param("customer"), cx.param("domain"), Permission::DomainView).await?)
}

async fn update(cx: Context, (): (), Json(update): Json<DomainUpdate>) -> ApiResult<Tagged<DomainInfo>> {
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    tagged(cx.caller()?.update_domain(customer, domain, &update, cx.version().as_ref()).await?)
}

async fn remove(cx: Context, removal: Removal, (): ()) -> ApiResult<Warnings> {
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    Ok(cx.caller()?.remove_domain(customer, domain, cx.version().as_ref(), removal.force).await?)
}

async fn warnings(cx: Context, change: DomainChange, (): ()) -> ApiResult<Json<Warnings>> {
    Ok(Json(cx.caller()?.domain_warnings(cx.param("customer"), cx.param("domain"), &change)?))
}

async fn prove(cx: Context, (): (), (): ()) -> ApiResult<Tagged<DomainInfo>> {
    tagged(cx.caller()?.prove_domain(cx.param("customer"), cx.param("domain")).await?)
}

async fn assign(cx: Context, (): (), Json(terms): Json<Assignment>) -> ApiResult<Tagged<DomainInfo>> {
    tagged(cx.caller()?.assign_domain(cx.param("customer"), cx.param("domain"), terms.take_over).await?)
}

async fn preview_partners(
    cx: Context,
    (): (),
    Json(wanted): Json<PartnersToPreview>,
) -> ApiResult<Json<PartnersPreview>> {
    Ok(Json(
        cx.caller()?.preview_partners(cx.param("customer"), cx.param("domain"), &wanted.tls_partners).await?,
    ))
}

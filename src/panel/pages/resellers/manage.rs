//! The list of resellers, the form that creates one, and its brand.

use data_encoding::BASE64;
use holdfast_control::customers::resellers::manage::{NewReseller, ResellerChange, ResellerSummary};
use holdfast_tenancy::{Permission, Versioned};

use crate::prelude::*;
use crate::realm::path;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/resellers", list);
    routes.page("/resellers/new", new_form);
    routes.form("/resellers/new", create);
    routes.page("/resellers/{reseller}/settings", brand);
    routes.form("/resellers/{reseller}/settings", save).upload();
    routes.form("/resellers/{reseller}/settings/remove", remove);
}

async fn list(cx: Context) -> PageResult {
    let page = cx.caller()?.resellers(&cx.page_request())?;
    let row = |ResellerSummary { reseller, customer_count }: &ResellerSummary| {
        let name = html! { a href={ "/resellers/" (reseller.id) "/customers" } { (reseller.name) } };
        vec![
            name,
            html! { (ui::number(*customer_count as u64)) },
            ui::date(reseller.created_at.0),
            html! { code { (reseller.id) } },
        ]
    };
    let body = html! {
        (cx.search("Name or id"))
        @if !page.items.is_empty() {
            (ui::table("Resellers", &["Name", "#Customers", "Since", "Id"], page.items.iter().map(row).collect()))
        } @else if cx.page_request().q.is_some() {
            (ui::empty("No reseller found", html! { "Try a shorter part of the name." }))
        } @else {
            (ui::empty("No resellers yet", html! { "A reseller creates and manages its own customers, with one login." }))
        }
        (cx.pager(page.next.as_deref()))
    };
    let may_create = cx.caller()?.principal().has(Permission::CustomersManage);
    let action = html! { @if may_create { (ui::primary_link("/resellers/new", "New reseller")) } };
    Screen::new("Resellers", ui::card("", body)).actions(action).ok()
}

async fn new_form(cx: Context) -> PageResult {
    cx.caller()?.principal().require(Permission::CustomersManage)?;
    let form = cx.form("/resellers/new");
    let fields = html! {
        (form.input("name", "Name").autocomplete("off").hint("Its customers see it on pages and in mail."))
        (form.email("administrator", "Administrator's address").autocomplete("off").hint("We send the invitation there."))
        (ui::actions(html! { (ui::submit("Create reseller")) (ui::link_button("/resellers", "Cancel")) }))
    };
    Screen::new("New reseller", ui::card("", form.post(fields))).ok()
}

async fn create(cx: Context) -> PageResult {
    let new = NewReseller { name: cx.field("name").into(), administrator: cx.field("administrator").into() };
    let created = match cx.caller()?.create_reseller(&new).await {
        Ok(created) => created,
        Err(error) => {
            cx.reject(error)?;
            return new_form(cx).await;
        }
    };
    let body = html! {
        (ui::callout(Tone::Good, html! { p { "We are mailing the invitation to " strong { (created.administrator) } "." } }))
        p { "If it does not arrive, pass the link on yourself. It works once, until " (ui::time(created.link_expires_at.0)) "." }
        (ui::copy("Invitation link, shown only now", &created.link))
        (ui::actions(ui::primary_link(&format!("/resellers/{}/customers", created.reseller.id), "Open the reseller")))
    };
    Screen::new(format!("{} was created", created.reseller.name), ui::card("", body)).ok()
}

async fn brand(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let id = cx.param("reseller");
    let Versioned { value: reseller, version } = caller.reseller(id)?;
    let may_change = caller.may_at_reseller(id, Permission::SettingsChange);
    let form = cx
        .form(&path(&cx, "settings"))
        .version(&version)
        .with("name", &reseller.name)
        .with("support", &reseller.support);
    let fields = html! { fieldset.bare disabled[!may_change] {
        (form.input("name", "Name"))
        (form.input("support", "Support contact").optional().hint("An address, a phone number or an https URL."))
        @if let Some(logo) = &reseller.logo { p { img.logo src=(logo) alt="The present logo" height="30"; } }
        (form.file("logo", "Logo").optional().hint("A PNG or JPEG file of at most 40 KiB. It is shown 30 pixels high, on a dark bar."))
        @if reseller.logo.is_some() { (form.checkbox("no_logo", "Remove the logo")) }
        @if may_change { (ui::actions(ui::submit("Save"))) }
    } };
    let body = html! {
        (ui::card("", form.post(fields)))
        (ui::card("Taking over a customer", html! {
            p { "An organization that already uses the service enters this id under Settings, Reseller." }
            (ui::copy("Reseller's id", id))
        }))
        @if caller.may_restrict() {
            (ui::card("Removal", html! {
                p { "Erases the reseller with its people, keys and senders. Move its customers first." }
                (ui::details("Remove…", cx.form(&path(&cx, "settings/remove")).version(&version).post(ui::submit_danger("Remove the reseller"))))
            }))
        }
    };
    Screen::new("Brand", body)
        .lead("Customers see this name, logo and contact on their pages and in their mail.")
        .ok()
}

async fn save(cx: Context) -> PageResult {
    let logo = cx.file("logo").map(|it| BASE64.encode(&it.bytes)).or(cx.checked("no_logo").then(String::new));
    let change = ResellerChange {
        name: Some(cx.field("name").into()),
        support: Some(cx.field("support").into()),
        logo,
        defaults: None,
    };
    match cx.caller()?.change_reseller(cx.param("reseller"), &change, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(path(&cx, "settings")).notice("The brand is saved.").ok(),
        Err(error) => cx.reject(error)?,
    }
    brand(cx).await
}

async fn remove(cx: Context) -> PageResult {
    match cx.caller()?.remove_reseller(cx.param("reseller"), cx.version().as_ref()).await {
        Ok(()) => return Reply::redirect("/resellers").notice("The reseller was removed.").ok(),
        Err(error) => cx.reject(error)?,
    }
    brand(cx).await
}

//! The page on which a customer names its issuer.

use holdfast_control::customers::sso::settings::{SingleSignOn, SingleSignOnUpdate};
use holdfast_tenancy::Versioned;

use crate::pages::directories::unencrypted_warning;
use crate::prelude::*;
use crate::realm;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/sso", show);
    routes.form("/customers/{customer}/sso", save);
    routes.page("/customers/{customer}/sso/remove", ask_to_remove);
    routes.form("/customers/{customer}/sso/remove", remove);
}

async fn show(cx: Context) -> PageResult {
    let Versioned { value: sso, version } = cx.caller()?.sso(cx.param("customer")).await?;
    let is_on = sso.issuer.is_some();
    let or_empty = |it: &Option<String>| it.clone().unwrap_or_default();
    let form = cx
        .form(&realm::path(&cx, "sso"))
        .version(&version)
        .with("issuer", or_empty(&sso.issuer))
        .with("client_id", or_empty(&sso.client_id))
        .with_flag("issuer_enforces_second_factor", sso.second_factor_stated.is_some())
        .with_flag("required", sso.required)
        .with("password_keeper", or_empty(&sso.password_keeper));
    let secret = form.password("client_secret", "Client secret").autocomplete("off");
    let fields = html! {
        p { "Register a web application for OpenID Connect at your provider, with this redirect URI." }
        (ui::copy("Redirect URI", &sso.redirect_uri))
        (form.input("issuer", "Issuer").hint("For Microsoft Entra: `https://login.microsoftonline.com/TENANT-ID/v2.0`."))
        (form.input("client_id", "Client ID").hint("A change of issuer or client ID ends all links."))
        (if is_on { secret.optional().hint("Leave it empty to keep the stored one.") } else { secret })
        (unencrypted_warning(&cx, "this secret")?)
        (form.checkbox("issuer_enforces_second_factor", "Our provider enforces a second factor")
            .hint("We then ask for no code of ours. Your statement is recorded with your name."))
        @if is_on {
            (form.checkbox("required", "Require single sign-on").hint("People who are not linked then need a reset of their account."))
            (form.email("password_keeper", "Administrator who keeps a password").optional().autocomplete("off")
                .hint("Needed if you require single sign-on: your way in while your provider is down."))
        }
        (ui::actions(html! { (ui::submit("Save")) @if is_on { (ui::link_button(&realm::path(&cx, "sso/remove"), "Turn off…")) } }))
    };
    let provider = match cx.caller()?.sso_refusal(cx.param("customer")) {
        Some(refusal) => html! { p { (refusal) } },
        None => form.post(fields),
    };
    let body = html! { @if is_on { (ui::card("Logging in", state(&sso))) } (ui::card("Your identity provider", provider)) };
    Screen::new("Single sign-on", body)
        .lead("Let your administrators log in with their account at your organization.")
        .ok()
}

fn state(sso: &SingleSignOn) -> Markup {
    let list = |addresses: &[String]| html! { @if addresses.is_empty() { "Nobody" } @else { (addresses.join(", ")) } };
    let factor = html! { @match &sso.second_factor_stated {
        Some(stated) => { "Your provider's, as " (stated.by) " stated on " (ui::date(stated.at.0)) }
        None => "Ours",
    } };
    html! {
        @if sso.linked.is_empty() {
            (ui::callout(Tone::Warn, html! { "Not tried yet. Each person links their account once, under " a href="/account" { "Account" } "." }))
        }
        @if !sso.locked_out.is_empty() { (ui::callout(Tone::Warn, html! { "These people cannot log in until you reset them under People: " (sso.locked_out.join(", ")) })) }
        (ui::copy("Your login address: bookmark it, or add it to your portal", &sso.login_url))
        (ui::facts(vec![("Linked", list(&sso.linked)), ("Not linked", list(&sso.unlinked)), ("Second factor", factor)]))
    }
}

async fn save(cx: Context) -> PageResult {
    let given = |name| Some(cx.field(name).to_string());
    let update = SingleSignOnUpdate {
        issuer: given("issuer"),
        client_id: given("client_id"),
        client_secret: given("client_secret").filter(|it| !it.is_empty()),
        issuer_enforces_second_factor: Some(cx.checked("issuer_enforces_second_factor")),
        required: Some(cx.checked("required")),
        password_keeper: given("password_keeper"),
    };
    match cx.caller()?.update_sso(cx.param("customer"), &update, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(realm::path(&cx, "sso")).notice("Single sign-on is saved.").ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn ask_to_remove(cx: Context) -> PageResult {
    let version = cx.caller()?.sso(cx.param("customer")).await?.version;
    let text = html! { p { "All links end, and passwords work again. People without a password are logged out, and need a reset." } };
    let body = cx.form(cx.path()).version(&version).confirm(text, "Turn off", &realm::path(&cx, "sso"));
    Screen::new("Turn single sign-on off?", body).ok()
}

async fn remove(cx: Context) -> PageResult {
    match cx.caller()?.remove_sso(cx.param("customer"), cx.version().as_ref()).await {
        Ok(()) => return Reply::redirect(realm::path(&cx, "sso")).notice("Single sign-on is off.").ok(),
        Err(error) => cx.reject(error)?,
    }
    ask_to_remove(cx).await
}

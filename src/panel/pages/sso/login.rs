//! The way to the issuer and back. It begins with a link, since `form-action` blocks redirects.

use crate::pages::login::{code_field, new_factor_fields};
use crate::pages::recovery::{proof, proof_fields};
use crate::prelude::*;
use holdfast_control::customers::sso::login::{Arrival, Visit};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/sso/{login}", begin).public();
    // The one page that changes something: OpenID Connect returns by GET.
    routes.page("/sso/{login}/callback", callback).public();
    routes.page("/sso/{login}/code", code_form).public();
    routes.form("/sso/{login}/code", finish).public();
    routes.page("/account/sso", link_form);
    routes.form("/account/sso", link);
}

fn visit(cx: &Context) -> Visit<'_> {
    Visit {
        login: cx.param("login"),
        browser: cx.browser_secret(),
        state: cx.query("state"),
        client: cx.client(),
    }
}

fn code_path(cx: &Context) -> String {
    format!("/sso/{}/code?state={}", encode(cx.param("login")), encode(cx.query("state")))
}

fn to_issuer(link: &str, text: &str) -> Markup {
    ui::card("", html! { p { (text) } (ui::actions(ui::primary_link(link, "Continue with single sign-on"))) })
}

async fn begin(cx: Context) -> PageResult {
    let link = cx.service().begin_sso(cx.param("login"), cx.browser_secret()).await?;
    let body = html! {
        (to_issuer(&link, "Log in with the account that you have at your organization."))
        p { "Or " a href="/login" { "log in with a password" } "." }
    };
    Screen::new("Log in", body).narrow().ok()
}

async fn callback(cx: Context) -> PageResult {
    let error =
        ["error_description", "error"].into_iter().map(|name| cx.query(name)).find(|it| !it.is_empty());
    let answer = error.map_or(Ok(cx.query("code")), Err);
    match cx.service().return_from_issuer(&visit(&cx), answer, cx.caller().ok()).await? {
        Arrival::LoggedIn(cookie) => Reply::redirect("/").session(cookie).ok(),
        Arrival::NeedsCode => Reply::redirect(code_path(&cx)).ok(),
        Arrival::Linked => {
            Reply::redirect("/account").notice("Your account is linked for single sign-on.").ok()
        }
    }
}

async fn code_form(cx: Context) -> PageResult {
    let request = cx.service().sso_code_request(&visit(&cx)).await?;
    let form = cx.form(&code_path(&cx));
    let (title, field) = match &request.new_key {
        Some(key) => (
            "Add a second factor",
            new_factor_fields(&cx.site(), &form, key, &request.address, request.customer_name.as_deref()),
        ),
        None => (
            "Enter your code",
            html! { (code_field(&form, "Code").hint("The six digits from your authenticator app, or a recovery code.")) },
        ),
    };
    let body = ui::card("", form.post(html! { (field) (ui::actions(ui::submit("Log in"))) }));
    Screen::new(title, body).lead(format!("For {}.", request.address)).narrow().ok()
}

async fn finish(cx: Context) -> PageResult {
    match cx.service().finish_sso(&visit(&cx), cx.field("code")).await {
        Ok(cookie) => return Reply::redirect("/").session(cookie).ok(),
        Err(error) => cx.reject(error)?,
    }
    code_form(cx).await
}

async fn link_form(cx: Context) -> PageResult {
    cx.caller()?.require_sso()?;
    let form = cx.form("/account/sso");
    let fields = html! {
        (proof_fields(&cx, &form)?)
        (ui::actions(html! { (ui::submit("Continue")) (ui::link_button("/account", "Cancel")) }))
    };
    Screen::new("Link your account", ui::card("", form.post(fields)))
        .lead("First show that it is you.")
        .narrow()
        .ok()
}

async fn link(cx: Context) -> PageResult {
    match cx.caller()?.begin_sso_link(proof(&cx), cx.browser_secret()).await {
        Ok(link) => {
            let body = to_issuer(
                &link,
                "Now log in at your organization, with the account that you want to use here.",
            );
            return Screen::new("Link your account", body).narrow().ok();
        }
        Err(error) => cx.reject(error)?,
    }
    link_form(cx).await
}

//! Pages for recovery codes, a new second factor and a forgotten password.

use holdfast_control::customers::recovery::Proof;
use holdfast_tenancy::login_link::LINK_MINUTES;

use super::login::{code_field, dead_link, new_factor_fields, new_password, new_password_fields};
use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/account/recovery-codes", codes_form);
    routes.form("/account/recovery-codes", renew_codes);
    routes.page("/account/second-factor", factor_form);
    routes.form("/account/second-factor", change_factor);
    routes.page("/login/forgot", forgot).public();
    routes.form("/login/forgot", request_link).public();
    routes.page("/password/{token}", password_form).public();
    routes.form("/password/{token}", replace_password).public();
}

pub(super) fn proof_fields(cx: &Context, form: &Form) -> Result<Markup, Failure> {
    Ok(html! {
        @if cx.caller()?.own_logins()?.has_password {
            (form.password("current_password", "Password").autocomplete("current-password"))
        }
        (form.input("current_code", "Current code").numeric().autocomplete("off").hint("A new code from the app that you use now, or a recovery code."))
    })
}

pub(super) fn proof(cx: &Context) -> Proof<'_> {
    Proof { password: cx.raw_field("current_password"), code: cx.field("current_code") }
}

fn buttons(label: &str) -> Markup {
    ui::actions(html! { (ui::submit(label)) (ui::link_button("/account", "Cancel")) })
}

async fn codes_form(cx: Context) -> PageResult {
    let left = cx.caller()?.recovery_codes_left()?;
    let form = cx.form("/account/recovery-codes");
    let fields = html! { @if left > 0 { p { "Your current codes then stop working." } } (proof_fields(&cx, &form)?) (buttons("Create codes")) };
    let lead = "Each code lets you log in once without your phone. You still need your password.";
    Screen::new("Create recovery codes", ui::card("", form.post(fields))).lead(lead).narrow().ok()
}

async fn renew_codes(cx: Context) -> PageResult {
    match cx.caller()?.renew_recovery_codes(proof(&cx)).await {
        Ok(codes) => {
            let body = html! {
                p { "Print them, or store them apart from your phone. We cannot show them again." }
                figure.copy { figcaption { "Recovery codes" } pre { code #recovery-codes { (codes.join("\n")) } } }
                (ui::actions(ui::primary_link("/account", "I have stored the codes")))
            };
            return Screen::new("Your recovery codes", ui::card("", body)).narrow().ok();
        }
        Err(error) => cx.reject(error)?,
    }
    codes_form(cx).await
}

async fn factor_form(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let form = cx.form("/account/second-factor");
    let me = caller.me();
    let key = caller.next_second_factor()?;
    let body = form.post(html! {
        (ui::card("1. Show that it is you", proof_fields(&cx, &form)?))
        (ui::card("2. Add the new one", new_factor_fields(&cx.site(), &form, &key, &me.name, me.customer_name.as_deref())))
        (buttons("Change second factor"))
    });
    Screen::new("Change your second factor", body)
        .lead("The old one stops working. Your recovery codes stay.")
        .narrow()
        .ok()
}

async fn change_factor(cx: Context) -> PageResult {
    match cx.caller()?.change_second_factor(proof(&cx), cx.field("code")).await {
        Ok(()) => {
            return Reply::redirect("/account")
                .notice("Your second factor is changed. All other sessions have ended.")
                .ok();
        }
        Err(error) => cx.reject(error)?,
    }
    factor_form(cx).await
}

async fn forgot(cx: Context) -> PageResult {
    if !cx.query("sent").is_empty() {
        let body = html! {
            p { "If this address has an account, we are mailing it a link. The link works once, for " (LINK_MINUTES) " minutes." }
            p { "No message? Look in your junk folder. While your mail server is down, ask another administrator or support." }
        };
        return Screen::new("Check your inbox", ui::card("", body)).narrow().ok();
    }
    let form = cx.form("/login/forgot");
    let fields = html! { (form.email("address", "Email address").autocomplete("username")) (ui::actions(ui::submit("Send me a link"))) };
    let lead = "We send you a link. You also need your authenticator app, or a recovery code.";
    Screen::new("Forgot your password?", ui::card("", form.post(fields))).lead(lead).narrow().ok()
}

async fn request_link(cx: Context) -> PageResult {
    match cx.service().request_password_link(cx.field("address"), cx.client()).await {
        Ok(()) => return Reply::redirect("/login/forgot?sent=1").ok(),
        Err(error) => cx.reject(error)?,
    }
    forgot(cx).await
}

fn dead_password_link(error: ServiceError) -> Failure {
    dead_link(error, "Ask for a new one on the login page.")
}

async fn password_form(cx: Context) -> PageResult {
    let address = cx.service().password_link_address(cx.param("token")).await.map_err(dead_password_link)?;
    let form = cx.form(cx.path());
    let fields = html! {
        (new_password_fields(&form, &address))
        (code_field(&form, "Code").hint("The six digits from your authenticator app, or a recovery code."))
        (ui::actions(ui::submit("Save the password")))
    };
    Screen::new("Choose a new password", ui::card("", form.post(fields)))
        .lead(format!("For {address}."))
        .narrow()
        .ok()
}

async fn replace_password(cx: Context) -> PageResult {
    match cx
        .service()
        .replace_password(cx.param("token"), new_password(&cx), cx.field("code"), cx.client())
        .await
    {
        Ok(()) => {
            return Reply::redirect("/login")
                .notice("Your password is changed. Log in with it and your next code.")
                .ok();
        }
        Err(error) => cx.reject(dead_password_link(error))?,
    }
    password_form(cx).await
}

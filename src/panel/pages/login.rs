//! Pages for invitations, logging in with a password or a mailed link, and logging out.
//!
//! Opening a link changes nothing, because mail scanners open every link.

use holdfast_control::customers::login::NewPassword;
use holdfast_control::customers::sso::login::OwnLogins;
use holdfast_tenancy::login_link::LINK_MINUTES;
use holdfast_tenancy::password::CHARS_MIN;
use holdfast_tenancy::recovery_codes::Factor;
use holdfast_tenancy::site::Site;
use holdfast_tenancy::totp::TotpKey;
use holdfast_tenancy::unicode::readable;
use qrcodegen::{QrCode, QrCodeEcc};

use crate::failure::Kind;
use crate::prelude::*;

/// The blank margin that a QR code needs, in modules.
const QUIET_ZONE: i32 = 4;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/login", login).public();
    routes.form("/login", log_in).public();
    routes.form("/logout", log_out);
    routes.page("/invitation/{token}", invitation).public();
    routes.form("/invitation/{token}", accept).public();
    routes.page("/login/link", link_form).public();
    routes.form("/login/link", request_link).public();
    routes.page("/link/{token}", link).public();
    routes.form("/link/{token}", redeem).public();
}

/// Starts the field for a code of the second factor.
pub(super) fn code_field<'a>(form: &'a Form, label: &str) -> Field<'a> {
    form.input("code", label).numeric().autocomplete("one-time-code")
}

/// Renders the fields that [`new_password`] reads.
pub(super) fn new_password_fields(form: &Form, address: &str) -> Markup {
    let hint = format!("At least {CHARS_MIN} characters. A few unrelated words work well.");
    html! {
        // Password managers store the password under this name.
        input type="email" autocomplete="username" value=(address) hidden;
        (form.password("password", "New password").autocomplete("new-password").hint(hint))
        (form.password("password_again", "New password again").autocomplete("new-password"))
    }
}

/// Renders the key of a new second factor, and the field for its first code.
pub(super) fn new_factor_fields(
    site: &Site,
    form: &Form,
    key: &TotpKey,
    address: &str,
    customer: Option<&str>,
) -> Markup {
    // Some apps overwrite an entry of the same name, and an address may have several accounts.
    let account = format!("{address} ({:.40})", customer.unwrap_or("staff"));
    html! {
        p { "Scan this with an authenticator app. You will need a code from it each time you log in." }
        (qr_code(&key.uri(&site.name, &readable(&account)), "QR code of the key below"))
        p { "Or enter this key in the app:" br; code.copy #totp-key {
            @for (at, digit) in key.base32().chars().enumerate() { @if at > 0 && at % 4 == 0 { " " } (digit) }
        } }
        (code_field(form, "Code").hint("The six digits that the app shows now."))
    }
}

pub(super) fn new_password(cx: &Context) -> NewPassword<'_> {
    NewPassword { password: cx.raw_field("password"), password_again: cx.raw_field("password_again") }
}

async fn login(cx: Context) -> PageResult {
    let form = cx.form("/login");
    let fields = html! {
        (ui::hidden("next", &cx.next_path()))
        (form.email("address", "Email address").autocomplete("username"))
        (form.password("password", "Password").autocomplete("current-password"))
        (code_field(&form, "Code").hint("The six digits from your authenticator app, or a recovery code."))
        (ui::actions(ui::submit("Log in")))
    };
    let help = html! {
        p { strong { "Password: " } a href="/login/forgot" { "choose a new one" } " with a link by email and your code." }
        p { strong { "Phone: " } "enter one of your recovery codes as the code." }
        p { "Without those, another administrator can reset your account under People. If you are the only one, ask support." }
    };
    let body = html! {
        (ui::card("", form.post(fields)))
        (ui::details("Lost your password or phone?", help))
        p { "For single sign-on, open your organization's own login address." }
        p { "Not an administrator? " a href="/login/link" { "Log in with a link by email" } "." }
    };
    Screen::new("Log in", body).narrow().ok()
}

async fn log_in(cx: Context) -> PageResult {
    match cx
        .service()
        .log_in(cx.field("address"), cx.raw_field("password"), cx.field("code"), cx.client())
        .await
    {
        Ok((cookie, Factor::App)) => return Reply::redirect(cx.next_path()).session(cookie).ok(),
        Ok((cookie, Factor::RecoveryCode)) => {
            let notice =
                "That recovery code is used up. If your phone is lost, change your second factor now.";
            return Reply::redirect("/account").session(cookie).notice(notice).ok();
        }
        Err(error) => cx.reject(error)?,
    }
    login(cx).await
}

async fn log_out(cx: Context) -> PageResult {
    cx.caller()?.log_out().await?;
    let login = match cx.caller()?.own_logins() {
        Ok(OwnLogins { sso_url: Some(url), is_linked: true, .. }) => {
            url.replacen(&cx.service().settings().site.url, "", 1)
        }
        Ok(_) => "/login".into(),
        Err(_) => "/login/link".into(),
    };
    Reply::redirect(login).end_session().notice("You are logged out.").ok()
}

/// Adds a remedy to the failure of a link. A wrong, a used and an expired link are alike.
pub(super) fn dead_link(error: ServiceError, remedy: &str) -> Failure {
    match error {
        ServiceError::NotFound => Failure::new(
            Kind::NotFound,
            format!("This link was already used, has expired or is incomplete. {remedy}"),
        ),
        other => other.into(),
    }
}

fn dead_invitation(error: ServiceError) -> Failure {
    dead_link(error, "Log in if you have set your password. Otherwise ask for a new invitation.")
}

fn dead_login_link(error: ServiceError) -> Failure {
    dead_link(
        error,
        "Ask for a new one on the login page. If your mail server is down, ask your administrator.",
    )
}

async fn invitation(cx: Context) -> PageResult {
    let invitation =
        cx.service().invitation(cx.param("token"), cx.browser_secret()).await.map_err(dead_invitation)?;
    // A rejected form keeps its key, which the app has already scanned.
    let key = TotpKey::parse(cx.field("key")).unwrap_or(invitation.key);
    let form = cx.form(cx.path());
    let second_factor = html! {
        (new_factor_fields(&invitation.site, &form, &key, &invitation.address, invitation.customer_name.as_deref()))
        (ui::hidden("key", &key.base32()))
        (ui::hidden("zone", ""))
    };
    let body = form.post(html! {
        (ui::card("1. Choose a password", new_password_fields(&form, &invitation.address)))
        (ui::card("2. Add a second factor", second_factor))
        (ui::actions(ui::submit("Save and log in")))
    });
    let body = html! {
        @if let Some(link) = &invitation.sso_link {
            (ui::card("", html! {
                p { "Use the account that you have at your organization." @if invitation.admits_password { " Or choose a password below." } }
                (ui::actions(ui::primary_link(link, "Continue with single sign-on")))
            }))
        }
        @if invitation.admits_password { (body) }
    };
    let place = invitation.customer_name.unwrap_or_else(|| "the staff".into());
    let lead = format!(
        "{} is invited to {place} as {}.",
        invitation.address,
        invitation.role.label().to_lowercase()
    );
    Screen::new("Set up your account", body).lead(lead).narrow().site(invitation.site).ok()
}

async fn accept(cx: Context) -> PageResult {
    let token = cx.param("token");
    let key = cx.field("key");
    let code = cx.field("code");
    match cx
        .service()
        .accept_invitation(token, new_password(&cx), (key, code), cx.field("zone"), cx.client())
        .await
    {
        Ok(cookie) => return Reply::redirect("/")
            .session(cookie)
            .notice(
                "Your account is ready. Create recovery codes under Account, in case you lose your phone.",
            )
            .ok(),
        Err(error) => cx.reject(dead_invitation(error))?,
    }
    invitation(cx).await
}

/// Draws a QR code, black on white in every theme: some apps read no other.
pub(super) fn qr_code(text: &str, label: &str) -> Markup {
    let Ok(code) = QrCode::encode_text(text, QrCodeEcc::Medium) else { return html! {} };
    let side = code.size() + 2 * QUIET_ZONE;
    let modules = (0..side).flat_map(|y| (0..side).map(move |x| (x, y)));
    let dark = modules.filter(|(x, y)| code.get_module(x - QUIET_ZONE, y - QUIET_ZONE));
    html! {
        svg.qr viewBox={ "0 0 " (side) " " (side) } role="img" aria-label=(label)
            shape-rendering="crispEdges" {
            rect width=(side) height=(side) fill="#fff" {}
            path fill="#000" d={ @for (x, y) in dark { "M" (x) " " (y) "h1v1h-1z" } } {}
        }
    }
}

async fn link_form(cx: Context) -> PageResult {
    if !cx.query("sent").is_empty() {
        let body = html! {
            p { "If this mailbox may log in, we are mailing it a link." }
            p { "It works once, for " (LINK_MINUTES) " minutes." }
            p { "No message? Look in your junk folder, or ask your administrator to allow logins." }
            p { "If your mail server is down, this link waits too. Your administrator can give you one directly." }
            (ui::actions(ui::link_button("/login/link", "Try again")))
        };
        return Screen::new("Check your inbox", ui::card("", body)).narrow().ok();
    }
    let form = cx.form("/login/link");
    let fields = html! {
        (form.email("address", "Email address").autocomplete("email"))
        (ui::actions(ui::submit("Send me a link")))
    };
    let body = html! {
        (ui::card("", form.post(fields)))
        p { "Administrators " a href="/login" { "log in with a password" } "." }
    };
    Screen::new("Log in with a link", body)
        .lead("We send a link to your mailbox. You need no password.")
        .narrow()
        .ok()
}

async fn request_link(cx: Context) -> PageResult {
    match cx.service().request_link(cx.field("address"), cx.client()).await {
        Ok(()) => return Reply::redirect("/login/link?sent=1").ok(),
        Err(error) => cx.reject(error)?,
    }
    link_form(cx).await
}

async fn link(cx: Context) -> PageResult {
    let address = cx.service().link_address(cx.param("token")).await.map_err(dead_login_link)?;
    let body = html! {
        p { "Continue as " strong { (address) } " in this browser." }
        (ui::actions(ui::submit("Log in")))
    };
    Screen::new("Log in", ui::card("", cx.form(cx.path()).post(body))).narrow().ok()
}

async fn redeem(cx: Context) -> PageResult {
    let cookie = cx.service().redeem_link(cx.param("token"), cx.client()).await.map_err(dead_login_link)?;
    Reply::redirect("/").session(cookie).ok()
}

//! Pages for the API keys of each realm.

use holdfast_base::clock;
use holdfast_control::customers::keys::{
    CreatedKey, DAYS_DEFAULT, DAYS_MAX, KeyInfo, KeyOwner, KeyState, NewKey,
};
use holdfast_tenancy::{Permission, Timestamp};

use crate::failure::Kind;
use crate::prelude::*;
use crate::realm::{BASES, is_customers, path, realm};

pub(super) fn routes(routes: &mut Routes) {
    for base in BASES {
        let at = |rest: &str| format!("{base}/keys{rest}");
        routes.page(&at(""), list);
        routes.page(&at("/new"), key_form);
        routes.form(&at("/new"), create);
        routes.page(&at("/{key}"), show);
        routes.form(&at("/{key}/revoke"), revoke);
    }
}

fn state(key: &KeyInfo) -> Markup {
    match key.state {
        KeyState::Active => ui::badge(Tone::Good, "Active"),
        KeyState::Expired => ui::badge(Tone::Neutral, "Expired"),
        KeyState::Disabled => ui::badge(Tone::Warn, "Maker lost access"),
    }
}

fn maker(key: &KeyInfo) -> Markup {
    html! { (key.maker.as_deref().unwrap_or("A removed person")) }
}

fn owner(key: &KeyInfo) -> Markup {
    if key.owner == KeyOwner::Customer {
        html! { "The organization" }
    } else {
        maker(key)
    }
}

fn last_use(key: &KeyInfo) -> Markup {
    html! { @if let Some(last) = &key.last_use { (ui::ago(last.at.0)) } @else { span.muted { "None on record" } } }
}

/// Renders a limit, which is none if it is empty.
pub(super) fn limit(items: &[String]) -> Markup {
    html! { @if items.is_empty() { "All" } @else { (items.join(", ")) } }
}

fn facts(key: &KeyInfo) -> Markup {
    ui::facts(vec![
        ("State", state(key)),
        ("Begins with", html! { code { "hf_" (key.id.as_str()) } }),
        ("Made by", html! { (maker(key)) " on " (ui::date(key.created_at.0)) }),
        ("Belongs to", owner(key)),
        (
            "Last use",
            html! { (last_use(key)) @if let Some(last) = &key.last_use { ", from " (last.client.to_string()) } },
        ),
        ("Expires", ui::time(key.expires_at.0)),
        ("Domains", limit(&Vec::from_iter(key.domains.clone()))),
        ("Networks", limit(&key.networks)),
        (
            "Permissions",
            html! { ul.plain { @for permission in &key.permissions { li { (permission.label()) } } } },
        ),
    ])
}

async fn list(cx: Context) -> PageResult {
    let page = cx.caller()?.keys(realm(&cx), &cx.page_request()).await?;
    let row = |key: &KeyInfo| {
        let link = html! { a href=(path(&cx, &format!("keys/{}", key.id))) { (key.name) } };
        vec![
            link,
            owner(key),
            limit(&Vec::from_iter(key.domains.clone())),
            last_use(key),
            ui::date(key.expires_at.0),
            state(key),
        ]
    };
    let body = html! {
        @if page.items.is_empty() {
            (ui::empty("No keys yet", html! {
                "Create one for each program, so that you can revoke them separately."
            }))
        } @else {
            (ui::table("API keys", &["Name", "Belongs to", "Domains", "Last use", "Expires", "State"],
                page.items.iter().map(row).collect()))
        }
        (cx.pager(page.next.as_deref()))
    };
    let actions = html! {
        (ui::link_button("/api", "API reference"))
        @if cx.caller()?.require_may_make_keys(realm(&cx)).is_ok() { (ui::primary_link(&path(&cx, "keys/new"), "Create a key")) }
    };
    Screen::new("API keys", body)
        .lead("Keys let your programs use the API, for example to keep mailboxes in sync.")
        .actions(actions)
        .ok()
}

async fn key_form(cx: Context) -> PageResult {
    let grantable = cx.caller()?.grantable(realm(&cx), Permission::KeysManage)?;
    cx.caller()?.require_may_make_keys(realm(&cx))?;
    let permissions: Vec<_> = grantable.permissions.iter().map(|it| (it.word(), it.label())).collect();
    let domains: Vec<_> = grantable.domains.iter().map(|name| (name, name)).collect();
    let access = [("all", "Everything that I may do"), ("chosen", "Only the permissions checked below")];
    let form =
        cx.form(cx.path()).once().with("access", "chosen").with("owner", "maker").with("days", DAYS_DEFAULT);
    let fields = html! {
        (form.input("name", "Name").autocomplete("off").hint("The program that will use the key."))
        @if cx.caller()?.may_make_customers_key() {
            (form.radios("owner", "Belongs to", &[
                ("maker", "Me: it ends if my account is reset or removed"),
                ("customer", "The organization: it goes on working then, and cannot manage people or keys"),
            ]))
        }
        (form.radios("access", "Access", &access))
        (form.checkboxes("permissions", "Permissions", &permissions))
        @if is_customers(&cx) {
            (form.checkboxes("domains", "Only for these domains", &domains).optional()
                .hint("Check none for all domains, including future ones."))
        } @else {
            (form.textarea("domains", "Only for these domains").optional().rows(2).mono()
                .hint("One on each line."))
        }
        (form.textarea("networks", "Only from these networks").optional().rows(2).mono()
            .hint("One on each line, such as `192.0.2.7` or `192.0.2.0/24`."))
        (form.input("days", "Days until the key expires").numeric())
        (ui::actions(html! { (ui::submit("Create key")) (ui::link_button(&path(&cx, "keys"), "Cancel")) }))
    };
    let lead = "A new key never has more rights than you.";
    Screen::new("Create an API key", ui::card("", form.post(fields))).lead(lead).ok()
}

fn posted_key(cx: &Context) -> Result<NewKey, Failure> {
    let grantable = cx.caller()?.grantable(realm(cx), Permission::KeysManage)?.permissions;
    let domains = cx.words("domains");
    let owner = if cx.field("owner") == "customer" { KeyOwner::Customer } else { KeyOwner::Maker };
    let fits = |it: &Permission| {
        (domains.is_empty() || !it.needs_all_domains()) && (owner == KeyOwner::Maker || !it.grants_access())
    };
    let permissions = match cx.field("access") {
        "all" => grantable.into_iter().filter(fits).collect(),
        _ => cx.words("permissions").iter().filter_map(|word| Permission::parse(word)).collect(),
    };
    let Ok(days @ 1..=DAYS_MAX) = cx.field("days").parse::<u64>() else {
        return Err(Failure::invalid("days", format!("Enter a number from 1 to {DAYS_MAX}.")));
    };
    let expires_at = Some(Timestamp(clock::unix_s()).plus(days * 24 * 3600));
    Ok(NewKey {
        name: cx.field("name").into(),
        permissions,
        domains,
        networks: cx.words("networks"),
        owner,
        expires_at,
    })
}

async fn create(cx: Context) -> PageResult {
    let created =
        async { Ok::<_, Failure>(cx.caller_once()?.create_key(realm(&cx), &posted_key(&cx)?).await?) };
    match created.await {
        Ok(created) => return show_secret(&cx, &created),
        Err(failure) if failure.kind == Kind::Changed => {
            let notice = "This key was created before, and cannot be shown again. If you have not copied it, \
                          revoke it and create another.";
            return Reply::redirect(path(&cx, "keys")).notice(notice).ok();
        }
        Err(error) => cx.reject(error)?,
    }
    key_form(cx).await
}

fn show_secret(cx: &Context, created: &CreatedKey) -> PageResult {
    let example =
        format!("curl -H \"Authorization: Bearer $KEY\" {}/api/v1/me", cx.service().settings().site.url);
    let secret = html! {
        figure.copy { figcaption { (created.key.name) } pre { code #api-key { (created.secret) } } }
        (ui::copy("Try it", &example))
        (ui::actions(ui::primary_link(&path(cx, "keys"), "I have copied the key")))
    };
    let body = html! {
        (ui::callout(Tone::Warn, html! {
            p { "Copy the key now. We store only its hash and cannot show it again." }
        }))
        (ui::card("", secret))
        (ui::card("", facts(&created.key)))
    };
    Screen::new("Your new API key", body).ok()
}

async fn show(cx: Context) -> PageResult {
    let key = cx.caller()?.key(realm(&cx), cx.param("key")).await?;
    let form = cx.form(&path(&cx, &format!("keys/{}/revoke", key.id)));
    let consequences = html! { p { "A revoked key stops working at once, and cannot be restored." } };
    let body =
        html! { (ui::card("", facts(&key))) (form.confirm(consequences, "Revoke key", &path(&cx, "keys"))) };
    Screen::new(key.name, body).lead("API key").ok()
}

async fn revoke(cx: Context) -> PageResult {
    cx.caller()?.revoke_key(realm(&cx), cx.param("key")).await?;
    Reply::redirect(path(&cx, "keys")).notice("The key was revoked.").ok()
}

//! Turns a handler's reply or failure into a response for a browser, with the frame of every page.

use axum::response::Response;
use maud::{DOCTYPE, Markup, html};

use super::context::Context;
use super::failure::{Failure, Kind};
use super::input::{encode, local_path};
use super::navigation::{Link, Navigation};
use super::reply::{Content, Reply, Screen};
use super::response::{self, add_header};
use super::ui::{self, Tone};
use super::unicode::readable_page;
use super::{assets, cookies};
use holdfast_control::customers::resellers::manage::logo_path;

const HTML: &str = "text/html; charset=utf-8";

/// Answers with a handler's reply.
pub(super) fn respond(cx: &Context, reply: Reply) -> Response {
    let Reply { content, mut notice, session } = reply;
    let mut response = match content {
        Content::Screen(screen) => show(cx, *screen, notice.take()),
        Content::Redirect(path) => redirect(&path),
        Content::Download { name, media_type, bytes } => response::download(&name, &media_type, bytes),
    };
    if let Some((tone, text)) = notice {
        cookies::set_notice(&mut response, tone, &text);
    }
    if let Some(token) = session {
        cookies::set(&mut response, cookies::SESSION, &token);
    }
    response
}

/// Answers with an error page, or with the way to the login.
pub(super) fn fail(cx: &Context, failure: &Failure) -> Response {
    let is_post = cx.0.forms.posted_to.is_some();
    if failure.kind == Kind::Unauthenticated {
        return to_login(cx, is_post);
    }
    let body = html! {
        p { (ui::prose(&failure.detail)) }
        @if failure.kind == Kind::NotFound {
            p.muted { "The link may be incomplete, or what it led to may have been removed." }
        } @else if is_post && failure.kind.is_temporary() {
            p.muted { "Reload this page to send your entries again." }
        }
        (ui::actions(ui::link_button("/", "Go to the home page")))
    };
    let screen = Screen::new(failure.kind.title(), ui::card("", body)).narrow();
    response::build(failure.kind.status(), HTML, document(cx, &Navigation::menu(cx), &screen, ""))
}

fn to_login(cx: &Context, is_post: bool) -> Response {
    let next = cx.link_with("next", None);
    // The target of a form need not be a page.
    let has_page = next != "/" && !(is_post && cx.0.header("referer").is_empty());
    let mut response =
        redirect(&if has_page { format!("/login?next={}", encode(&next)) } else { "/login".into() });
    if is_post && cx.path() != "/logout" {
        let text = "Your session had ended, so nothing was changed. Log in and try again.";
        cookies::set_notice(&mut response, Tone::Warn, text);
    }
    response
}

fn redirect(path: &str) -> Response {
    let mut response = response::build(303, "", "");
    add_header(&mut response, "location", local_path(path).unwrap_or("/"));
    response
}

fn show(cx: &Context, mut screen: Screen, own_notice: Option<(Tone, String)>) -> Response {
    let forms = &cx.0.forms;
    let left_notice = cookies::notice(&cx.0.headers);

    // A refresh would discard the answer to a form.
    screen.refresh_s = screen.refresh_s.filter(|_| forms.posted_to.is_none());
    screen.body = html! {
        @if let Some(summary) = forms.summary() {
            (summary)
        } @else if let Some((tone, text)) = own_notice.as_ref().or(left_notice.as_ref()) {
            div role="status" { (ui::callout(*tone, html! { (text) })) }
        }
        (screen.body)
    };
    let (status, prefix) =
        forms.rejection.get().map_or((200, ""), |failure| (failure.kind.status(), "Error: "));
    let mut response =
        response::build(status, HTML, document(cx, &Navigation::of(cx, screen.tab), &screen, prefix));
    if has_values(&screen) {
        response::allow_script(&mut response, assets::SCRIPT);
    }
    if left_notice.is_some() {
        cookies::set(&mut response, cookies::NOTICE, "");
    }
    if let Some(seconds) = screen.refresh_s.filter(|_| is_refreshing(cx)) {
        add_header(&mut response, "refresh", &seconds.to_string());
    }
    response
}

/// True if the page has a value to copy. Users' text has its quotes escaped, so it cannot say that.
fn has_values(screen: &Screen) -> bool {
    screen.body.0.contains("class=\"copy\"")
}

fn is_refreshing(cx: &Context) -> bool {
    cx.query("refresh") != "off"
}

fn document(cx: &Context, navigation: &Navigation, screen: &Screen, title_prefix: &str) -> String {
    let site = screen.site.clone().unwrap_or_else(|| cx.site());
    let logo = match &site.reseller {
        Some((id, version)) => version.as_ref().map(|it| logo_path(id, it)),
        None => cx.service().settings().logo.as_ref().map(|logo| format!("/logo?v={}", logo.version)),
    };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                // Outranks a proxy's header, under which forms would not name their origin and page.
                meta name="referrer" content="same-origin";
                title {
                    (title_prefix) (screen.title)
                    @if let Some(place) = navigation.crumbs.last() { " · " (place.label) }
                    " · " (site.name)
                }
                link rel="stylesheet" href=(assets::STYLESHEET.href());
                link rel="icon" href=(logo.clone().unwrap_or_else(|| assets::ICON.href()));
            }
            body {
                (header(cx, navigation, &site.name, logo))
                main.within.narrow[screen.is_narrow] id="main" { (heading(cx, screen)) (screen.body) }
                footer { div.within {
                    span { @if let Ok(caller) = cx.caller() {
                        (caller.principal().actor.name) " · " (caller.principal().role.label())
                    } }
                    (support(&site.support))
                    a href="/help" { "Help" }
                    @if cx.is_for_administrator() { a href="/api" { "API reference" } }
                } }
                @if has_values(screen) { (assets::script()) }
            }
        }
    };
    readable_page(page.0)
}

/// Renders the support contact, as a link if it is an address or a URL.
fn support(contact: &str) -> Markup {
    let is_word = !contact.contains(' ');
    html! {
        @if is_word && contact.starts_with("https://") { a href=(contact) { "Support" } }
        @else if is_word && contact.contains('@') { a href={ "mailto:" (contact) } { "Support: " (contact) } }
        @else if !contact.is_empty() { div { "Support: " (contact) } }
    }
}

fn header(cx: &Context, navigation: &Navigation, name: &str, logo: Option<String>) -> Markup {
    let Navigation { sections, crumbs, tabs, pages, is_restricted, can_switch } = navigation;
    html! {
        header {
            a.skip href="#main" { "Skip to the content" }
            div.bar { div.within {
                a.brand href="/" { img src=(logo.unwrap_or_else(|| assets::ICON.href())) alt="" height="30"; span { (name) } }
                @if cx.caller().is_ok() {
                    // On a wide screen the style sheet shows the menu in the bar.
                    button.menu-button type="button" popovertarget="menu" { "Menu" }
                    div #menu popover {
                        nav.sections aria-label="Main" { (list(sections)) }
                        nav.own aria-label="Account" { ul {
                            li { a href="/account" aria-current=[cx.path().starts_with("/account").then_some("true")] { "Account" } }
                            li { (cx.form("/logout").button("Log out")) }
                        } }
                    }
                }
            } }
            @if !crumbs.is_empty() || !tabs.is_empty() {
                div.place { div.within {
                    @if !crumbs.is_empty() {
                        nav.crumbs aria-label="Breadcrumb" { ol { @for (at, link) in crumbs.iter().enumerate() { li {
                            a href=(link.href) { (link.label) }
                            @if at == 0 && *is_restricted { " " (ui::badge(Tone::Warn, "Restricted")) }
                        } } } }
                    }
                    @if !tabs.is_empty() {
                        // On a phone one button stands for the tabs, their pages and the switch of customers.
                        @let current = pages.iter().chain(tabs).find(|it| it.is_current);
                        button.section-button type="button" popovertarget="section" {
                            span.visually-hidden { "Pages: " } (current.map_or("All", |it| &it.label))
                        }
                        div #section popover {
                            @if *can_switch { (switcher()) }
                            nav.tabs aria-label="Section" { (tree(tabs)) }
                        }
                    }
                } }
            }
            @if !pages.is_empty() { nav.pages.within aria-label="Pages of this section" { (list(pages)) } }
        }
    }
}

fn switcher() -> Markup {
    html! {
        form.search.switcher method="get" action="/customers" role="search" aria-label="Customers" {
            input type="search" name="q" aria-label="Switch customer" placeholder="Switch customer";
            button type="submit" name="open" value="1" { "Go" }
        }
    }
}

fn anchor(link: &Link) -> Markup {
    html! { a href=(link.href) aria-current=[link.is_current.then_some("true")] { (link.label) } }
}

fn list(links: &[Link]) -> Markup {
    html! { ul { @for link in links { li { (anchor(link)) } } } }
}

/// Renders groups with their pages, which only a phone shows here.
fn tree(groups: &[Link]) -> Markup {
    html! { ul { @for group in groups { li { (anchor(group)) @if !group.pages.is_empty() { (list(&group.pages)) } } } } }
}

fn heading(cx: &Context, screen: &Screen) -> Markup {
    html! {
        div.title {
            div {
                h1 { (screen.title) }
                @if let Some(lead) = &screen.lead { p.lead { (lead) } }
                @if let Some(seconds) = screen.refresh_s { p.live {
                    @if is_refreshing(cx) {
                        "Refreshes every " (ui::duration(seconds).trim_start_matches("1 ")) ". "
                        a href=(cx.link_with("refresh", Some("off"))) { "Stop refreshing" }
                    } @else {
                        a href=(cx.link_with("refresh", None)) { "Resume refreshing" }
                    }
                } }
            }
            @if let Some(buttons) = &screen.actions { div.actions { (buttons) } }
        }
    }
}

//! Assembles the route table: pages, API operations, and the routes that describe them.

use std::future::ready;

use bytes::Bytes;

use super::context::Context;
use super::reply::Screen;
use super::response::{self, JSON, TEXT};
use super::routes::{Handler, Routes};
use super::{api, assets, openapi, pages, reference, ui};

/// Returns every route that a node serves.
pub(super) fn routes() -> Routes {
    let mut routes = Routes::default();
    pages::routes(&mut routes);
    api::routes(&mut routes);
    for asset in [assets::STYLESHEET, assets::ICON] {
        let path = asset.path;
        routes.add(
            "GET",
            path,
            Handler::Plain(Box::new(move |cx| Box::pin(ready(Ok(asset.respond(cx.query("v"))))))),
        );
    }
    let logo = |cx: Context| {
        let logo =
            cx.service().logo_of(cx.query("reseller")).or_else(|| cx.service().settings().logo.clone());
        logo.map_or_else(|| assets::ICON.respond(""), |logo| assets::logo(&logo, cx.query("v")))
    };
    routes.add("GET", "/logo", Handler::Plain(Box::new(move |cx| Box::pin(ready(Ok(logo(cx)))))));
    add_health(&mut routes);
    add_description(&mut routes);
    // Tests compare this list with their table of permissions.
    let list: String = routes.all.iter().map(|route| format!("{} {}\n", route.method, route.path)).collect();
    routes.add("GET", "/routes.txt", constant(TEXT, list + "GET /routes.txt\n"));
    routes
}

fn add_health(routes: &mut Routes) {
    let handler = Handler::Plain(Box::new(|cx| {
        Box::pin(async move {
            Ok(if cx.service().is_ready().await {
                response::build(200, TEXT, "ready\n")
            } else {
                response::build(503, TEXT, "not ready\n")
            })
        })
    }));
    routes.add("GET", "/health", handler);
}

fn add_description(routes: &mut Routes) {
    let description = openapi::describe(routes);
    routes.add("GET", openapi::PATH, constant(JSON, description.to_string()));
    let body = reference::render(&description);
    let handler = Handler::Page(Box::new(move |_| {
        let screen = Screen::new("API reference", body.clone())
            .lead("Manage domains, destination servers, mailboxes and people from your own programs.")
            .actions(ui::link_button(openapi::PATH, "OpenAPI description"));
        Box::pin(ready(screen.ok()))
    }));
    routes.add("GET", "/api", handler).public();
}

fn constant(media_type: &'static str, text: String) -> Handler {
    let bytes = Bytes::from(text);
    Handler::Plain(Box::new(move |_| Box::pin(ready(Ok(response::build(200, media_type, bytes.clone()))))))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::body::BODY_BYTES_MAX;
    use super::*;

    #[test]
    fn routes_are_unique_and_strangers_cannot_upload() {
        let mut targets = BTreeSet::new();
        let mut summaries = BTreeSet::new();
        for route in routes().all {
            let target = format!("{} {}", route.method, route.path);
            assert!(targets.insert(target.clone()), "{target} is there twice");
            assert!(!route.is_public || route.body_bytes_max == BODY_BYTES_MAX, "{target}");
            match route.handler {
                Handler::Api(_, signature) => {
                    assert!(
                        route.path.starts_with("/api/v1/") && summaries.insert(signature.summary),
                        "{target}"
                    );
                }
                Handler::Page(_) => assert!(!route.path.starts_with("/api/"), "{target} takes cookies"),
                Handler::Plain(_) => {}
            }
        }
    }
}

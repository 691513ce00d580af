//! Takes a request to its handler. The order of the checks is the same for every route.
//!
//! 1. A form must come from this site.
//! 2. The caller is authenticated: by cookie for pages, by key for the API.
//! 3. Only then is the body read.
//! 4. A form must carry its token.
//!
//! A replica of a fleet leaves all of them to the primary, as long as that answers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, MatchedPath, RawPathParams, Request};
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use holdfast_control::customers::{Caller, Service};
use holdfast_tenancy::ServiceError;

use super::body::{BODY_BYTES_MAX, BodyReader, ReceivedBody, parse_form};
use super::context::{Context, RequestParts};
use super::failure::{Failure, Kind, PROBLEM_JSON};
use super::form::{FormState, TOKEN_FIELD};
use super::forward::{Forwarded, ToPrimary};
use super::input::{self, Fields};
use super::pace::Pace;
use super::payload::write_json;
use super::refusal_log::RefusalLog;
use super::response::{add_header, build, secure};
use super::routes::{Handler, Route};
use super::{cookies, frame, table, ui};

/// Longest run of a handler. After it the client gets 503.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(120);

/// A request that has passed the checks so far.
enum Admitted {
    Whole,
    /// A replica has yet to read its body.
    NeedsBody,
}

struct Dispatcher {
    service: Arc<Service>,
    routes: Vec<Route>,
    bodies: BodyReader,
    pace: Pace,
    log: Arc<RefusalLog>,
}

/// Builds the router. Each request must carry the client's `IpAddr` as an extension.
pub(super) fn router(service: Arc<Service>, log: Arc<RefusalLog>) -> Router {
    let dispatcher = Arc::new(Dispatcher {
        service,
        routes: table::routes().all,
        bodies: BodyReader::new(),
        pace: Pace::new(),
        log,
    });
    let paths: BTreeSet<String> = dispatcher.routes.iter().map(|route| route.path.clone()).collect();
    let handler = move |request: Request| -> BoxFuture<'static, Response> {
        let dispatcher = dispatcher.clone();
        Box::pin(async move { dispatcher.answer(request).await })
    };
    let add = |router: Router, path: &String| router.route(path, axum::routing::any(handler.clone()));
    paths.iter().fold(Router::new(), add).fallback(handler)
}

impl Dispatcher {
    async fn answer(&self, request: Request) -> Response {
        let (mut head, mut body) = request.into_parts();
        let pattern = head.extensions.get::<MatchedPath>().map(|path| path.as_str().to_string());
        let at_path: Vec<&Route> =
            self.routes.iter().filter(|route| Some(&route.path) == pattern.as_ref()).collect();
        let method = if head.method == "HEAD" { "GET" } else { head.method.as_str() };
        let route = at_path.iter().copied().find(|route| route.method == method);
        let client = *head.extensions.get::<IpAddr>().expect("the server names the client");
        self.pace.wait(client).await;
        let has_body = !body.is_end_stream();
        let unanswered = match self.pass_on(route, &head, &mut body, client).await {
            Ok(Some(response)) => return response,
            passed => passed.err(),
        };
        let mut parts = self.parts(&mut head, client);
        let secret =
            [cookies::SESSION, cookies::VISITOR].iter().find_map(|name| cookies::get(&parts.headers, name));
        let is_new_visitor = secret.is_none();
        let secret = secret.map_or_else(cookies::new_visitor, str::to_string);
        let posted_to = (head.method == "POST").then(|| parts.path.clone());
        let mut forms = FormState { token: cookies::form_token(&secret), posted_to, ..FormState::default() };
        let admitted = match (unanswered, route) {
            (Some(failure), _) => Err(failure),
            (None, Some(route)) => match self.admit(route, &mut head, body, &mut parts, &mut forms).await {
                Ok(Admitted::NeedsBody) => return build(100, "", ""),
                admitted => admitted.map(|_| route),
            },
            (None, None) => Err(self.no_route(&mut parts, at_path.is_empty()).await),
        };
        let cx = Context(Arc::new(RequestParts { forms: Arc::new(forms), ..parts }));
        let outcome = match admitted {
            Ok(route) => {
                let zone = cx.caller().map(Caller::zone).unwrap_or_default();
                guarded(Box::pin(ui::ZONE.scope(zone, run(route, &cx)))).await
            }
            Err(failure) => Err(failure),
        };
        let (mut response, failure) = match outcome {
            Ok(response) => (response, cx.0.forms.rejection.get().cloned()),
            Err(failure) if is_api(cx.path()) => (problem(&failure), Some(failure)),
            Err(failure) => (frame::fail(&cx, &failure), Some(failure)),
        };
        if let Some(failure) = &failure {
            advise(&mut response, failure, &at_path);
        }
        if let Some((route, failure)) = route.zip(failure) {
            self.report(&cx, route, &failure).await;
        }
        let is_page = route.is_some_and(|route| matches!(route.handler, Handler::Page(_)));
        if is_new_visitor && is_page && response.status() == 200 {
            cookies::set(&mut response, cookies::VISITOR, &secret);
        }
        // The connection ends after an unread body, so a client must not send its next request there.
        if has_body && cx.0.body.bytes.is_empty() {
            add_header(&mut response, "connection", "close");
        }
        secure(&mut response);
        response
    }

    /// Has the fleet's primary answer, if this cluster is a replica. Plain handlers need no primary.
    async fn pass_on(
        &self,
        route: Option<&Route>,
        head: &Parts,
        body: &mut Body,
        client: IpAddr,
    ) -> Result<Option<Response>, Failure> {
        let is_plain = route.is_some_and(|route| matches!(route.handler, Handler::Plain(_)));
        if is_plain || head.extensions.get::<Forwarded>().is_some() {
            return Ok(None);
        }
        let Some(primary) = self.service.primary_elsewhere().await else { return Ok(None) };
        let way = ToPrimary { service: &self.service, primary, bodies: &self.bodies, client };
        let bytes_max = route.map_or(BODY_BYTES_MAX, |route| route.body_bytes_max);
        Box::pin(way.pass(head, std::mem::take(body), bytes_max)).await
    }

    fn parts(&self, head: &mut Parts, client: IpAddr) -> RequestParts {
        RequestParts {
            service: self.service.clone(),
            client,
            path: head.uri.path().into(),
            headers: std::mem::take(&mut head.headers),
            caller: None,
            params: Fields::default(),
            query: Fields::default(),
            body: ReceivedBody::default(),
            files: Vec::new(),
            forms: Arc::default(),
        }
    }

    /// Runs the checks, and fills in what each of them yields.
    async fn admit(
        &self,
        route: &Route,
        head: &mut Parts,
        body: Body,
        parts: &mut RequestParts,
        forms: &mut FormState,
    ) -> Result<Admitted, Failure> {
        let is_form = route.method == "POST" && matches!(route.handler, Handler::Page(_));
        if is_form && !self.is_same_origin(parts) {
            let detail = "This form was not sent from this site, so nothing was changed.";
            return Err(Failure::new(Kind::Forbidden, detail));
        }
        parts.query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes())?;
        parts.caller = match route.handler {
            Handler::Page(_) if route.is_public => self.by_session(parts, true).await.ok(),
            Handler::Page(_) => Some(self.by_session(parts, route.needs_quorum).await?),
            Handler::Api(..) if !route.is_public => Some(self.by_key(parts).await?),
            Handler::Api(..) | Handler::Plain(_) => None,
        };
        let params = RawPathParams::from_request_parts(head, &()).await.map_err(|_| Failure::not_found())?;
        parts.params = Fields(params.iter().map(|(name, value)| (name.into(), value.into())).collect());
        if let Handler::Api(_, signature) = &route.handler {
            signature.check_query(&mut parts.query, route.method == "GET")?;
        }
        if head.extensions.get::<Forwarded>().is_some_and(|it| it.withholds_body) {
            return Ok(Admitted::NeedsBody);
        }
        if route.method != "GET" {
            parts.body = self.bodies.read(body, route.body_bytes_max, parts.client).await?;
        }
        if is_form {
            (forms.typed, parts.files) =
                parse_form(parts.header("content-type"), parts.body.bytes.clone()).await?;
            let proves = |cookie| cookies::proves(&parts.headers, cookie, forms.typed.get(TOKEN_FIELD));
            if !(proves(cookies::SESSION) || route.is_public && proves(cookies::VISITOR)) {
                let detail = "This form is no longer valid, so nothing was changed. Open its page again, and \
                              allow cookies for this site.";
                return Err(Failure::new(Kind::Forbidden, detail));
            }
        }
        Ok(Admitted::Whole)
    }

    /// Authenticates a browser even without a route, so that all 404 pages are alike.
    async fn no_route(&self, parts: &mut RequestParts, is_unknown_path: bool) -> Failure {
        if !is_api(&parts.path) {
            parts.caller = self.by_session(parts, true).await.ok();
        }
        if is_unknown_path {
            Failure::not_found()
        } else {
            Failure::new(Kind::WrongMethod, "This address does not take this kind of request.")
        }
    }

    fn is_same_origin(&self, parts: &RequestParts) -> bool {
        let origin = parts.header("origin");
        // `Referrer-Policy: no-referrer` hides the origin. No page can set `Sec-Fetch-Site`.
        if matches!(origin, "" | "null") {
            return parts.header("sec-fetch-site") == "same-origin";
        }
        let is_host = origin.strip_prefix("https://").is_some_and(|host| host == parts.header("host"));
        is_host || origin.eq_ignore_ascii_case(&self.service.settings().site.url)
    }

    async fn by_session(&self, parts: &RequestParts, needs_quorum: bool) -> Result<Caller, ServiceError> {
        let cookie = cookies::get(&parts.headers, cookies::SESSION).ok_or(ServiceError::Unauthenticated)?;
        if needs_quorum {
            self.service.session_caller(cookie, parts.client).await
        } else {
            self.service.session_caller_without_quorum(cookie, parts.client).await
        }
    }

    async fn by_key(&self, parts: &RequestParts) -> Result<Caller, Failure> {
        let missing =
            || Failure::new(Kind::Unauthenticated, "Send an API key as `Authorization: Bearer KEY`.");
        let key = input::bearer(parts.header("authorization")).ok_or_else(missing)?;
        Ok(self.service.key_caller(key, parts.client).await?)
    }

    /// Logs a refusal of access or for a limit. Mistakes in the input are not logged.
    async fn report(&self, cx: &Context, route: &Route, failure: &Failure) {
        let request = format!("{} {}", route.method, route.path);
        let kind = failure.kind;
        match kind {
            Kind::Invalid | Kind::Changed | Kind::VersionRequired | Kind::Refused => return,
            Kind::Unauthenticated if !is_api(cx.path()) => return,
            _ => {}
        }
        let by =
            cx.caller().map(|caller| format!(" by {}", caller.principal().actor.name)).unwrap_or_default();
        self.log.write(
            cx.client(),
            &format!("{request}{by}"),
            &format!("{} {}", kind.status(), failure.detail),
        );
        if let (Kind::Forbidden | Kind::NotFound, Ok(caller)) = (kind, cx.caller()) {
            caller.record_refusal(&request).await;
        }
    }
}

fn is_api(path: &str) -> bool {
    path.starts_with("/api/")
}

async fn run(route: &Route, cx: &Context) -> Result<Response, Failure> {
    match &route.handler {
        Handler::Api(handler, _) | Handler::Plain(handler) => handler(cx.clone()).await,
        Handler::Page(handler) => match (handler(cx.clone()).await, cx.0.forms.rejection.get()) {
            (Ok(reply), _) => Ok(frame::respond(cx, reply)),
            // The first failure says whether the change may have taken effect.
            (Err(_), Some(first)) if first.kind == Kind::Unavailable => Err(first.clone()),
            (Err(failure), _) => Err(failure),
        },
    }
}

/// Turns a handler's panic or endless wait into a failure.
async fn guarded(handler: BoxFuture<'_, Result<Response, Failure>>) -> Result<Response, Failure> {
    let (kind, cause) =
        match tokio::time::timeout(HANDLER_TIMEOUT, AssertUnwindSafe(handler).catch_unwind()).await {
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(_)) => (Kind::Internal, "This request met a fault on our side."),
            Err(_) => (Kind::Unavailable, "This request took too long."),
        };
    Err(Failure::new(kind, format!("{cause} Check whether it took effect before you repeat it.")))
}

fn problem(failure: &Failure) -> Response {
    write_json(failure.kind.status(), PROBLEM_JSON, &failure.problem())
}

/// Adds the header that tells a client how to do better.
fn advise(response: &mut Response, failure: &Failure, at_path: &[&Route]) {
    if failure.kind.is_temporary() {
        add_header(response, "retry-after", &failure.retry_after_s.to_string());
    } else if failure.kind == Kind::WrongMethod {
        add_header(
            response,
            "allow",
            &at_path.iter().map(|route| route.method).collect::<Vec<_>>().join(", "),
        );
    } else if response.status() == 401 {
        add_header(response, "www-authenticate", "Bearer");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_panics_or_hangs_still_answers() {
        let panicked = guarded(Box::pin(async { panic!("a bug") })).await;
        assert_eq!(panicked.unwrap_err().kind, Kind::Internal);
        assert_eq!(guarded(Box::pin(std::future::pending())).await.unwrap_err().kind, Kind::Unavailable);
    }
}

//! One request as its handler sees it: authenticated, read whole and taken apart.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::HeaderMap;
use holdfast_control::customers::{Caller, Service};
use holdfast_tenancy::site::Site;
use holdfast_tenancy::{PageRequest, ServiceError, Version};
use maud::{Markup, html};

use super::body::{self, ReceivedBody, Upload};
use super::failure::{Failure, Kind};
use super::form::{Form, FormState, ID_FIELD, VERSION_FIELD};
use super::input::{self, Fields};
use super::ui;

/// A request. Clones share it.
#[derive(Clone)]
pub struct Context(pub(super) Arc<RequestParts>);

pub(super) struct RequestParts {
    pub(super) service: Arc<Service>,
    pub(super) client: IpAddr,
    pub(super) path: String,
    pub(super) headers: HeaderMap,
    pub(super) caller: Option<Caller>,
    pub(super) params: Fields,
    pub(super) query: Fields,
    pub(super) body: ReceivedBody,
    pub(super) files: Vec<(String, Upload)>,
    pub(super) forms: Arc<FormState>,
}

impl RequestParts {
    /// Returns a header, or the empty string if it is absent or not ASCII.
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

impl Context {
    /// Returns the caller. Only a public route can be without one.
    pub fn caller(&self) -> Result<&Caller, Failure> {
        self.0.caller.as_ref().ok_or_else(|| ServiceError::Unauthenticated.into())
    }

    /// Returns the caller for a form that is marked with [`Form::once`].
    pub fn caller_once(&self) -> Result<Caller, Failure> {
        Ok(self.caller()?.sending(self.field(ID_FIELD)))
    }

    /// Returns a secret that stays the same for this browser, on every node.
    pub fn browser_secret(&self) -> &str {
        &self.0.forms.token
    }

    /// Returns the operations that need no login.
    pub fn service(&self) -> &Arc<Service> {
        &self.0.service
    }

    /// Returns the name, logo and support contact that the reader knows.
    pub fn site(&self) -> Site {
        self.0.caller.as_ref().map_or_else(|| self.service().settings().site.clone(), Caller::site)
    }

    /// True if the reader has an account. Mailbox users, also behind a link, are spared all technical detail.
    pub fn is_for_administrator(&self) -> bool {
        self.caller().is_ok_and(|it| it.principal().mailbox.is_none())
    }

    /// Renders a server's reply: word for word, or for a mailbox user without its codes.
    pub fn smtp_reply(&self, text: &str) -> Markup {
        html! { @if self.is_for_administrator() { code { (text) } } @else { bdi { (ui::without_codes(text)) } } }
    }

    /// Returns the client's address, also behind a load balancer.
    pub fn client(&self) -> IpAddr {
        self.0.client
    }

    /// Returns the path as it was requested, without the query.
    pub fn path(&self) -> &str {
        &self.0.path
    }

    /// Returns a decoded path parameter, or the empty string if the route has no such parameter.
    pub fn param(&self, name: &str) -> &str {
        self.0.params.get(name)
    }

    /// Returns a query parameter, or the empty string.
    pub fn query(&self, name: &str) -> &str {
        self.0.query.get(name)
    }

    /// Returns the part of a list that [`Context::search`] and [`Context::pager`] asked for.
    pub fn page_request(&self) -> PageRequest {
        let given = |name| Some(self.query(name).trim().to_string()).filter(|value| !value.is_empty());
        PageRequest { after: given("after"), limit: self.query("limit").parse().ok(), q: given("q") }
    }

    /// Returns the page on this site to show after a login.
    pub fn next_path(&self) -> String {
        [self.field("next"), self.query("next")].into_iter().find_map(input::local_path).unwrap_or("/").into()
    }

    /// Returns the version that the caller saw, from `If-Match` or from the form.
    pub fn version(&self) -> Option<Version> {
        if self.0.headers.contains_key("if-match") {
            let lines = self.0.headers.get_all("if-match").into_iter().filter_map(|line| line.to_str().ok());
            return Some(Version::any_of(lines.flat_map(|line| line.split(',')).map(input::entity_tag)));
        }
        Some(Version(self.field(VERSION_FIELD).into())).filter(|version| !version.0.is_empty())
    }

    /// Returns a posted field without surrounding blanks, or the empty string.
    pub fn field(&self, name: &str) -> &str {
        self.raw_field(name).trim()
    }

    /// Returns a posted field exactly as it was typed.
    pub fn raw_field(&self, name: &str) -> &str {
        self.0.forms.typed.get(name)
    }

    /// Returns the chosen values of a group of checkboxes.
    pub fn fields(&self, name: &str) -> Vec<String> {
        self.0.forms.typed.all(name)
    }

    /// Returns the words of a field, which blanks or commas separate.
    pub fn words(&self, name: &str) -> Vec<String> {
        self.fields(name).join(" ").replace(',', " ").split_whitespace().map(String::from).collect()
    }

    /// True if a checkbox was ticked.
    pub fn checked(&self, name: &str) -> bool {
        !self.field(name).is_empty()
    }

    /// Returns an uploaded file, if one was chosen.
    pub fn file(&self, name: &str) -> Option<&Upload> {
        self.0.files.iter().find(|(field, _)| field == name).map(|(_, upload)| upload)
    }

    /// Starts a form that posts to `action`.
    pub fn form(&self, action: &str) -> Form {
        Form::new(self.0.forms.clone(), action)
    }

    /// Attaches `error` to the posted form, which the handler then shows again.
    ///
    /// # Errors
    /// Returns `error` if the caller has no access, since no other input would help.
    pub fn reject(&self, error: impl Into<Failure>) -> Result<(), Failure> {
        let failure = error.into();
        if matches!(failure.kind, Kind::NotFound | Kind::Forbidden | Kind::Unauthenticated) {
            return Err(failure);
        }
        self.0.forms.rejection.set(failure)
    }

    /// Renders the search field of a list.
    pub fn search(&self, label: &str) -> Markup {
        html! {
            form.search method="get" action=(self.page_path()) role="search" {
                @for (name, value) in self.query_without(&["q", "after"]).0 { (ui::hidden(&name, &value)) }
                input type="search" name="q" value=(self.query("q")) aria-label=(label) placeholder=(label);
                button type="submit" { "Search" }
            }
        }
    }

    /// Renders the links to the first and the next page of a list.
    pub fn pager(&self, next: Option<&str>) -> Markup {
        let is_first = self.query("after").is_empty();
        html! {
            @if !is_first || next.is_some() {
                nav.pager aria-label="Pages" {
                    @if !is_first { (ui::link_button(&self.link_with("after", None), "First page")) }
                    @if next.is_some() { (ui::link_button(&self.link_with("after", next), "Next page")) }
                }
            }
        }
    }

    /// Returns a link to this page with one query parameter replaced or removed.
    pub(super) fn link_with(&self, name: &str, value: Option<&str>) -> String {
        let mut query = self.query_without(&[name]);
        query.0.extend(value.map(|value| (name.into(), value.into())));
        format!("{}{}{}", self.page_path(), if query.0.is_empty() { "" } else { "?" }, query.to_query())
    }

    /// Returns the path of the page on display. After a POST that is the page which had the form.
    pub(super) fn page_path(&self) -> &str {
        let referrer = self.0.header("referer").strip_prefix(self.0.header("origin"));
        let referrer = referrer.and_then(|target| input::local_path(target.split('?').next()?));
        referrer.filter(|_| self.0.forms.posted_to.is_some()).unwrap_or(self.path())
    }

    pub(super) fn media_type(&self) -> String {
        body::media_type(self.0.header("content-type"))
    }

    fn query_without(&self, names: &[&str]) -> Fields {
        Fields(self.0.query.0.iter().filter(|(name, _)| !names.contains(&name.as_str())).cloned().collect())
    }
}

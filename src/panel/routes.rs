//! The route table, as data. The router and the OpenAPI description are both made from it.

use axum::response::Response;
use futures_util::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::body::{BODY_BYTES_MAX, UPLOAD_BYTES_MAX};
use super::context::Context;
use super::failure::Failure;
use super::input::Fields;
use super::payload::{ApiResult, RequestBody, Success};
use super::reply::{PageResult, Reply};

type Erased<T> = Box<dyn Fn(Context) -> BoxFuture<'static, Result<T, Failure>> + Send + Sync>;

/// The code behind a route.
pub(super) enum Handler {
    /// Takes a session cookie.
    Page(Erased<Reply>),
    /// Takes an API key.
    Api(Erased<Response>, Signature),
    /// Takes no credentials.
    Plain(Erased<Response>),
}

/// The types of an API operation.
pub(super) struct Signature {
    pub(super) tag: &'static str,
    pub(super) summary: &'static str,
    pub(super) query: fn(&mut SchemaGenerator) -> Schema,
    pub(super) body: fn(&mut SchemaGenerator) -> Option<Value>,
    pub(super) status: u16,
    pub(super) success: fn(&mut SchemaGenerator) -> Value,
}

impl Signature {
    /// Refuses unknown query parameters, and respells flags as their type reads them.
    ///
    /// Ignoring a misspelt `dry_run` would carry the change out. Ignoring `page` would repeat the
    /// first page without end. A read may have `_`, with which libraries get past caches.
    pub(super) fn check_query(&self, query: &mut Fields, is_read: bool) -> Result<(), Failure> {
        query.0.retain(|(name, _)| !(is_read && name == "_"));
        if query.0.is_empty() {
            return Ok(());
        }
        let schema = (self.query)(&mut SchemaGenerator::default());
        let known = schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default();
        for (name, value) in &mut query.0 {
            match known.get(name) {
                Some(parameter) if parameter["type"] == "boolean" => *value = flag(name, value)?.to_string(),
                Some(_) => {}
                None => {
                    return Err(unknown_parameter(name, &Vec::from_iter(known.keys().map(String::as_str))));
                }
            }
        }
        Ok(())
    }
}

/// Reads a flag as common languages write one.
fn flag(name: &str, value: &str) -> Result<bool, Failure> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" => Ok(false),
        _ => Err(Failure::invalid(name, "Write `true` or `false`.")),
    }
}

fn unknown_parameter(name: &str, known: &[&str]) -> Failure {
    let names = if known.is_empty() { "none".into() } else { known.join(", ") };
    let paging = if known.contains(&"after") {
        " For the next page, pass `next` of the answer as `after`."
    } else {
        ""
    };
    Failure::invalid(name, format!("This operation has no such parameter. It takes {names}.{paging}"))
}

/// One method at one path.
pub struct Route {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) handler: Handler,
    pub(super) description: String,
    pub(super) is_public: bool,
    pub(super) needs_quorum: bool,
    pub(super) takes_version: bool,
    pub(super) body_bytes_max: usize,
}

impl Route {
    /// Admits requests without credentials.
    pub fn public(&mut self) -> &mut Route {
        self.is_public = true;
        self
    }

    /// Admits large bodies from authenticated callers.
    pub fn upload(&mut self) -> &mut Route {
        self.body_bytes_max = UPLOAD_BYTES_MAX;
        self
    }

    /// Takes a staff session from this node's own state if the cluster has no quorum.
    pub fn without_quorum(&mut self) -> &mut Route {
        self.needs_quorum = false;
        self
    }

    /// Documents `If-Match` and its failures.
    pub fn if_match(&mut self) -> &mut Route {
        self.takes_version = true;
        self
    }

    /// Adds text to the operation's description.
    pub fn describe(&mut self, text: &str) -> &mut Route {
        self.description = text.into();
        self
    }
}

/// All routes of pages and API.
#[derive(Default)]
pub struct Routes {
    pub(super) all: Vec<Route>,
    /// The section of the API reference for the operations that are added next.
    pub(super) tag: &'static str,
}

macro_rules! api_methods {
    ($($name:ident $method:literal),*) => {$(
        #[doc = concat!("Adds an API operation for ", $method, ". Its id is made from `summary`.")]
        pub fn $name<Q, B, R, F>(&mut self, path: &str, summary: &'static str, handler: fn(Context, Q, B) -> F) -> &mut Route
        where
            Q: DeserializeOwned + JsonSchema + Send + 'static,
            B: RequestBody + Send + 'static,
            R: Success + 'static,
            F: Future<Output = ApiResult<R>> + Send + 'static,
        {
            self.add($method, path, operation(self.tag, summary, handler))
        }
    )*};
}

impl Routes {
    api_methods!(get "GET", post "POST", put "PUT", patch "PATCH", delete "DELETE");

    /// Adds a page. Its handler must change nothing.
    pub fn page<F>(&mut self, path: &str, handler: fn(Context) -> F) -> &mut Route
    where
        F: Future<Output = PageResult> + Send + 'static,
    {
        self.add("GET", path, Handler::Page(Box::new(move |cx| Box::pin(handler(cx)))))
    }

    /// Adds the target of a form. Origin and token are checked before the handler runs.
    pub fn form<F>(&mut self, path: &str, handler: fn(Context) -> F) -> &mut Route
    where
        F: Future<Output = PageResult> + Send + 'static,
    {
        self.add("POST", path, Handler::Page(Box::new(move |cx| Box::pin(handler(cx)))))
    }

    pub(super) fn add(&mut self, method: &'static str, path: &str, handler: Handler) -> &mut Route {
        self.all.push(Route {
            method,
            path: path.into(),
            is_public: matches!(handler, Handler::Plain(_)),
            handler,
            description: String::new(),
            needs_quorum: true,
            takes_version: false,
            body_bytes_max: BODY_BYTES_MAX,
        });
        self.all.last_mut().expect("one was just added")
    }
}

fn operation<Q, B, R, F>(tag: &'static str, summary: &'static str, handler: fn(Context, Q, B) -> F) -> Handler
where
    Q: DeserializeOwned + JsonSchema + Send + 'static,
    B: RequestBody + Send + 'static,
    R: Success + 'static,
    F: Future<Output = ApiResult<R>> + Send + 'static,
{
    let run: Erased<Response> = Box::new(move |cx| {
        Box::pin(async move {
            let query = cx.0.query.typed()?;
            let body = B::read(&cx.media_type(), &cx.0.body.bytes)?;
            handler(cx, query, body).await.map(R::write)
        })
    });
    let signature = Signature {
        tag,
        summary,
        query: Q::json_schema,
        body: B::describe,
        status: R::STATUS,
        success: R::describe,
    };
    Handler::Api(run, signature)
}

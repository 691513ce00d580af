//! The bodies and results of API operations. Each type also describes itself.

use super::response::BINARY;
use axum::response::Response;
use bytes::Bytes;
use holdfast_control::customers::warnings::Warnings;
use holdfast_filter::reading::Attachment;
use holdfast_tenancy::Version;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::failure::{Failure, Kind};
use super::input;
use super::response::{self, JSON};

const CSV: &str = "text/csv";
/// The type of a file in any format.
/// Further types that clients give a list of mailboxes. Its content decides how it is read.
const FILE_TYPES: [&str; 5] = [
    "application/vnd.ms-excel",
    "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
    "text/plain",
    "text/tab-separated-values",
    "text/x-ldif",
];

/// The result of an API handler.
pub type ApiResult<T> = Result<T, Failure>;

/// A JSON body, or a JSON result with status 200.
pub struct Json<T>(pub T);

/// A JSON result with status 200 and an `ETag`.
pub struct Tagged<T>(pub Version, pub T);

/// A JSON result with status 201.
pub struct Created<T>(pub T);

/// A CSV result with status 200.
pub struct Csv(pub Vec<u8>);

/// A body in either format, chosen by `Content-Type`.
pub enum JsonOrCsv<T> {
    /// `application/json`
    Json(T),
    /// `text/csv`, or the type of another file
    Csv(Bytes),
}

/// The body of an API request.
pub trait RequestBody: Sized {
    /// Reads the body.
    fn read(media_type: &str, bytes: &Bytes) -> ApiResult<Self>;
    /// Returns the OpenAPI `content` object, if there is a body.
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value>;
}

/// The successful result of an API request.
pub trait Success {
    /// The HTTP status.
    const STATUS: u16 = 200;
    /// Writes the response.
    fn write(self) -> Response;
    /// Returns the OpenAPI response object.
    fn describe(schemas: &mut SchemaGenerator) -> Value;
}

impl RequestBody for () {
    fn read(_: &str, _: &Bytes) -> ApiResult<()> {
        Ok(())
    }

    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

impl<T: DeserializeOwned + JsonSchema> RequestBody for Json<T> {
    fn read(media_type: &str, bytes: &Bytes) -> ApiResult<Self> {
        if media_type == JSON { input::json(bytes).map(Json) } else { Err(unsupported(JSON)) }
    }

    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(content(JSON, schemas.subschema_for::<T>().into()))
    }
}

impl<T: DeserializeOwned + JsonSchema> RequestBody for JsonOrCsv<T> {
    fn read(media_type: &str, bytes: &Bytes) -> ApiResult<Self> {
        match media_type {
            JSON => input::json(bytes).map(JsonOrCsv::Json),
            CSV | BINARY => Ok(JsonOrCsv::Csv(bytes.clone())),
            _ if FILE_TYPES.contains(&media_type) => Ok(JsonOrCsv::Csv(bytes.clone())),
            _ => Err(unsupported("application/json, text/csv or application/octet-stream")),
        }
    }

    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(
            json!({ JSON: { "schema": schemas.subschema_for::<T>() }, CSV: { "schema": { "type": "string" } },
                BINARY: { "schema": { "type": "string", "format": "binary" } } }),
        )
    }
}

impl Success for () {
    const STATUS: u16 = 204;

    fn write(self) -> Response {
        response::build(Self::STATUS, "", "")
    }

    fn describe(_: &mut SchemaGenerator) -> Value {
        json!({ "description": "Done" })
    }
}

/// The answer to a removal has no body, so a header carries its warnings.
impl Success for Warnings {
    const STATUS: u16 = 204;

    fn write(self) -> Response {
        let mut response = ().write();
        let mut text = String::new();
        for unit in json!(self.warnings).to_string().encode_utf16() {
            match u8::try_from(unit).ok().filter(u8::is_ascii) {
                Some(byte) => text.push(byte.into()),
                None => text += &format!("\\u{unit:04x}"),
            }
        }
        response::add_header(&mut response, "warnings", &text);
        response
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        with_header(
            <() as Success>::describe(schemas),
            "Warnings",
            "string",
            "What was erased or weakened, as a JSON array of texts.",
        )
    }
}

impl<T: Serialize + JsonSchema> Success for Json<T> {
    fn write(self) -> Response {
        write_json(Self::STATUS, JSON, &self.0)
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        described("Success", JSON, schemas.subschema_for::<T>().into())
    }
}

impl<T: Serialize + JsonSchema> Success for Created<T> {
    const STATUS: u16 = 201;

    fn write(self) -> Response {
        write_json(Self::STATUS, JSON, &self.0)
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        described("Created", JSON, schemas.subschema_for::<T>().into())
    }
}

impl<T: Serialize + JsonSchema> Success for Tagged<T> {
    fn write(self) -> Response {
        let mut response = write_json(Self::STATUS, JSON, &self.1);
        response::add_header(&mut response, "etag", &format!("\"{}\"", self.0));
        response
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        let success = described("Success", JSON, schemas.subschema_for::<T>().into());
        with_header(success, "ETag", "string", "The version. Send it as `If-Match` with a change.")
    }
}

/// JSON whose bytes count, because they are signed.
pub(super) struct Verbatim(pub(super) String);

impl Success for Verbatim {
    const STATUS: u16 = 200;

    fn write(self) -> Response {
        response::build(Self::STATUS, JSON, self.0)
    }

    fn describe(generator: &mut SchemaGenerator) -> Value {
        <Json<serde_json::Map<String, Value>> as Success>::describe(generator)
    }
}

/// One JSON object on each line.
///
/// Their type is `text/plain`, because generated clients cannot read `application/x-ndjson`.
pub(super) struct JsonLines(pub(super) String);

impl Success for JsonLines {
    fn write(self) -> Response {
        response::build(Self::STATUS, "text/plain; charset=utf-8", self.0)
    }

    fn describe(_: &mut SchemaGenerator) -> Value {
        described("Success", "text/plain", json!({ "type": "string" }))
    }
}

impl Success for Attachment {
    fn write(self) -> Response {
        response::download(&self.name, BINARY, self.bytes)
    }

    fn describe(_: &mut SchemaGenerator) -> Value {
        described("Success", BINARY, json!({ "type": "string", "format": "binary" }))
    }
}

impl Success for Csv {
    fn write(self) -> Response {
        response::build(Self::STATUS, "text/csv; charset=utf-8", self.0)
    }

    fn describe(_: &mut SchemaGenerator) -> Value {
        described("Success", CSV, json!({ "type": "string" }))
    }
}

/// Builds a response with a JSON body.
pub(super) fn write_json(status: u16, media_type: &str, value: &impl Serialize) -> Response {
    let mut bytes = serde_json::to_vec(value).expect("every result has a form in JSON");
    bytes.push(b'\n');
    response::build(status, media_type, bytes)
}

/// Returns an OpenAPI response object.
pub(super) fn described(description: &str, media_type: &str, schema: Value) -> Value {
    json!({ "description": description, "content": content(media_type, schema) })
}

/// Adds a required header to an OpenAPI response object.
pub(super) fn with_header(mut response: Value, name: &str, kind: &str, description: &str) -> Value {
    response["headers"][name] =
        json!({ "description": description, "required": true, "schema": { "type": kind } });
    response
}

fn content(media_type: &str, schema: Value) -> Value {
    json!({ media_type: { "schema": schema } })
}

fn unsupported(expected: &str) -> Failure {
    Failure::new(Kind::UnsupportedType, format!("Send the body with Content-Type: {expected}."))
}

//! Pure. Typed keys of records, and the JSON form of their values.
//!
//! Two rules let nodes of different versions share records:
//!
//! * A rewrite keeps the top-level fields that this version does not know.
//! * A record with a new field that restricts somebody carries `needs: N`. A version whose
//!   `MODEL_VERSION` is lower refuses to read or rewrite it.
//!
//! A value that begins with the byte 1 continues with the raw deflate of its JSON.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::{ServiceError, ServiceResult};
use super::kind::Kind;

/// The highest `needs` that this version understands.
const MODEL_VERSION: u64 = 1;
/// The first byte of a compressed value.
const COMPRESSED: u8 = 1;
/// Most bytes to which a value is inflated.
const INFLATED_BYTES_MAX: usize = 4 << 20;

/// The key of a record that holds a `T`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key<T>(String, PhantomData<fn() -> T>);

impl<T> Key<T> {
    /// Declares that the record `name` of `kind` holds a `T`.
    pub fn new(kind: Kind, name: &str) -> Key<T> {
        Key(kind.key(name), PhantomData)
    }

    /// Returns the key in the table.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The common beginning of the keys of a list of `T`.
#[derive(Clone, Debug)]
pub struct Prefix<T>(String, PhantomData<fn() -> T>);

impl<T> Prefix<T> {
    /// Declares a list. `path` is empty or ends with a slash.
    pub fn new(kind: Kind, path: &str) -> Prefix<T> {
        let prefix = kind.key(path);
        assert!(prefix.ends_with('/'));
        Prefix(prefix, PhantomData)
    }

    /// Returns the key of the item `name`.
    pub fn key(&self, name: &str) -> Key<T> {
        Key(format!("{}{name}", self.0), PhantomData)
    }

    /// Returns the prefix in the table.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Compresses bytes as raw deflate.
pub fn deflate(bytes: &[u8]) -> Vec<u8> {
    miniz_oxide::deflate::compress_to_vec(bytes, 6)
}

/// Undoes [`deflate`], up to a bound.
pub fn inflate(bytes: &[u8]) -> ServiceResult<Vec<u8>> {
    miniz_oxide::inflate::decompress_to_vec_with_limit(bytes, INFLATED_BYTES_MAX)
        .or(Err(ServiceError::Unreadable))
}

/// Compresses a value. Only nodes that know `feature_level::PARTITIONS` can read it then.
pub(super) fn compress(json: &[u8]) -> Vec<u8> {
    [&[COMPRESSED], &deflate(json)[..]].concat()
}

pub(super) fn is_compressed(bytes: &[u8]) -> bool {
    bytes.first() == Some(&COMPRESSED)
}

fn parse(bytes: &[u8]) -> ServiceResult<Value> {
    let inflated = is_compressed(bytes).then(|| inflate(&bytes[1..])).transpose()?;
    let bytes = inflated.as_deref().unwrap_or(bytes);
    let value: Value = serde_json::from_slice(bytes).map_err(|_| ServiceError::Unreadable)?;
    match value.get("needs").and_then(Value::as_u64) {
        Some(needs) if needs > MODEL_VERSION => Err(ServiceError::Unreadable),
        _ => Ok(value),
    }
}

/// True if a record needs a newer version than this one.
pub fn is_too_new(bytes: &[u8]) -> bool {
    memchr::memmem::find(bytes, b"\"needs\"").is_some() && parse(bytes).is_err()
}

pub(super) fn to_json<T: Serialize>(value: &T) -> Value {
    serde_json::to_value(value).expect("maps in records have string keys")
}

/// Encodes a record that is written without a transaction.
pub fn encode_new<T: Serialize>(value: &T) -> Vec<u8> {
    to_json(value).to_string().into_bytes()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> ServiceResult<T> {
    serde_json::from_value(parse(bytes)?).map_err(|_| ServiceError::Unreadable)
}

/// Encodes `value`, with the fields of `old` that `T` does not know.
pub(super) fn encode<T: Serialize + DeserializeOwned>(
    value: &T,
    old: Option<&[u8]>,
) -> ServiceResult<Vec<u8>> {
    let mut new = to_json(value);
    if let Some(old) = old {
        keep_unknown(&mut new, parse(old)?, &to_json(&decode::<T>(old)?));
    }
    Ok(new.to_string().into_bytes())
}

fn keep_unknown(new: &mut Value, old: Value, known: &Value) {
    if let (Value::Object(new), Value::Object(old)) = (new, old) {
        for (name, field) in old.into_iter().filter(|(name, _)| known.get(name).is_none()) {
            new.entry(name).or_insert(field);
        }
    }
}

//! Pure. Versions of objects, which keep two editors from overwriting each other.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::error::{ServiceError, ServiceResult};

/// The version of an object: its ETag without the quotation marks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Version(pub String);

impl Version {
    /// Returns the expectation that any one of `tags` meets.
    pub fn any_of<'a>(tags: impl Iterator<Item = &'a str>) -> Version {
        Version(Vec::from_iter(tags).join(","))
    }

    /// Checks that the caller saw this version. `*` matches any (RFC 9110 §13.1.1).
    pub fn check(&self, expected: Option<&Version>) -> ServiceResult<()> {
        match expected {
            None => Err(ServiceError::VersionRequired),
            Some(expected) if expected.0 == "*" || expected.0.split(',').any(|tag| tag == self.0) => Ok(()),
            Some(_) => Err(ServiceError::Changed),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An object with its version.
#[derive(Clone, Debug)]
pub struct Versioned<T> {
    /// The object.
    pub value: T,
    /// The version that a change of it must name.
    pub version: Version,
}

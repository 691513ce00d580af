//! The names that every page and API operation uses.

pub use maud::{Markup, html};

pub use super::body::Upload;
pub use super::context::Context;
pub use super::failure::Failure;
pub use super::form::{Field, Form};
pub use super::input::encode;
pub use super::payload::{ApiResult, Created, Csv, Json, JsonOrCsv, Tagged};
pub use super::reply::{PageResult, Reply, Screen};
pub use super::routes::{Route, Routes};
pub use super::ui::{self, Tone};
pub use holdfast_control::customers::warnings::Warnings;
pub use holdfast_tenancy::ServiceError;

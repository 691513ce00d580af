//! Pure. `Authentication-Results` (RFC 8601): our field, and the renaming of forged ones.

mod field;
mod forged;

pub use field::{FIELD_BYTES_MAX, Field};
pub use forged::rename_forged;

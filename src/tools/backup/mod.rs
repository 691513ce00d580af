//! The operator's side of backups: the file, and the requests that fill it and load it.
//!
//! | file | content |
//! | --- | --- |
//! | `file` | the format: header, frames, digests and encryption |
//! | `contents` | reading a whole file, and counting what it holds |
//! | `take` | `holdfast backup` |
//! | `restore` | `holdfast restore` |

pub mod contents;
pub(crate) mod file;
pub mod restore;
#[cfg(feature = "sim")]
pub mod samples;
pub mod take;
#[cfg(test)]
mod tests;

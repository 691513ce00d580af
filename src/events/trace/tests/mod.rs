//! Tests of the journal's files, of stories, and of receipts.
#![expect(clippy::disallowed_methods, reason = "files of the tests' own")]

mod fleet;
mod journal;
mod receipts;

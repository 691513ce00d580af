//! Reads addresses as people type them, and mailbox lists as other programs export them.
//!
//! | file | content |
//! | --- | --- |
//! | `address` | one typed address or domain; invisible characters |
//! | `cell` | the addresses in one cell of a table |
//! | `encoding` | from bytes to text |
//! | `table` | from text to rows: separator, titles and header |
//! | `mailbox_list` | from rows to mailboxes: the choice of columns |
//! | `difference` | from two lists to the steps between them; the one-fifth rule |
//! | `export` | from a list to CSV |

pub mod address;
mod cell;
pub mod difference;
pub mod encoding;
pub mod export;
pub mod mailbox_list;
mod table;
#[cfg(test)]
mod tests;

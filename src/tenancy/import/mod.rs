//! Reads addresses as people type them, and mailbox lists as other programs export them.
//!
//! | file | content |
//! | --- | --- |
//! | `address` | one typed address or domain; invisible characters |
//! | `cell` | the addresses in one cell of a table |
//! | `encoding` | from bytes to text |
//! | `table` | from text to rows: separator, titles and header |
//! | `workbook` | from an `.xlsx` file to rows |
//! | `columns` | the choice of columns |
//! | `attributes` | LDIF, Zimbra's lists and PowerShell's `Format-List` |
//! | `forwarders` | cPanel's forwarders and `/etc/aliases` |
//! | `verdict` | lines that allow or block their address |
//! | `reading` | the names and notes so far; the search for addresses that were left out |
//! | `mailbox_list` | from a file to mailboxes: the choice of format, and the bounds |
//! | `options` | the choices of the user, and advice on them |
//! | `difference` | from two lists to the steps between them; the one-fifth rule |
//! | `export` | from a list to CSV |

pub mod address;
pub mod addressee;
pub mod attributes;
mod cell;
mod columns;
pub mod difference;
pub mod encoding;
pub mod export;
mod forwarders;
pub mod mailbox_list;
mod options;
mod reading;
mod table;
pub mod tags;
#[cfg(test)]
mod tests;
pub mod verdict;
pub mod workbook;

//! The events of the mail log, as a type. Log lines, JSON objects and traces are made from it.
//!
//! An event holds a stranger's text as it came. Rendering makes that text printable and notes where
//! each field lies in the line, so no reader searches a line for its fields.
//!
//! | file | content |
//! | --- | --- |
//! | `event`, `values` | the events, and the values of their fields |
//! | `render` | the wording of each event, in Postfix's format |
//! | `line`, `layout` | rendered lines and their JSON; the names of fields and kinds |
//! | `record` | a line as the trace journal keeps it, and the way back to its event |
//! | `owners` | the customers whose mail a record is about |
//! | `old_lines` | the only parser of log lines, for records that have no layout |
//!
//! A new event needs a variant, its wording in `render` and an example in `tests`. The journal
//! keeps it if it also has a `Kind`, which `record` decodes.

mod event;
mod layout;
mod line;
mod old_lines;
mod owners;
mod record;
mod render;
mod values;

#[cfg(test)]
mod tests;

pub use self::event::MailEvent;
pub(crate) use self::layout::Kind;
pub use self::line::{Line, Lines};
pub use self::owners::Owners;
pub use self::record::Record;
pub(crate) use self::record::record_end;
pub use self::values::{
    Act, Address, Decider, Delays, FilterResult, Greeting, HostTls, NoticeKind, Peer, RefusalReason,
    RefusedEnvelope, Relay, Service, Status, UNANSWERED, address_for_log, sanitize,
};
pub use self::values::{COPIES_NOT_NEEDED, EXPIRY_PREFIX, NO_COPIES, unbracket};

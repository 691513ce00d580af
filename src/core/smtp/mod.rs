//! Pure. The SMTP wire format, for server and client. It uses no queue and no socket.
//!
//! | file | content |
//! | --- | --- |
//! | `line`, `command`, `reply` | command lines, their parser, and replies |
//! | `address` | mailboxes, paths and domains |
//! | `lenient` | the spellings of old devices and scripts |
//! | `data`, `chunk` | message content with DATA and BDAT |
//! | `line_ends` | repair of bare CR and LF |
//! | `auth`, `dsn_options`, `xclient` | AUTH, DSN parameters, XCLIENT and XFORWARD |

pub mod address;
pub mod auth;
pub mod chunk;
pub mod command;
pub mod data;
pub mod dsn_options;
pub mod lenient;
pub mod line;
pub mod line_ends;
pub mod reply;
pub mod xclient;

//! The customers' panel and its API, over HTTPS.
//!
//! This crate has no rights of its own: it reaches the node only through `Service` and `Caller`
//! in `holdfast-control`. It keeps no state between requests, so any node can take the next one.
//!
//! | file | content |
//! | --- | --- |
//! | `server`, `pace`, `refusal_log` | connections, TLS and their bounds; log lines |
//! | `routes`, `table`, `dispatch` | the route table; the checks before every handler |
//! | `context`, `body`, `input`, `cookies`, `realm` | a request and its readers |
//! | `failure`, `response` | errors and problem details; security headers |
//! | `api/`, `payload` | API operations by area; their bodies and results |
//! | `openapi`, `reference`, `api_page` | the API's description: as JSON, as a page, and for the manual |
//! | `pages/`, `reply` | pages by area; their results |
//! | `unicode` | international domains in a finished page |
//! | `frame`, `navigation`, `form`, `ui`, `flow`, `status`, `assets` | the parts of a page |

mod api;
#[cfg(test)]
mod api_page;
mod assets;
pub mod body;
mod chart;
mod context;
mod cookies;
mod dispatch;
mod failure;
mod flow;
mod form;
mod forward;
mod frame;
pub mod input;
mod manual;
mod navigation;
mod openapi;
mod pace;
mod pages;
mod payload;
pub mod prelude;
mod realm;
mod reference;
mod refusal_log;
mod reply;
mod response;
mod routes;
pub mod server;
mod status;
mod table;
pub mod ui;
mod unicode;

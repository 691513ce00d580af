//! The peer edge: the protocol between nodes, over mutual TLS.
//!
//! The first frame states a connection's purpose: appends or requests. Appends have their own
//! connection, so a large batch never delays a vote. Each side checks the other's node id against
//! its certificate.
//!
//! | file | content |
//! | --- | --- |
//! | `frame` | wire format |
//! | `outbox` | frames that wait to be sent |
//! | `tls` | authentication |
//! | `access` | authorization by membership |
//! | `client`, `network` | outgoing requests, and openraft's network on top |
//! | `append_connection`, `heartbeat` | outgoing appends and heartbeats |
//! | `answer_timeout` | the time that a follower gets for an append |
//! | `commit_notices` | commits that wait for the next append |
//! | `forwarded` | bodies that do not return to the node that has forwarded them |
//! | `server`, `pending_handshakes` | incoming connections |
//! | `handlers` | the answer to each request |
//! | `room`, `refused_body` | whether the disk takes an append |
//! | `isolation` | the drill's switch that cuts this node off |

mod access;
mod answer_timeout;
mod append_connection;
pub(crate) mod client;
mod commit_notices;
mod forwarded;
pub(crate) mod frame;
mod handlers;
mod heartbeat;
pub(crate) mod isolation;
pub(crate) mod network;
mod outbox;
pub(crate) mod pending_handshakes;
pub(crate) mod refused_body;
mod room;
pub(crate) mod server;
pub(crate) mod tls;

//! Taking mail. `session`, `policy`, `rates`, `refusals` and `trace` decide (pure); `listener`, `connection`, `incoming` and `intake` act, `client` is whom they talk to, `standing` is what a client may do, `users` knows who may log in, `block_lists` and `greylist` who is not let in or not yet, `tls` which certificate is shown, `gate` whether clients are let in, `health` tells load balancers, `memory` and `unfinished` bound what clients leave half said. Knows the queue's
//! commands, and nothing of delivery.

mod client;
pub mod connection;
pub mod health;
pub mod intake;
pub mod limits;
pub mod listener;
mod message_reader;
pub mod not_accepting;
pub mod policy;
pub(crate) mod proxy;
mod reject_replies;
pub mod session;
pub mod tls;
pub mod trace;

//! The quick tests of real node processes: the main guarantees, and the ways in.

#[path = "../common/mod.rs"]
mod common;

mod api_keys;
mod examples;
mod filter;
mod fleet;
mod log_store_upgrade;
mod mailboxes;
mod manual;
mod operators;
mod p10_wall_clock;
mod p1_leader_killed;
mod p2_durable_before_reply;
mod p3_erased;
mod p8_large_messages;
mod panel_start;
mod quickstart;
mod trace;

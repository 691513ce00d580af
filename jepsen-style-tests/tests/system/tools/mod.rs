//! The operators' tools: the queue, configuration as code, monitoring, `doctor`, `bench`, installation.

mod acme;
mod bench;
mod changes;
mod configuration;
mod doctor;
mod installation;
pub(crate) mod monitoring;
mod queue;
mod service;
mod setups;
mod status;
mod unit;
mod upgrade;

pub(crate) use crate::common::tools::*;

//! The log store, its archives and retention; operators' marks; the evidence.

pub(crate) mod datacenters;
mod evidence;
mod failures;
mod kills;
mod large;
mod marks;
mod periods;
mod restore;
mod rewrap;
mod statements;

pub(crate) use crate::common::log_store::*;

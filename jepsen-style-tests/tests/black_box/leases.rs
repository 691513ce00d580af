//! Leases and heartbeats.

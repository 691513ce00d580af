//! Operations for failover drills.

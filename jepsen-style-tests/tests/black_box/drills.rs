//! Failover drills.

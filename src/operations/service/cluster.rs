//! The cluster at a glance.

//! Hosts that throttle.

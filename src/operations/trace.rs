//! Operations for message traces.

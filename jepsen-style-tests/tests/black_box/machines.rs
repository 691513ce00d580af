//! Changes of machines.

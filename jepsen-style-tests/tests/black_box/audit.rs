//! Operators and the audit log.

//! Operations for operators and the audit log.

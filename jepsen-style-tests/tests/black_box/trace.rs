//! Traces and receipts.

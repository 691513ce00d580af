//! The journal of each message's way, and receipts.

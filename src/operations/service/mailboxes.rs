//! Reads and changes a domain's mailboxes.

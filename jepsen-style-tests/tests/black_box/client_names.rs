//! Reverse DNS of clients.

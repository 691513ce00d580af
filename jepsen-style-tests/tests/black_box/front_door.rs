//! Clients with odd habits.

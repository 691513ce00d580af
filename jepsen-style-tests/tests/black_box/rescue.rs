//! Export and recovery.

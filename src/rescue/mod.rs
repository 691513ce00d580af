//! Export and recovery from a surviving data directory.

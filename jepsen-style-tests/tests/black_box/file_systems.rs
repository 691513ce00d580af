//! File systems that keep overwritten data.

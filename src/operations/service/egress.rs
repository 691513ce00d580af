//! The addresses from which mail leaves.

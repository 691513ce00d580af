//! `route set` changes only what is named.

//! The five steps that set up a domain.

//! Tests of claiming and proving domains.

//! Tests of the API against its description.

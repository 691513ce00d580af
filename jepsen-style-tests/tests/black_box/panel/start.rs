//! Tests of the five steps of the Start page.

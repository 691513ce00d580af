//! Tests of the panel's HTTP server.

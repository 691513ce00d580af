//! Tests of invitations and logins.

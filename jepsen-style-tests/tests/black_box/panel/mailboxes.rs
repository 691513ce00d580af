//! Tests of lists of mailboxes in the panel.

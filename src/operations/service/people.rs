//! Invites, lists, changes and removes people.

//! Logins and the acceptance of invitations.

//! Local users cannot read waiting mail or the mail log.

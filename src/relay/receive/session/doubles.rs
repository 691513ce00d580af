//! Fixed policies for the transcripts of sessions and for the fuzzer.
#![expect(missing_docs, reason = "test doubles")]

use super::*;

impl Session {
    /// Returns this session as it is after a TLS handshake.
    pub fn encrypted(mut self) -> Session {
        self.restart_encrypted();
        self
    }
}

/// A policy that decides by the recipient's domain. The flag is true at the newest feature level.
pub struct Open(pub bool);

impl SessionPolicy for Open {
    fn may_use_xclient(&self) -> bool {
        false
    }

    fn may_relay(&self) -> bool {
        false
    }

    fn recipient(
        &self,
        _: &ReversePath,
        mailbox: &Mailbox,
        may_relay: bool,
    ) -> Result<RelayRight, RejectReason> {
        match mailbox.domain() {
            "routed.example" if mailbox.local() == "nobody" => Err(RejectReason::NoMailbox),
            _ if may_relay => Ok(RelayRight::Anywhere),
            "routed.example" => Ok(RelayRight::Route),
            "unknown.example" => Err(RejectReason::RoutesIncomplete),
            "greylisted.example" => Err(RejectReason::Greylisted),
            "full.example" => Err(RejectReason::Full),
            "guarded.example" => Err(RejectReason::Blocked("Client host blocked using bl.example".into())),
            _ => Err(RejectReason::Relaying),
        }
    }

    fn has_route(&self, domain: &str) -> bool {
        domain == "routed.example"
    }

    fn not_accepting(&self) -> Option<Reply> {
        None
    }

    fn keeps_extensions(&self) -> bool {
        self.0
    }
}

/// As [`Open`], for a client that may say for whom it speaks; why no mail is taken, if none is, and whether it may send anywhere itself.
#[derive(Default)]
pub struct Proxy {
    pub why_not: Option<Reply>,
    pub may_relay: bool,
}

impl SessionPolicy for Proxy {
    fn may_use_xclient(&self) -> bool {
        true
    }

    fn may_relay(&self) -> bool {
        self.may_relay
    }

    fn recipient(
        &self,
        from: &ReversePath,
        to: &Mailbox,
        may_relay: bool,
    ) -> Result<RelayRight, RejectReason> {
        Open(true).recipient(from, to, may_relay)
    }

    fn has_route(&self, domain: &str) -> bool {
        domain == "routed.example"
    }

    fn not_accepting(&self) -> Option<Reply> {
        self.why_not.clone()
    }

    fn keeps_extensions(&self) -> bool {
        true
    }
}

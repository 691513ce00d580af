//! Pure. Finds the TLS partner that a message comes from, or goes to.
//!
//! | mail | its partner | the rule |
//! | --- | --- | --- |
//! | incoming | its envelope sender's domain, in the recipient's list | plaintext is deferred at RCPT |
//! | outgoing | its recipient's domain, in the list of a domain that sends or signs it | it waits for verified TLS |
//!
//! The lists count as they are now, also for mail that already waits. From is not looked at: by
//! then the content has crossed the network. An incoming bounce has no sender, and may quote mail
//! to any partner. So a domain with partners defers all bounces in plaintext.

use holdfast_core::queue::Queue;
use holdfast_core::queue::outgoing::Outgoing;
use holdfast_core::smtp::address::ReversePath;

/// Returns the partner of the domain `own` that covers the domain `other`.
fn between<'q>(queue: &'q Queue, own: &str, other: &str) -> Option<&'q str> {
    queue.route(own)?.1.route.as_ref()?.tls_partners.covering(other)
}

/// Returns the partner from which mail for `domain` comes.
pub fn of_incoming<'q>(queue: &'q Queue, sender: &ReversePath, domain: &str) -> Option<&'q str> {
    between(queue, domain, sender.0.as_ref()?.domain())
}

/// Returns the partner to which relayed mail for `domain` goes. `outgoing` marks a customer's mail.
pub fn of_outgoing<'q>(
    queue: &'q Queue,
    sender: &ReversePath,
    outgoing: Option<&Outgoing>,
    domain: &str,
) -> Option<&'q str> {
    let own = match outgoing {
        // The envelope sender may be null, or rewritten.
        Some(Outgoing { account, key_name, .. }) => [
            account.sender.rsplit('@').next(),
            key_name.as_deref().and_then(|it| it.rsplit("._domainkey.").next()),
        ],
        None => [sender.0.as_ref().map(|it| it.domain()), None],
    };
    own.into_iter().flatten().find_map(|own| between(queue, own, domain))
}

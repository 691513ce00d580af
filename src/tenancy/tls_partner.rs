//! Pure. Finds the TLS partner that a message comes from, or goes to.
//!
//! | mail | its partner | the rule |
//! | --- | --- | --- |
//! | incoming | its envelope sender's domain, in the recipient's list | plaintext is deferred at RCPT |
//! | outgoing | its recipient's domain, in the list of a domain in whose name it is sent, or of a parent | it waits for verified TLS |
//!
//! The lists count as they are now, also for mail that already waits. An incoming From is not
//! looked at: by then the content has crossed the network. An incoming bounce has no sender, and
//! may quote mail to any partner. So a domain with partners defers all bounces in plaintext.

use holdfast_core::queue::Queue;
use holdfast_core::queue::message::Envelope;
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

/// Returns the partner to which a relayed message goes at `domain`.
pub fn of_outgoing<'q>(queue: &'q Queue, envelope: &Envelope, domain: &str) -> Option<&'q str> {
    of_sender(queue, &envelope.sender, envelope.outgoing(), domain)
        .or_else(|| envelope.extensions.tagged.sent_as.iter().find_map(|own| in_name_of(queue, own, domain)))
}

/// The same before there is an envelope. `outgoing` marks a customer's mail.
pub fn of_sender<'q>(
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
    own.into_iter().flatten().find_map(|own| in_name_of(queue, own, domain))
}

/// Returns the partner of `own`, or of one of its parents, that covers the domain `other`.
fn in_name_of<'q>(queue: &'q Queue, own: &str, other: &str) -> Option<&'q str> {
    std::iter::successors(Some(own), |it| Some(it.split_once('.')?.1))
        .find_map(|it| between(queue, it, other))
}

/// True if any route has a partner that covers `domain`.
pub fn is_anybodys(queue: &Queue, domain: &str) -> bool {
    let mut routes = queue.routes().values().filter_map(|entry| entry.route.as_ref());
    routes.any(|route| route.tls_partners.covering(domain).is_some())
}

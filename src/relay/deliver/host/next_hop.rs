//! Pure. Maps a recipient to its next hop: a route or the domain's MX. Mail without one is held.
//!
//! | in the table of routes | mail that may go anywhere | other mail |
//! | --- | --- | --- |
//! | a route, its own or a wider one | goes there | goes there |
//! | removed with `--hold` | held | held |
//! | nothing | goes to the MX | held: its route is gone |
//!
//! A customer's outgoing mail knows only the route `*`. Any other would bypass the checks of the
//! recipient's domain, so such mail goes to the MX, even if that is this service.
//!
//! Whatever its route, mail is also held by `queue hold` and by `route pause`. In a fleet it
//! is held while it is stranded, or its home has no lease. Mail for a domain that has gone to
//! another customer has no next hop either, but it expires, so that its sender is told. The same
//! holds for mail that its server has rejected, and that is kept.
//!
//! Mail that was accepted under a route never falls back to the MX, because that may be this relay.

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::message::{ClusterTime, Envelope, Recipient, TlsRequest};
use holdfast_core::queue::retry::{GRACE_MS, is_expired};
use holdfast_core::queue::tables::routes::{AddressFamily, Protocol, TlsMin, TlsPolicy};
use holdfast_core::queue::{Message, Queue, RouteEntry};
use holdfast_core::smtp::address::Mailbox;
use holdfast_core::text::hex;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::notices::postmaster;
use holdfast_tenancy::sending::srs;
use holdfast_tenancy::tls_memory::TlsHost;
use holdfast_tenancy::{suspension, tls_memory, tls_partner};
use serde::{Deserialize, Serialize};

use crate::schedule::{BACKSCATTER_SUFFIX, DestinationId, append_limits};

/// Marks the destinations to which the guard applies.
const GUARDED_LABEL: &str = "/guarded";
/// Precedes the customer at the end of the destination of outgoing mail.
const CUSTOMER_LABEL: &str = "/customer=";

/// How long mail waits whose route says nothing of it, ms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lifetimes {
    /// All but these notices.
    pub mail: u64,
    /// Those that strangers can have made, if it is less: very many may be for addresses that
    /// nobody answers at. RFC 5321 §4.5.4.1 has notices tried less often than other mail.
    pub notices: u64,
}

/// Where mail goes next.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NextHop {
    /// What it is called in the scheduler.
    pub destination: DestinationId,
    /// Hosts of a route, or the domain whose MX is asked for.
    pub source: HostSource,
    /// How TLS is used.
    pub tls: TlsPolicy,
    /// The oldest TLS version that is used.
    pub tls_min: TlsMin,
    /// Keys of which its hosts must have one; see [`holdfast_core::queue::DomainSettings`].
    pub pins: Vec<[u8; 32]>,
    /// What its hosts speak.
    pub protocol: Protocol,
    /// What the messages themselves have to say of TLS: those that differ in it share no
    /// connection.
    pub tls_request: TlsRequest,
    /// True if a customer chose the hosts, so [`super::guard`] applies.
    pub guarded: bool,
    /// True if the MX may be this service, which then takes the mail as incoming.
    pub may_be_self: bool,
    /// The route's choice of IP versions.
    pub address_family: AddressFamily,
    /// True if the hosts get our client certificate. Only an operator's named hosts do.
    pub client_certificate: bool,
}

/// How hosts are found.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HostSource {
    /// Configured hosts with ports, in order.
    Hosts(Vec<(String, u16)>),
    /// The MX of a domain.
    Mx(String),
}

/// A recipient's destination, for a message that wishes so; `None` while it is held.
pub fn next_hop_for(queue: &Queue, recipient: &Recipient, tls_request: TlsRequest) -> Option<NextHop> {
    let domain = recipient.address.domain();
    let route = match queue.route(domain) {
        Some((_, entry)) => Some(entry.route.as_ref()?),
        None if recipient.relay_allowed => None,
        None => return None,
    };
    Some(next_hop_under(route, domain, tls_request))
}

/// Returns the next hop of `domain` under `route`, which need not be in the table yet.
pub fn next_hop_under(route: Option<&DomainSettings>, domain: &str, tls_request: TlsRequest) -> NextHop {
    let (tls, tls_min) = route.map_or_else(Default::default, |route| (route.tls, route.tls_min));
    let source = match route {
        Some(route) if !route.hosts.is_empty() => HostSource::Hosts(route.hosts.clone()),
        _ => HostSource::Mx(domain.into()),
    };
    let hosts = match &source {
        HostSource::Hosts(hosts) => {
            hosts.iter().map(|(h, p)| format!("{h}:{p}")).collect::<Vec<_>>().join(",")
        }
        HostSource::Mx(domain) => format!("mx:{domain}"),
    };
    let floor = if tls_min == TlsMin::Tls13 { "/1.3" } else { "" };
    let pins = route.map_or_else(Vec::new, |route| route.pins.clone());
    let pinned: String = pins.iter().map(|pin| format!("/{}", hex(&pin[..8]))).collect();
    let requested = match tls_request {
        TlsRequest::None => "",
        TlsRequest::Required | TlsRequest::Strict => "/requiretls",
        TlsRequest::Waived => "/waived",
        TlsRequest::Encrypted => "/encrypted",
        TlsRequest::Partner => "/partner",
    };
    let protocol = route.map_or_else(Protocol::default, |route| route.protocol);
    let spoken = if protocol == Protocol::Lmtp { "/lmtp" } else { "" };
    let mut key = format!("{hosts}/{}{floor}{pinned}{spoken}{requested}", tls.word());
    let guarded = route.is_some_and(|route| route.guarded);
    if guarded {
        // The domain keeps two customers' connections and failures apart, even at the same host.
        key.extend([GUARDED_LABEL, "=", domain]);
    }
    let address_family = route.map_or(AddressFamily::Auto, |route| route.address_family);
    key += match address_family {
        AddressFamily::Auto => "",
        AddressFamily::PreferIpv4 => "/prefer-ipv4",
        AddressFamily::PreferIpv6 => "/prefer-ipv6",
        AddressFamily::Ipv4 => "/ipv4",
        AddressFamily::Ipv6 => "/ipv6",
    };
    let client_certificate =
        route.is_some_and(|route| route.client_certificate && !guarded && !route.hosts.is_empty());
    key += if client_certificate { "/client-certificate" } else { "" };
    append_limits(&mut key, route.map(|route| route.limits).unwrap_or_default());
    NextHop {
        destination: key,
        source,
        tls,
        tls_min,
        pins,
        protocol,
        tls_request,
        guarded,
        may_be_self: false,
        address_family,
        client_certificate,
    }
}

/// Finds the route that a recipient at `domain` follows, with its name.
fn route_of<'a>(queue: &'a Queue, envelope: &Envelope, domain: &str) -> Option<(&'a str, &'a RouteEntry)> {
    match envelope.outgoing() {
        Some(_) => queue.routes().get("*").map(|entry| ("*", entry)),
        None => queue.route(domain),
    }
}

/// Returns the next hop of customers' outgoing mail for `domain`; `None` while it is held.
pub fn outgoing_hop(queue: &Queue, domain: &str, tls_request: TlsRequest) -> Option<NextHop> {
    let route = match queue.routes().get("*") {
        Some(entry) => Some(entry.route.as_ref()?),
        None => None,
    };
    let mut target = next_hop_under(route, domain, tls_request);
    if matches!(target.source, HostSource::Mx(_)) {
        target.guarded = true;
        target.may_be_self = is_routed(queue, domain);
        target.destination.extend([GUARDED_LABEL, if target.may_be_self { "/inward" } else { "" }]);
    }
    Some(target)
}

fn tls_request_of(queue: &Queue, envelope: &Envelope, recipient: &Recipient) -> TlsRequest {
    let is_for_partner = recipient.relay_allowed
        && tls_partner::of_outgoing(queue, envelope, recipient.address.domain()).is_some();
    match envelope.tls_request() {
        own if own.is_required() || !is_for_partner => own,
        _ => TlsRequest::Partner,
    }
}

/// Returns the TLS that a recipient needs even away from its route: `require`, `verify` or neither.
pub fn tls_needed(queue: &Queue, envelope: &Envelope, number: u16) -> Option<TlsPolicy> {
    let recipient = &envelope.recipients[usize::from(number)];
    let name = if envelope.outgoing().is_some() { "*" } else { recipient.address.domain() };
    let route = queue.route(name).and_then(|(_, entry)| entry.route.as_ref());
    let mut hosts = route.filter(|it| it.tls != TlsPolicy::None).into_iter().flat_map(|it| &it.hosts);
    let of_hosts = hosts.any(|(host, port)| TlsHost::new(host, *port).is_known(queue));
    let policy = tls_memory::mandatory_policy(queue, name).or(of_hosts.then_some(TlsPolicy::Require));
    match (policy, tls_request_of(queue, envelope, recipient)) {
        (Some(TlsPolicy::Verify | TlsPolicy::Dane), _)
        | (_, TlsRequest::Partner | TlsRequest::Required | TlsRequest::Strict) => Some(TlsPolicy::Verify),
        (Some(_), _) | (_, TlsRequest::Encrypted) => Some(TlsPolicy::Require),
        (None, TlsRequest::None | TlsRequest::Waived) => None,
    }
}

/// Returns a recipient's next hop as far as routes decide it.
fn routed_hop(queue: &Queue, envelope: &Envelope, recipient: &Recipient) -> Option<NextHop> {
    let domain = recipient.address.domain();
    let tls_request = tls_request_of(queue, envelope, recipient);
    let Some(outgoing) = envelope.outgoing() else {
        return next_hop_for(queue, recipient, tls_request);
    };
    let mut target = outgoing_hop(queue, domain, tls_request)?;
    let route = queue.routes().get("*").and_then(|entry| entry.route.as_ref());
    // Each customer has its own turn and connections, unless the operator bounds their sum.
    if route.is_none_or(|route| route.limits.connections.or(route.limits.messages_per_hour).is_none()) {
        target.destination.extend([CUSTOMER_LABEL, &outgoing.account.customer]);
    }
    Some(target)
}

/// Whether an operator has said where a domain's mail goes, by its own name or that of a parent.
pub fn is_routed(queue: &Queue, domain: &str) -> bool {
    queue.route(domain).is_some_and(|(name, _)| name != "*")
}

/// True if a route chooses the server of `domain`, also as the relay host of `*`. All other servers are strangers'.
pub fn has_chosen_server(queue: &Queue, domain: &str) -> bool {
    let has_hosts = |entry: &RouteEntry| entry.route.as_ref().is_some_and(|route| !route.hosts.is_empty());
    queue.route(domain).is_some_and(|(name, entry)| name != "*" || has_hosts(entry))
}

/// Returns the destination of ordinary mail to the same hosts, for that of a customer's outgoing mail.
pub fn without_customer(destination: &str) -> &str {
    destination.split_once(CUSTOMER_LABEL).map_or(destination, |(shared, _)| shared)
}

/// True for a DSN to a domain without a route, which an untrusted client may have caused and
/// addressed.
pub fn is_backscatter(queue: &Queue, envelope: &Envelope, number: u16) -> bool {
    let is_unknown = |to: &Recipient| !is_routed(queue, to.address.domain());
    envelope.is_dsn(number)
        && envelope.outgoing().is_none()
        && !envelope.is_dsn_for_client()
        && envelope.recipients.get(number as usize).is_some_and(is_unknown)
}

/// True if the fleet does not let this cluster deliver the message.
fn is_held_by_custody(queue: &Queue, message: &Message) -> bool {
    queue.is_stranded(message) || queue.awaits_lease(message)
}

/// True if `queue hold` or `route pause` holds the recipient.
pub fn is_held_by_operator(queue: &Queue, envelope: &Envelope, number: u16) -> bool {
    let domain = envelope.recipients[number as usize].address.domain();
    envelope.is_withheld(number) || queue.pause_covering(domain).is_some()
}

/// The destination of a message's recipient; `None` while it is held, or if there is none of this
/// number. Mail without a sender to domains that no operator has said anything of has destinations
/// of its own: strangers can have much of it made, and say where it goes.
pub fn next_hop_of(queue: &Queue, message: &Message, number: u16) -> Option<NextHop> {
    let envelope = &message.envelope;
    let is_free = || !is_held_by_operator(queue, envelope, number) && !is_held_by_custody(queue, message);
    let recipient = envelope.recipients.get(number as usize).filter(|_| is_free())?;
    if envelope.is_rejected(number) || queue.has_other_owner(envelope, recipient.address.domain()) {
        return None;
    }
    let mut target = routed_hop(queue, envelope, recipient)?;
    let has_null_sender = envelope.sender.0.is_none();
    if (has_null_sender || envelope.extensions.guarded)
        && envelope.outgoing().is_none()
        && matches!(target.source, HostSource::Mx(_))
        && !is_routed(queue, recipient.address.domain())
    {
        let is_for_postmaster = envelope.is_from_panel() && postmaster::is_reader(queue, &recipient.address);
        if envelope.extensions.guarded && !is_for_postmaster {
            target.guarded = true;
            target.destination += GUARDED_LABEL;
        }
        if has_null_sender && !envelope.is_dsn_for_client() {
            target.destination += BACKSCATTER_SUFFIX;
        }
    }
    Some(target)
}

/// True if any pending recipient is held.
pub fn is_held(queue: &Queue, message: &Message) -> bool {
    message.pending().any(|n| !message.envelope.is_rejected(n) && next_hop_of(queue, message, n).is_none())
}

/// Returns what a DSN to `to` needs because `message` has come from a TLS partner, or was forwarded to one.
pub fn partner_tls_of_dsn(queue: &Queue, message: &Message, to: &Mailbox) -> Option<TlsRequest> {
    let envelope = &message.envelope;
    let sender = &envelope.sender;
    let mut domains = envelope.recipients.iter().map(|it| it.address.domain());
    if domains.clone().any(|domain| tls_partner::of_incoming(queue, sender, domain).is_some()) {
        return Some(TlsRequest::Partner);
    }
    let rewritten = sender.0.as_ref().filter(|it| *it != to)?;
    let is_partner = |domain| tls_partner::of_outgoing(queue, envelope, domain).is_some();
    if is_partner(to.domain()) {
        return Some(TlsRequest::Partner);
    }
    let request =
        if envelope.extensions.tls.is_required() { TlsRequest::Strict } else { TlsRequest::Encrypted };
    (srs::needs_tls(rewritten) || domains.any(is_partner)).then_some(request)
}

/// True if any recipient's route forbids plaintext, or is on hold and so unknown.
pub fn route_may_require_tls(queue: &Queue, message: &Message) -> bool {
    message.envelope.recipients.iter().any(|recipient| {
        let entry = queue.route(recipient.address.domain()).map(|(_, entry)| entry);
        // What the route was that is gone, nobody knows.
        let may_be_strict =
            |route: &DomainSettings| !matches!(route.tls, TlsPolicy::None | TlsPolicy::Opportunistic);
        entry.is_some_and(|entry| entry.route.as_ref().is_none_or(may_be_strict))
    })
}

/// True if a customer can cause a DSN about `message`, and so choose the MX that gets it.
pub fn needs_guarded_dsn(queue: &Queue, message: &Message) -> bool {
    let is_guarded = |to: &Recipient| {
        let route = queue.route(to.address.domain()).and_then(|(_, entry)| entry.route.as_ref());
        // A customer's domain may also be held, or have an operator's route.
        route.is_some_and(|route| route.guarded)
            || queue.records().get(Owner::key(to.address.domain()).as_str()).is_some()
    };
    message.envelope.extensions.guarded || message.envelope.recipients.iter().any(is_guarded)
}

/// Returns the pending recipients whose route is the one called `name`.
pub fn pending_under<'a>(
    queue: &'a Queue,
    message: &'a Message,
    name: &'a str,
) -> impl Iterator<Item = u16> + 'a {
    message.pending().filter(move |n| {
        let domain = message.envelope.recipients[*n as usize].address.domain();
        route_of(queue, &message.envelope, domain).is_some_and(|(found, _)| found == name)
    })
}

/// For how long mail waits for one of its recipients, ms.
pub fn lifetime_ms(queue: &Queue, envelope: &Envelope, number: u16, lifetimes: Lifetimes) -> u64 {
    let domain = envelope.recipients[number as usize].address.domain();
    let route = route_of(queue, envelope, domain).and_then(|(_, entry)| entry.route.as_ref());
    let lifetime = route.and_then(|route| route.lifetime_ms).unwrap_or(lifetimes.mail);
    if is_backscatter(queue, envelope, number) { lifetime.min(lifetimes.notices) } else { lifetime }
}

/// Whether a message has waited too long for one of its recipients. One that is held has not (P10).
pub fn is_too_old(
    queue: &Queue,
    message: &Message,
    number: u16,
    lifetimes: Lifetimes,
    now: ClusterTime,
) -> bool {
    let recipient = &message.envelope.recipients[number as usize];
    let lifetime = lifetime_ms(queue, &message.envelope, number, lifetimes);
    let domain = recipient.address.domain();
    let released_at = message.envelope.extensions.hold.as_ref().and_then(|hold| hold.released_at);
    let routed_at = route_of(queue, &message.envelope, domain).map(|(_, entry)| entry.since);
    let adopted_at = message.custody().and_then(|custody| custody.adopted_ms).map(ClusterTime);
    // Mail that is tried again after its lifetime needs time to go.
    let retried_at = (!message.envelope.is_rejected(number)).then(|| message.rejected_at(number));
    let since =
        routed_at.max(retried_at).max(released_at).max(adopted_at).max(queue.pauses().resumed_at(domain));
    is_expired(message.waiting_since(number), lifetime, now)
        && !suspension::covers(queue, domain)
        && !is_held_by_custody(queue, message)
        && routed_hop(queue, &message.envelope, recipient).is_some()
        && !is_held_by_operator(queue, &message.envelope, number)
        && since.is_none_or(|since| is_expired(since, lifetime.min(GRACE_MS), now))
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::{LogIndex, LogPosition, StateMachine, Term};
    use holdfast_core::queue::Command;
    use holdfast_core::queue::DomainSettings;
    use holdfast_core::queue::MessageId;
    use holdfast_core::queue::config_change::ConfigChange;
    use holdfast_core::queue::feature_level;
    use holdfast_core::queue::message::Extensions;
    use holdfast_core::queue::tables::pauses::RoutePause;
    use holdfast_core::queue::tables::routes::RouteChange;
    use holdfast_core::smtp::address::{Mailbox, ReversePath};
    use holdfast_core::smtp::dsn_options::{DsnRecipientOptions, Notify};

    use super::*;

    fn changed(changes: &[(&str, RouteChange)]) -> Queue {
        let mut queue = Queue::default();
        for (n, (domain, change)) in changes.iter().enumerate() {
            let at = LogPosition { term: Term(1), index: LogIndex(n as u64 + 1) };
            let command = Command::Route { domain: (*domain).into(), change: change.clone(), only_if: None };
            queue.apply(at, &command.encode(), 0).unwrap();
        }
        queue
    }

    fn to(host: &str) -> RouteChange {
        let tls = TlsPolicy::Require;
        let tls_min = TlsMin::Tls13;
        let lifetime_ms = Some(1000);
        RouteChange::Set(DomainSettings {
            hosts: vec![(host.into(), 25)],
            tls,
            tls_min,
            lifetime_ms,
            ..DomainSettings::default()
        })
    }

    fn message(id: MessageId, sender: Option<&str>, anywhere: bool) -> Message {
        let never = DsnRecipientOptions { notify: Some(Notify::default()), orcpt: None };
        let envelope = Envelope {
            sender: ReversePath(sender.map(|sender| Mailbox::parse(sender).unwrap())),
            recipients: vec![recipient(anywhere)],
            eight_bit: false,
            arrival_unix_s: 0,
            confidential: false,
            extensions: Extensions { recipients: [(0, never)].into(), ..Extensions::default() },
        };
        Message { id, envelope, size: 1, accepted: (1, LogIndex(1)), bodies: vec![] }
    }

    fn recipient(anywhere: bool) -> Recipient {
        Recipient::new(Mailbox::parse("r@a.example").unwrap(), anywhere)
    }

    #[test]
    fn the_table() {
        let key = |changes: &[_], anywhere| {
            next_hop_for(&changed(changes), &recipient(anywhere), TlsRequest::None)
                .map(|target| target.destination)
        };
        let own = ("a.example", to("own"));
        let wide = ("*", to("wide"));
        let hold = ("a.example", RouteChange::Hold);
        let gone = ("a.example", RouteChange::Remove);
        for (changes, anywhere, expected) in [
            (vec![own.clone()], false, Some("own:25/require/1.3")),
            (vec![wide.clone()], false, Some("wide:25/require/1.3")),
            (vec![wide.clone(), own.clone(), hold.clone()], true, None),
            (vec![own.clone(), hold.clone(), own.clone()], false, Some("own:25/require/1.3")),
            (vec![wide.clone(), own.clone(), hold.clone(), gone.clone()], false, Some("wide:25/require/1.3")),
            (vec![own.clone(), gone.clone()], false, None),
            (vec![own, gone], true, Some("mx:a.example/opportunistic")),
        ] {
            assert_eq!(key(&changes, anywhere).as_deref(), expected, "{changes:?}, anywhere={anywhere}");
        }
    }

    #[test]
    fn only_hosts_that_an_operator_named_get_the_client_certificate() {
        let named = DomainSettings { hosts: vec![("h".into(), 25)], ..DomainSettings::default() };
        let asks = DomainSettings { client_certificate: true, ..named.clone() };
        let hop = |route: &DomainSettings| next_hop_under(Some(route), "a.example", TlsRequest::None);
        assert!(hop(&asks).client_certificate && hop(&asks).destination != hop(&named).destination);
        assert!(!hop(&DomainSettings { guarded: true, ..asks.clone() }).client_certificate);
        assert!(!hop(&DomainSettings { hosts: Vec::new(), ..asks }).client_certificate);
    }

    /// P10: a notice to an address that a stranger made up waits for less long; one to a domain
    /// that an operator knows waits as all mail does.
    #[test]
    fn p10_notices_have_a_lifetime_of_their_own() {
        let mx = RouteChange::Set(DomainSettings::default());
        let host =
            RouteChange::Set(DomainSettings { hosts: vec![("h".into(), 25)], ..DomainSettings::default() });
        for (changes, sender, expected) in [
            (vec![], None, 2000),
            (vec![], Some("a@o.example"), 5000),
            (vec![("*", host.clone())], None, 2000),
            (vec![("a.example", mx)], None, 5000),
            (vec![("a.example", host)], None, 5000),
            (vec![("a.example", to("own"))], None, 1000),
        ] {
            let message = message(MessageId::new(ClusterTime(0), 1, 1, 1), sender, true);
            let lifetimes = Lifetimes { mail: 5000, notices: 2000 };
            let queue = changed(&changes);
            let is_old = |now| is_too_old(&queue, &message, 0, lifetimes, ClusterTime(now));
            assert_eq!((is_old(expected - 1), is_old(expected)), (false, true), "{changes:?} {sender:?}");
        }
    }

    /// P10: what is held does not grow too old, and has time to go once it is released.
    #[test]
    fn p10_held_mail_does_not_expire() {
        let born = MessageId::new(ClusterTime(0), 1, 1, 1);
        let tick = |queue: &mut Queue, now| {
            let at = LogPosition { term: Term(1), index: LogIndex(99) };
            queue.apply(at, &Command::Tick { now: ClusterTime(now) }.encode(), 0).unwrap();
        };
        let too_old = |queue: &Queue, now| {
            let lifetimes = Lifetimes { mail: 5000, notices: 2000 };
            is_too_old(queue, &message(born, Some("a@o.example"), false), 0, lifetimes, ClusterTime(now))
        };
        let mut queue = changed(&[("a.example", to("own"))]);
        assert_eq!((too_old(&queue, 999), too_old(&queue, 1000)), (false, true), "its route's lifetime");
        let hold = Command::Route { domain: "a.example".into(), change: RouteChange::Hold, only_if: None };
        let at = LogPosition { term: Term(1), index: LogIndex(100) };
        queue.apply(at, &hold.encode(), 0).unwrap();
        assert!(!too_old(&queue, 1_000_000), "held");
        tick(&mut queue, 1_000_000);
        let set = Command::Route { domain: "a.example".into(), change: to("own"), only_if: None };
        queue.apply(at, &set.encode(), 0).unwrap();
        assert_eq!((too_old(&queue, 1_000_999), too_old(&queue, 1_001_000)), (false, true), "released");
        assert!(!too_old(&changed(&[]), 1_000_000), "its route is gone");
    }

    /// P10: neither a pause of any width nor a hold lets mail go or expire, and each leaves it time.
    #[test]
    fn p10_paused_mail_and_mail_on_hold_do_not_expire() {
        let id = MessageId::new(ClusterTime(0), 1, 1, 1);
        let pause = |name: &str, is_paused: bool| {
            let pause = RoutePause { because: String::new(), by: String::new(), since_unix_s: 0 };
            let pauses = [(name.into(), is_paused.then_some(pause))].into();
            Command::Configure { change: ConfigChange { pauses, ..ConfigChange::default() } }
        };
        let hold = |is_held| Command::Hold { recipients: vec![(id, vec![0])], is_held };
        let pauses = ["a.example", ".example", "*"].map(|name| (pause(name, true), pause(name, false)));
        for (stop, go) in pauses.into_iter().chain([(hold(true), hold(false))]) {
            let mut queue = changed(&[("a.example", to("own"))]);
            let Message { envelope, .. } = message(id, Some("a@o.example"), false);
            let mut after = |command: Command, now| {
                queue.apply(LogPosition { term: Term(1), index: LogIndex(9) }, &command.encode(), 0).unwrap();
                let message = queue.message(id)?;
                let lifetimes = Lifetimes { mail: 5000, notices: 2000 };
                Some((
                    is_held(&queue, &message),
                    is_too_old(&queue, &message, 0, lifetimes, ClusterTime(now)),
                ))
            };
            after(Command::Level { level: feature_level::NEWEST }, 0);
            assert_eq!(
                after(Command::Accept { id, envelope, size: 1, pieces: vec![] }, 0),
                Some((false, false))
            );
            assert_eq!(after(pause("b.example", true), 1000), Some((false, true)), "another domain's pause");
            assert_eq!(after(stop, 9000), Some((true, false)));
            assert_eq!(after(Command::Tick { now: ClusterTime(9000) }, 9000), Some((true, false)));
            assert_eq!(after(go.clone(), 9999), Some((false, false)), "{go:?}");
            assert_eq!(after(go, 10_000), Some((false, true)));
        }
    }
}

//! Pure. The wording of each mail event, in Postfix's format, with the place of each field.
//!
//! Log analysers read these lines, so a wording never changes. `testdata/golden.txt` pins them.

use std::fmt::{Display, Write as _};

use holdfast_core::queue::tables::routes::Protocol;

use super::event::MailEvent;
use super::layout::{Key, Kind, Span};
use super::values::{
    Act, Address, Decider, Delays, EXPIRY_PREFIX, FilterResult, Greeting, HostTls, OneLine, Peer, Printable,
    RefusalReason, RefusedEnvelope, TEXT_CHARS_MAX, Word,
};

const DISCARDED: &str = "undeliverable notice discarded";
const WITHHELD: &str = "sender not notified: too many notices wait already";

const BY_PANEL: &str = "created by the panel";

/// Appends one line to a buffer, and notes where its fields lie.
pub(super) struct Writer<'a> {
    text: &'a mut String,
    spans: &'a mut Vec<Span>,
    /// The offset of the line in `text`.
    start: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(text: &'a mut String, spans: &'a mut Vec<Span>) -> Writer<'a> {
        Writer { start: text.len(), text, spans }
    }

    /// Writes `event`. Returns its kind, if the journal keeps it.
    pub(super) fn event(mut self, event: &MailEvent<'_>) -> Option<Kind> {
        if let Some(id) = event.message() {
            self.field("", Key::Id, id).put(": ");
        }
        self.wording(event).1
    }

    fn wording(&mut self, event: &MailEvent<'_>) -> (&mut Self, Option<Kind>) {
        match *event {
            MailEvent::Connected { client } => (self.show("connect from ", client), None),
            MailEvent::ConnectionLost { client } => (self.show("lost connection from ", client), None),
            MailEvent::Disconnected { client } => (self.show("disconnect from ", client), None),
            MailEvent::HandshakeFailed { client, error } => {
                (self.show("SSL_accept error from ", client).show(": ", printable(error)), None)
            }
            MailEvent::ClientTls { client, trust, session } => {
                self.show("", OneLine(trust)).show(" TLS connection established from ", client);
                (self.show(": ", OneLine(session)), None)
            }
            MailEvent::LoginFailed { client, user } => {
                self.show("warning: ", client).put(": authentication failed: ");
                (self.field("sasl_username=", Key::User, printable(user)), None)
            }
            MailEvent::Refused { client, stage, reason, envelope, command } => {
                self.field("", Key::Id, "NOQUEUE").show(": reject: ", OneLine(stage)).show(" from ", client);
                (self.refusal(reason, envelope, command), None)
            }
            MailEvent::RefusedRecipient { .. } => {
                (self.refused_recipient(event), Some(Kind::RefusedRecipient))
            }
            MailEvent::Received { client, user, original_client, .. } => {
                let original = original_client.map(|address| Peer::new(None, address));
                self.field("client=", Key::Client, client);
                self.optional(", sasl_username=", Key::User, user.map(printable));
                (self.optional(", orig_client=", Key::OriginalClient, original), Some(Kind::Received))
            }
            MailEvent::CreatedByPanel { .. } => (self.put(BY_PANEL), Some(Kind::CreatedByPanel)),
            MailEvent::MessageIdHeader { value, .. } => (self.message_id(value), Some(Kind::MessageIdHeader)),
            MailEvent::Outgoing { customer, credential, key, .. } => {
                (self.outgoing(customer, credential, key), Some(Kind::Outgoing))
            }
            MailEvent::Signed { key, .. } => (self.signed(key), Some(Kind::Signed)),
            MailEvent::TlsPartner { domain, recipient, .. } => {
                (self.partner(domain, recipient), Some(Kind::TlsPartner))
            }
            MailEvent::Checked { spf, dkim, dmarc, author, .. } => {
                (self.checked([spf, dkim, dmarc], author), Some(Kind::Checked))
            }
            MailEvent::Active { sender, size_bytes, recipient_count, .. } => {
                self.field("from=<", Key::From, sender).field(">, size=", Key::Size, size_bytes);
                self.field(", nrcpt=", Key::RecipientCount, recipient_count);
                (self.parenthesis(|line| line.put("queue active")), Some(Kind::Active))
            }
            MailEvent::Durable { ref nodes, power, network, index, copies, .. } => {
                (self.durable(nodes, [power, network], index, copies), Some(Kind::Durable))
            }
            MailEvent::CopyKept { from, ref nodes, .. } => {
                self.datacenter("copy kept, from=", from).put(", nodes=");
                (self.span(Key::Nodes, |line| line.joined(nodes)), Some(Kind::CopyKept))
            }
            MailEvent::Copied { to, .. } => (self.datacenter("copied, keeper=", to), Some(Kind::Copied)),
            MailEvent::CopyDropped { by, .. } => {
                (self.datacenter("copy dropped, by=", by), Some(Kind::CopyDropped))
            }
            MailEvent::Adopted { from, .. } => (self.datacenter("adopted, from=", from), Some(Kind::Adopted)),
            MailEvent::Ceded { to, .. } => (self.datacenter("ceded, heir=", to), Some(Kind::Ceded)),
            MailEvent::Summary { sender, size_bytes, .. } => {
                self.field("summary, from=<", Key::From, sender);
                (self.field(">, size=", Key::Size, size_bytes), Some(Kind::Summary))
            }
            MailEvent::Acknowledged { code, text, .. } => {
                (self.acknowledged(code, text), Some(Kind::Acknowledged))
            }
            MailEvent::Envelope { greeting, ref recipients, .. } => {
                (self.put("envelope").greeting(greeting).recipients(recipients), Some(Kind::Envelope))
            }
            MailEvent::HostSkipped { host, reason, .. } => {
                (self.show("", OneLine(host)).show(" is passed over: ", printable(reason)), None)
            }
            MailEvent::HostConnected { relay, tls, wanted, grounds, .. } => {
                self.host_tls(relay, tls).show("; wanted: ", OneLine(wanted));
                (self.show(" (", OneLine(grounds)).put(")"), None)
            }
            MailEvent::Connection { tls, .. } => (self.put("connection").tls(tls), Some(Kind::Connection)),
            MailEvent::Attempt {
                protocol, recipient, relay, delays, dsn, status, decider, reply, ..
            } => {
                self.protocol(protocol).field("to=<", Key::To, recipient);
                let relay: &dyn Display = relay.as_ref().map_or(&"none", |relay| relay);
                self.field(">, relay=", Key::Relay, relay).delays(delays);
                self.field(", dsn=", Key::Dsn, OneLine(dsn)).field(", status=", Key::Status, status.word());
                (self.parenthesis(|line| line.decision(decider, reply)), Some(Kind::Attempt))
            }
            MailEvent::Paused { protocol, description, .. } => {
                (self.protocol(protocol).field("", Key::Reply, OneLine(description)), Some(Kind::Paused))
            }
            MailEvent::OperatorAct { recipient, age_s, act, operator, .. } => {
                (self.operator_act(recipient, age_s, act, operator), Some(Kind::OperatorAct))
            }
            MailEvent::Judged { result, .. } => (self.judged(result), Some(Kind::Judged)),
            MailEvent::LeftQuarantine { recipient, act, by, .. } => {
                self.field("", Key::Action, Word(act)).field(" from quarantine, to=<", Key::To, recipient);
                (self.field(">, by=", Key::By, printable(by)), Some(Kind::LeftQuarantine))
            }
            MailEvent::RemovalUnconfirmed { id, operator, error } => {
                self.show("warning: ", id).show(": removal by ", OneLine(operator));
                (self.show(" not confirmed: ", OneLine(error)), None)
            }
            MailEvent::Expired { sender, .. } => {
                self.field("from=<", Key::From, sender).field(">, status=", Key::Status, "expired");
                (self.put(", returned to sender"), Some(Kind::Expired))
            }
            MailEvent::Notice { kind, notice, .. } => {
                self.field("sender ", Key::NoticeKind, kind.word());
                (self.field(" notification: ", Key::Notice, notice), Some(Kind::Notice))
            }
            MailEvent::NoticeDiscarded { .. } => (self.put(DISCARDED), Some(Kind::NoticeDiscarded)),
            MailEvent::NoticeWithheld { .. } => (self.put(WITHHELD), Some(Kind::NoticeWithheld)),
            MailEvent::Removed { .. } => (self.put("removed"), Some(Kind::Removed)),
            MailEvent::Erased { lag_s, .. } => {
                (self.field("erased, lag=", Key::Lag, format_args!("{lag_s:.1}")), Some(Kind::Erased))
            }
            MailEvent::LinesDropped { count } => (self.show("warning: ", count).put(" lines dropped"), None),
            MailEvent::Other { text, .. } => (self.show("", OneLine(text)), Some(Kind::Other)),
        }
    }

    fn refused_recipient(&mut self, event: &MailEvent<'_>) -> &mut Self {
        let MailEvent::RefusedRecipient {
            client,
            sender: from,
            recipient: to,
            message_id,
            author,
            remedy,
            reason,
            code,
            text,
        } = *event
        else {
            return self;
        };
        self.field("NOQUEUE: refused, client=", Key::Client, client);
        self.field(", from=<", Key::From, from).field(">, to=<", Key::To, to).put(">");
        self.optional(", message-id=", Key::MessageIdHeader, message_id.map(printable));
        self.author(author).optional(", remedy=", Key::Remedy, remedy.map(Word));
        self.field(", reason=", Key::Class, Word(reason)).field(", reply=", Key::Code, code);
        self.field(" ", Key::Reply, printable(text))
    }

    fn author(&mut self, author: Option<&str>) -> &mut Self {
        let Some(author) = author else { return self };
        self.field(", author=<", Key::Author, Address::from(author)).put(">")
    }

    fn operator_act(&mut self, recipient: Address<'_>, age_s: u64, act: Act, operator: &str) -> &mut Self {
        self.field("to=<", Key::To, recipient).field(">, relay=", Key::Relay, "none");
        self.field(", delay=", Key::Delay, age_s).field(", status=", Key::Status, act.word());
        self.parenthesis(|line| line.field("by ", Key::Operator, OneLine(operator)))
    }

    fn judged(&mut self, it: FilterResult<'_>) -> &mut Self {
        self.field("judged, class=", Key::Class, Word(it.class)).field(
            ", score=",
            Key::Score,
            Word(it.score),
        );
        self.field(", rules=", Key::Rules, OneLine(it.rules)).field(
            ", action=",
            Key::Action,
            Word(it.action),
        );
        self.field(", took=", Key::Took, format_args!("{:.3}", it.took_s));
        self.field(", from=<", Key::From, it.sender).field(">, to=<", Key::To, it.recipient).put(">, ");
        self.message_id(it.message_id).field(", size=", Key::Size, it.size_bytes);
        self.optional(", unchecked=", Key::Unchecked, it.unchecked.map(OneLine))
    }

    fn greeting(&mut self, greeting: Option<Greeting<'_>>) -> &mut Self {
        let Some(greeting) = greeting else { return self };
        self.field(", helo=<", Key::Helo, Word(greeting.helo))
            .put(">")
            .tls(greeting.tls)
            .author(greeting.author)
    }

    fn refusal(
        &mut self,
        reason: RefusalReason<'_>,
        envelope: Option<RefusedEnvelope<'_>>,
        command: Option<&str>,
    ) -> &mut Self {
        match reason {
            RefusalReason::Reply(code, text) => self.show(": ", code).show(" ", printable(text)),
            RefusalReason::HangUp => self.put(": closed without a reply"),
            RefusalReason::BadProxyHeader(fault) => self.show(": ", printable(fault)),
        };
        if envelope.is_some() || command.is_some() {
            self.put(";");
        }
        if let Some(RefusedEnvelope { sender, recipient, is_encrypted, helo }) = envelope {
            for (before, key, address) in [(" from=<", Key::From, sender), (" to=<", Key::To, recipient)] {
                if let Some(address) = address {
                    self.field(before, key, printable(&address.to_string())).put(">");
                }
            }
            self.field(" proto=", Key::Proto, if is_encrypted { "ESMTPS" } else { "ESMTP" });
            self.field(" helo=<", Key::Helo, printable(helo)).put(">");
        }
        if let Some(command) = command {
            self.field(" command=\"", Key::Command, OneLine(command)).put("\"");
        }
        self
    }

    fn outgoing(&mut self, customer: &str, credential: &str, key: &str) -> &mut Self {
        self.field("outgoing, customer=", Key::Customer, Word(customer));
        self.field(", credential=", Key::Credential, Word(credential)).field(
            ", signed=",
            Key::Signed,
            Word(key),
        )
    }

    fn partner(&mut self, domain: &str, recipient: impl Display) -> &mut Self {
        self.field("TLS partner=", Key::Partner, Word(domain)).field(", to=<", Key::To, recipient).put(">")
    }

    fn signed(&mut self, key: &str) -> &mut Self {
        self.field("signed=", Key::Signed, Word(key))
    }

    fn checked(&mut self, [spf, dkim, dmarc]: [&str; 3], author: &str) -> &mut Self {
        self.field("sender checked, spf=", Key::Spf, Word(spf)).field(", dkim=", Key::Dkim, Word(dkim));
        self.field(", dmarc=", Key::Dmarc, Word(dmarc))
            .field(", author=<", Key::Author, Word(author))
            .put(">")
    }

    fn message_id(&mut self, value: &str) -> &mut Self {
        let (open, rest) = value.split_at(usize::from(value.starts_with('<')));
        let (bare, close) = rest.split_at(if open.is_empty() { rest.len() } else { closing_bracket(rest) });
        self.put("message-id=").span(Key::MessageIdHeader, |line| {
            line.field(open, Key::BareMessageId, OneLine(bare)).show("", OneLine(close))
        })
    }

    fn durable(
        &mut self,
        nodes: &[u64],
        [power, network]: [&str; 2],
        index: u64,
        copies: Option<&str>,
    ) -> &mut Self {
        self.put("durable, nodes=").span(Key::Nodes, |line| line.joined(nodes));
        self.field(", power=", Key::Power, OneLine(power));
        self.field(", network=", Key::Network, OneLine(network));
        self.field(", index=", Key::Index, index).optional(", copies=", Key::Copies, copies.map(OneLine))
    }

    fn acknowledged(&mut self, code: u16, text: &str) -> &mut Self {
        self.field("acknowledged, reply=", Key::Code, code);
        self.parenthesis(|line| line.show("", code).field(" ", Key::Reply, OneLine(text)))
    }

    fn datacenter(&mut self, before: &str, name: &str) -> &mut Self {
        self.field(before, Key::Datacenter, OneLine(name))
    }

    fn joined(&mut self, nodes: &[u64]) -> &mut Self {
        for (at, node) in nodes.iter().enumerate() {
            self.show(if at == 0 { "" } else { "+" }, node);
        }
        self
    }

    fn recipients(&mut self, recipients: &[Address<'_>]) -> &mut Self {
        for recipient in recipients {
            self.field(", to=<", Key::To, recipient).put(">");
        }
        self
    }

    fn tls(&mut self, tls: Option<&str>) -> &mut Self {
        self.field(", tls=", Key::Tls, OneLine(tls.unwrap_or("none")))
    }

    fn host_tls(&mut self, relay: impl Display, tls: HostTls<'_>) -> &mut Self {
        match tls {
            HostTls::Established { trust, session } => {
                self.show("", OneLine(trust)).show(" TLS connection established to ", relay);
                self.show(": ", OneLine(session))
            }
            HostTls::Absent { offer, error } => {
                self.show("No TLS connection to ", relay).show(": ", OneLine(offer));
                match error {
                    Some(error) => self.show(" (", printable(error)).put(")"),
                    None => self,
                }
            }
        }
    }

    /// Notes the protocol, which the text does not show.
    fn protocol(&mut self, protocol: Protocol) -> &mut Self {
        self.optional("", Key::Lmtp, (protocol == Protocol::Lmtp).then_some(""))
    }

    fn delays(&mut self, Delays { total_s, queued_s, connect_s, transaction_s }: Delays) -> &mut Self {
        self.field(", delay=", Key::Delay, format_args!("{total_s:.2}"));
        self.field(
            ", delays=",
            Key::Delays,
            format_args!("{queued_s:.2}/0/{connect_s:.2}/{transaction_s:.2}"),
        )
    }

    fn decision(&mut self, decider: Decider<'_>, reply: &str) -> &mut Self {
        let start = self.text.len();
        let mut chars_max = TEXT_CHARS_MAX;
        match decider {
            Decider::Delivery => {}
            Decider::Lifetime => _ = self.field("", Key::Expiry, EXPIRY_PREFIX),
            Decider::Operator(name) => {
                self.field("by ", Key::Operator, printable(name)).put(": ");
                chars_max = chars_max.saturating_sub(self.text.len() - start);
            }
        }
        self.field("", Key::Reply, Printable(reply, chars_max))
    }

    /// Writes the final parentheses around what `write` writes.
    fn parenthesis(&mut self, write: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        self.put(" (").span(Key::Text, write).put(")")
    }

    fn put(&mut self, words: &'static str) -> &mut Self {
        self.text.push_str(words);
        self
    }

    /// Writes a value that is no field of the JSON log or the journal.
    fn show(&mut self, before: &str, value: impl Display) -> &mut Self {
        self.text.push_str(before);
        write!(self.text, "{value}").expect("writing to a String does not fail");
        self
    }

    fn field(&mut self, before: &str, key: Key, value: impl Display) -> &mut Self {
        self.text.push_str(before);
        self.span(key, |line| line.show("", value))
    }

    fn optional(&mut self, before: &str, key: Key, value: Option<impl Display>) -> &mut Self {
        match value {
            Some(value) => self.field(before, key, value),
            None => self,
        }
    }

    /// Notes what `write` writes as the field `key`.
    fn span(&mut self, key: Key, write: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        let start = self.text.len() - self.start;
        write(self);
        self.spans.push(Span { key, start, end: self.text.len() - self.start });
        self
    }
}

fn printable(text: &str) -> Printable<'_> {
    Printable(text, TEXT_CHARS_MAX)
}

/// Finds the `>` that closes a Message-ID; `text` starts after the `<`. A quoted `>` is part of the
/// Message-ID (RFC 5322 §4.5.4).
fn closing_bracket(text: &str) -> usize {
    let mut quoted = false;
    let mut escaped = false;
    for (at, octet) in text.bytes().enumerate() {
        match octet {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b'>' if !quoted => return at,
            _ => {}
        }
    }
    text.len()
}

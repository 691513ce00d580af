//! Pure. The values in the fields of mail events, and their spelling in the log.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use holdfast_core::smtp::address::{Mailbox, ReversePath};

/// Most characters of a stranger's text in one field.
pub(super) const TEXT_CHARS_MAX: usize = 500;
/// The words before the last reply of an expired recipient.
pub const EXPIRY_PREFIX: &str = "delivery time expired; last: ";
/// The value of `copies=` for a message that a cluster took while it stood alone.
pub const NO_COPIES: &str = "none";
/// The value of `copies=` for a message that was settled before a keeper had all of it.
pub const COPIES_NOT_NEEDED: &str = "not-needed";

/// Declares an enum whose variants each have one word in the log.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$about])* $variant,)*
        }

        impl $name {
            /// Returns the word in the log.
            pub fn word(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)*
                }
            }

            /// Returns the variant that has `word`.
            pub fn from_word(word: &str) -> Option<$name> {
                match word {
                    $($word => Some($name::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

words! {
    /// The service name in a log line.
    Service {
        /// Sessions of clients.
        Smtpd = "smtpd",
        /// Message data.
        Cleanup = "cleanup",
        /// The queue.
        Qmgr = "qmgr",
        /// Deliveries.
        Smtp = "smtp",
        /// Deliveries over LMTP.
        Lmtp = "lmtp",
        /// Delivery status notifications.
        Bounce = "bounce",
        /// Durability.
        Cluster = "cluster",
        /// Erasure.
        Erase = "erase",
        /// Details for the trace journal alone. The output does not get these lines.
        Trace = "trace",
    }
}

words! {
    /// The result of an attempt.
    Status {
        /// The host took the message.
        Sent = "sent",
        /// The recipient is tried again.
        Deferred = "deferred",
        /// The recipient has failed.
        Bounced = "bounced",
    }
}

words! {
    /// An operator's change that sends no DSN.
    Act {
        /// The recipient gets no mail.
        Removed = "removed",
        /// The recipient waits for a release.
        Held = "held",
        /// The recipient's hold has ended.
        Released = "released",
    }
}

words! {
    /// The news in a DSN.
    NoticeKind {
        /// Recipients have failed.
        NonDelivery = "non-delivery",
        /// Recipients were delivered or relayed.
        Success = "delivery status",
        /// Recipients still wait.
        Delay = "delay",
    }
}

/// The end of an attempt's reply if the host got the whole message and did not answer.
pub const UNANSWERED: &str = "sent and not answered, it may be sent more than once";

/// A sender or recipient. It may be empty, or malformed in a refusal. Displays as the log spells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Address<'a> {
    /// The part before the last `@`, or all of an address without one.
    pub local: &'a str,
    /// The part after the last `@`.
    pub domain: Option<&'a str>,
}

impl<'a> From<&'a str> for Address<'a> {
    fn from(text: &'a str) -> Self {
        let (local, domain) = text.rsplit_once('@').map_or((text, None), |(left, right)| (left, Some(right)));
        Address { local, domain }
    }
}

impl<'a> From<&'a Mailbox> for Address<'a> {
    fn from(mailbox: &'a Mailbox) -> Self {
        Address { local: mailbox.local(), domain: Some(mailbox.domain()) }
    }
}

impl<'a> From<&'a ReversePath> for Address<'a> {
    fn from(path: &'a ReversePath) -> Self {
        path.0.as_ref().map(Address::from).unwrap_or_default()
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Word(self.local).fmt(f)?;
        let Some(domain) = self.domain else { return Ok(()) };
        f.write_str("@")?;
        Word(domain).fmt(f)
    }
}

/// An SMTP client. Displays as `name[address]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer<'a> {
    /// The host name, or `unknown`.
    pub name: &'a str,
    /// The address.
    pub address: IpAddr,
}

impl<'a> Peer<'a> {
    /// Names a client whose host name may be unknown.
    pub fn new(name: Option<&'a str>, address: IpAddr) -> Peer<'a> {
        Peer { name: name.unwrap_or("unknown"), address }
    }

    pub(super) fn parse(text: &'a str) -> Option<Peer<'a>> {
        let (name, address) = text.strip_suffix(']')?.rsplit_once('[')?;
        Some(Peer { name, address: address.parse().ok()? })
    }
}

impl fmt::Display for Peer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]", OneLine(self.name), self.address)
    }
}

/// A host that mail goes to. Displays as `name[address]:port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relay<'a> {
    /// The host name.
    pub name: &'a str,
    /// The address and port.
    pub address: SocketAddr,
}

impl<'a> Relay<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Relay<'a>> {
        let (host, port) = text.rsplit_once(':')?;
        let Peer { name, address } = Peer::parse(host)?;
        Some(Relay { name, address: SocketAddr::new(address, port.parse().ok()?) })
    }
}

impl fmt::Display for Relay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]:{}", OneLine(self.name), self.address.ip(), self.address.port())
    }
}

/// The way a refused client was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason<'a> {
    /// A reply, by its code and text.
    Reply(u16, &'a str),
    /// The connection was closed, because the outcome is unknown.
    HangUp,
    /// The connection was closed, because its PROXY header has this fault.
    BadProxyHeader(&'a str),
}

/// The session and envelope of a refused command or message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefusedEnvelope<'a> {
    /// The sender; `None` outside a transaction.
    pub sender: Option<Address<'a>>,
    /// The recipient of a refused RCPT. It is empty at MAIL, DATA and BDAT, and otherwise `None`.
    pub recipient: Option<Address<'a>>,
    /// True within TLS.
    pub is_encrypted: bool,
    /// The name in EHLO or HELO.
    pub helo: &'a str,
}

/// The session in which a message arrived, and what only that session knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting<'a> {
    /// The name in EHLO or HELO.
    pub helo: &'a str,
    /// Protocol and cipher; `None` without TLS.
    pub tls: Option<&'a str>,
    /// The address in From.
    pub author: Option<&'a str>,
}

/// The encryption of a connection to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostTls<'a> {
    /// The connection is encrypted.
    Established {
        /// The rating of the host's certificate.
        trust: &'a str,
        /// Protocol and cipher.
        session: &'a str,
    },
    /// The connection is in plaintext.
    Absent {
        /// Whether the host offered TLS, in words.
        offer: &'a str,
        /// The failure of the handshake.
        error: Option<&'a str>,
    },
}

/// The times of an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Delays {
    /// Time since the arrival. The journal rounds it apart from its three parts.
    pub total_s: f64,
    /// Time in the queue.
    pub queued_s: f64,
    /// Time to connect.
    pub connect_s: f64,
    /// Time of the transaction.
    pub transaction_s: f64,
}

/// The cause of a recipient's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decider<'a> {
    /// A host's reply, or the failure to get one.
    Delivery,
    /// The end of the message's lifetime. The reply is that of the last attempt.
    Lifetime,
    /// The operator of this name. The reply is the operator's reason.
    Operator(&'a str),
}

/// Writes `text` with `?` for each character that is not `is_kept`.
fn write_replaced(f: &mut fmt::Formatter<'_>, mut text: &str, is_kept: impl Fn(char) -> bool) -> fmt::Result {
    while let Some((at, replaced)) = text.char_indices().find(|(_, c)| !is_kept(*c)) {
        f.write_str(&text[..at])?;
        f.write_str("?")?;
        text = &text[at + replaced.len_utf8()..];
    }
    f.write_str(text)
}

/// Displays a stranger's text as printable ASCII, cut after the given number of characters.
pub(super) struct Printable<'a>(pub(super) &'a str, pub(super) usize);

impl fmt::Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Printable(text, chars_max) = *self;
        let cut = (text.len() > chars_max).then(|| text.char_indices().nth(chars_max)).flatten();
        write_replaced(f, cut.map_or(text, |(at, _)| &text[..at]), |c| matches!(c, ' '..='~'))
    }
}

/// Displays a part of an address, so that a quoted one (RFC 5321 §4.1.2) looks like no later field.
pub(super) struct Word<'a>(pub(super) &'a str);

impl fmt::Display for Word<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_replaced(f, self.0, |c| match c {
            '<' | '>' | '(' | ')' => false,
            '!'..='~' => true,
            _ => !c.is_whitespace() && !c.is_control(),
        })
    }
}

/// Displays text without its line breaks, after which it could pass for a line of its own.
pub(super) struct OneLine<'a>(pub(super) &'a str);

impl fmt::Display for OneLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match memchr::memchr2(b'\r', b'\n', self.0.as_bytes()) {
            None => f.write_str(self.0),
            Some(_) => write_replaced(f, self.0, |c| !matches!(c, '\r' | '\n')),
        }
    }
}

/// Makes untrusted text safe for a log line: printable and bounded.
pub fn sanitize(text: &str) -> String {
    Printable(text, TEXT_CHARS_MAX).to_string()
}

/// Spells an address as the mail log does.
pub fn address_for_log(address: impl fmt::Display) -> String {
    Word(&address.to_string()).to_string()
}

/// Removes the angle brackets around `text`, if it has any.
pub fn unbracket(text: &str) -> &str {
    text.strip_prefix('<').and_then(|inner| inner.strip_suffix('>')).unwrap_or(text)
}

/// The filter's result for one recipient.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FilterResult<'a> {
    /// The word of the class.
    pub class: &'a str,
    /// The score, or `none`.
    pub score: &'a str,
    /// The names of the rules, joined by `+`, or `none`.
    pub rules: &'a str,
    /// `deliver`, `quarantine` or `refuse`.
    pub action: &'a str,
    /// The time for the scans.
    pub took_s: f64,
    /// The envelope sender.
    pub sender: Address<'a>,
    /// The recipient.
    pub recipient: Address<'a>,
    /// The `Message-ID` header; `<>` without one.
    pub message_id: &'a str,
    /// The message's size.
    pub size_bytes: u64,
    /// The reason why the scanners have not seen all of it.
    pub unchecked: Option<&'a str>,
}

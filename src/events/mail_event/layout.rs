//! Pure. The layout of a line: the kind of its event, and the place of each field.
//!
//! The journal keeps a layout as a line of its own, such as `=Fl30+3`:
//!
//! | part | form |
//! | --- | --- |
//! | mark | `=` |
//! | kind | the letter of a [`Kind`] |
//! | each field | the letter of a [`Key`], its offset in the line, `+`, its length; decimal, in bytes |
//!
//! Letters are stored, so none may change its meaning. A reader passes over unknown keys.

/// The first byte of a layout.
pub(super) const MARK: u8 = b'=';

/// Declares [`Kind`] with the letter of each variant.
macro_rules! kinds {
    ($($variant:ident = $letter:literal,)*) => {
        /// The variant of an event that the journal keeps.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(crate) enum Kind {
            $($variant = $letter,)*
        }

        impl Kind {
            /// True if events of this kind name recipients.
            pub(crate) fn names_recipients(self) -> bool {
                use Kind::{Attempt, Envelope, Judged, LeftQuarantine, OperatorAct, RefusedRecipient, TlsPartner};
                matches!(self, Envelope | Attempt | OperatorAct | Judged | LeftQuarantine | RefusedRecipient | TlsPartner)
            }

            /// Returns the kind that `layout` names; `Other` for one of a later version.
            pub(super) fn of(layout: &str) -> Kind {
                match layout.as_bytes().get(1) {
                    $(Some($letter) => Kind::$variant,)*
                    _ => Kind::Other,
                }
            }
        }
    };
}

kinds! {
    Received = b'R',
    CreatedByPanel = b'P',
    MessageIdHeader = b'M',
    Active = b'Q',
    Durable = b'D',
    Acknowledged = b'K',
    Envelope = b'E',
    Connection = b'C',
    Attempt = b'A',
    Paused = b'T',
    OperatorAct = b'O',
    Expired = b'X',
    Notice = b'N',
    NoticeDiscarded = b'U',
    NoticeWithheld = b'W',
    Removed = b'S',
    Erased = b'F',
    CopyKept = b'G',
    Copied = b'H',
    CopyDropped = b'I',
    Adopted = b'J',
    Ceded = b'L',
    Summary = b'B',
    Checked = b'V',
    Outgoing = b'Y',
    Signed = b's',
    TlsPartner = b'p',
    Judged = b'j',
    LeftQuarantine = b'q',
    RefusedRecipient = b'r',
    Other = b'Z',
}

/// A field of a line. The journal stores those that have a letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Key {
    Id,
    /// A Message-ID without its brackets.
    BareMessageId,
    Command,
    Proto,
    /// All that the final parentheses hold.
    Text,
    /// The address in From, or its domain.
    Author = b'A',
    Action = b'N',
    /// The one who took a recipient out of the quarantine.
    By = b'B',
    Class = b'F',
    Rules = b'E',
    Score = b'O',
    Took = b'T',
    Client = b'c',
    Code = b'k',
    Copies = b'C',
    Credential = b'R',
    Customer = b'U',
    /// The other cluster in an event of a fleet.
    Datacenter = b'D',
    Delay = b'd',
    Delays = b'y',
    Dkim = b'K',
    /// The DNS name of the key with which we signed.
    Signed = b'G',
    Partner = b'P',
    Dmarc = b'M',
    Dsn = b'q',
    /// Present if the lifetime decided an attempt.
    Expiry = b'a',
    From = b'f',
    Helo = b'g',
    Index = b'i',
    Lag = b'l',
    /// Present, and empty, if the protocol is LMTP.
    Lmtp = b'L',
    MessageIdHeader = b'm',
    Network = b'w',
    Nodes = b'h',
    Notice = b'j',
    NoticeKind = b'v',
    Operator = b'b',
    OriginalClient = b'o',
    Power = b'p',
    RecipientCount = b'n',
    Relay = b'r',
    Remedy = b'Y',
    /// A reply's text, or another reason.
    Reply = b'x',
    Size = b's',
    Spf = b'S',
    Status = b'z',
    Tls = b'e',
    To = b't',
    Unchecked = b'H',
    User = b'u',
}

impl Key {
    /// Returns the field's key in the JSON log, if it has one.
    pub(super) fn json(self) -> Option<&'static str> {
        Some(match self {
            Key::Id => "id",
            Key::BareMessageId => "message-id",
            Key::Command => "command",
            Key::Proto => "proto",
            Key::Text => "text",
            Key::Author => "author",
            Key::Action => "action",
            Key::By => "by",
            Key::Class => "class",
            Key::Rules => "rules",
            Key::Score => "score",
            Key::Took => "took",
            Key::Dkim => "dkim",
            Key::Signed => "signed",
            Key::Partner => "partner",
            Key::Credential => "credential",
            Key::Customer => "customer",
            Key::Dmarc => "dmarc",
            Key::Spf => "spf",
            Key::Client => "client",
            Key::Code => "reply",
            Key::Copies => "copies",
            Key::Datacenter => "datacenter",
            Key::Delay => "delay",
            Key::Delays => "delays",
            Key::Dsn => "dsn",
            Key::From => "from",
            Key::Helo => "helo",
            Key::Index => "index",
            Key::Lag => "lag",
            Key::Network => "network",
            Key::Nodes => "nodes",
            Key::OriginalClient => "orig_client",
            Key::Power => "power",
            Key::RecipientCount => "nrcpt",
            Key::Relay => "relay",
            Key::Size => "size",
            Key::Status => "status",
            Key::To => "to",
            Key::Unchecked => "unchecked",
            Key::User => "sasl_username",
            Key::Expiry
            | Key::Lmtp
            | Key::MessageIdHeader
            | Key::Notice
            | Key::NoticeKind
            | Key::Operator
            | Key::Remedy
            | Key::Reply
            | Key::Tls => return None,
        })
    }
}

/// The place of a field, in bytes from the start of its line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) key: Key,
    pub(super) start: usize,
    pub(super) end: usize,
}

/// Appends the layout of a line to `out`.
pub(super) fn write(kind: Kind, spans: &[Span], out: &mut String) {
    out.push(MARK.into());
    out.push((kind as u8).into());
    for span in spans.iter().filter(|span| (span.key as u8).is_ascii_alphabetic()) {
        out.push((span.key as u8).into());
        push_number(span.start, out);
        out.push('+');
        push_number(span.end - span.start, out);
    }
}

/// Appends `number` in decimal. `write!` would take several times as long, under the feed's lock.
fn push_number(number: usize, out: &mut String) {
    if number >= 10 {
        push_number(number / 10, out);
    }
    out.push((b'0' + (number % 10) as u8).into());
}

/// The fields of a stored line, each with the letter of its key.
#[derive(Default)]
pub(super) struct Fields<'a>(Vec<(u8, &'a str)>);

impl<'a> Fields<'a> {
    /// Cuts the fields out of `line`. Returns `None` if `layout` does not fit it.
    pub(super) fn cut(line: &'a str, layout: &str) -> Option<Fields<'a>> {
        let mut fields = Vec::with_capacity(8);
        let mut rest = layout.get(2..)?;
        while let Some(letter) = rest.bytes().next() {
            let (start, after) = take_number(rest.get(1..)?)?;
            let (length, after) = take_number(after.strip_prefix('+')?)?;
            fields.push((letter, line.get(start..)?.get(..length)?));
            rest = after;
        }
        Some(Fields(fields))
    }

    pub(super) fn add(&mut self, key: Key, value: &'a str) {
        self.0.push((key as u8, value));
    }

    pub(super) fn all(&self, key: Key) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(letter, _)| *letter == key as u8).map(|(_, value)| *value)
    }

    pub(super) fn get(&self, key: Key) -> Option<&'a str> {
        self.all(key).next()
    }
}

fn take_number(text: &str) -> Option<(usize, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

//! Pure. Composes DSNs: multipart/report (RFC 6522) with a delivery status (RFC 3464), marked
//! `Auto-Submitted` (RFC 3834 §5).
//!
//! A DSN returns the original header. It returns the body only on request (RFC 3461 §4.3), and
//! only if the message is short and not confidential. A DSN is valid mail whatever it quotes: an
//! invalid header is repaired, and an invalid body is left out.
//!
//! Header lines above 998 octets are folded. A body with such a line, a NUL or a bare line end is
//! invalid. `In-Reply-To` and `References` name the original message.

use super::message::{Message, MessageId};
use super::quoting::{cut_point, fold, has_valid_lines, message_id, valid_header};
use crate::smtp::dsn_options::{Ret, typed};

/// Octets of the original header that a notice carries at the most.
pub const HEADER_BYTES_MAX: usize = 32 << 10;

/// Octets of a message that is returned whole; of a longer one it is the header. A notice is one entry of the log.
pub const WHOLE_BYTES_MAX: usize = 100 << 10;

/// Lines of a field by which a message is known.
const IDENTIFYING_LINES_MAX: usize = 3;

/// Octets of each of them.
const IDENTIFYING_LINE_BYTES_MAX: usize = 200;

/// Recipients that one notice tells of at the most, so that it fits into an entry of the log.
pub const RECIPIENTS_NAMED_MAX: usize = 50;

/// The status of what was given up for its age (RFC 3463 §3.5).
pub const EXPIRED: &str = "5.4.7";

/// What a notice tells of (RFC 3464 §2.3.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DsnAction {
    /// They are given up.
    Failed,
    /// They were handed to a host that does not tell senders what becomes of mail (RFC 3461 §5.2.2).
    Relayed,
    /// They are in the mailboxes of a mail store.
    Delivered,
    /// They have to wait.
    Delayed,
    /// Their server has rejected them, and they wait for its administrator.
    Kept,
}

/// A recipient that the notice is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DsnRecipient {
    /// The address.
    pub address: String,
    /// The original address with its type, if the sender gave one.
    pub original: Option<String>,
    /// Enhanced status code (RFC 3463).
    pub status: String,
    /// The destination that answered, if one did.
    pub remote: Option<String>,
    /// Its words, or ours.
    pub reply: String,
    /// Whether a host said them, be it some time ago.
    pub is_hosts_word: bool,
    /// Until when it is tried, as an RFC 5322 date, if it is.
    pub until: Option<String>,
}

/// What a notice needs to know beside the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DsnContext<'a> {
    /// The notice's own id.
    pub id: MessageId,
    /// Name of the reporting host.
    pub hostname: &'a str,
    /// RFC 5322 date.
    pub date: &'a str,
    /// When the message arrived, as an RFC 5322 date.
    pub arrival: &'a str,
    /// Whether the message's text is for nobody but its recipients.
    pub confidential: bool,
}

/// The octets of the notice to `to`, with the first octets of the message as `original`.
pub fn compose(
    setting: &DsnContext<'_>,
    action: DsnAction,
    message: &Message,
    to: &str,
    recipients: &[DsnRecipient],
    original: &[u8],
) -> Vec<u8> {
    let DsnContext { id, hostname, date, arrival, confidential } = setting;
    let boundary = format!("{id}.{}", message.id);
    let asks_for_all = message.envelope.extensions.dsn.ret == Some(Ret::Full);
    let header = header_of(original);
    let body = &original[header.len()..];
    let is_whole = asks_for_all
        && action == DsnAction::Failed
        && !confidential
        && original.len() as u64 == message.size
        && original.len() <= WHOLE_BYTES_MAX
        && has_valid_lines(body);
    let mut returned = valid_header(header);
    returned.extend_from_slice(if is_whole { body } else { b"" });
    let thread = message_id(header).map(|id| format!("In-Reply-To: {id}\r\nReferences: {id}\r\n"));
    let thread = thread.unwrap_or_default();
    let mut text = format!("This is the mail system at host {hostname}.\r\n\r\n{}\r\n\r\n", action.words());
    for told in recipients {
        let last =
            if told.status == EXPIRED { "\r\n    Its time is over. The last that was said:" } else { "" };
        text += &format!("<{}>:{last}\r\n    {}\r\n\r\n", told.address, fold(&told.reply));
    }
    let mut out = format!(
        "Date: {date}\r\nFrom: Mail Delivery System <MAILER-DAEMON@{hostname}>\r\nTo: <{to}>\r\n\
         Subject: {}\r\nMessage-ID: <{id}@{hostname}>\r\n{thread}\
         Auto-Submitted: auto-replied\r\nMIME-Version: 1.0\r\n\
         Content-Type: multipart/report; report-type=delivery-status;\r\n boundary=\"{boundary}\"\r\n{}\r\n\
         This is a MIME-encapsulated message.\r\n\r\n--{boundary}\r\n\
         Content-Description: Notification\r\n\
         Content-Type: text/plain; charset={}\r\n{}\r\n{text}",
        action.subject(),
        encoding(text.is_ascii() && returned.is_ascii()),
        if text.is_ascii() { "us-ascii" } else { "utf-8" },
        encoding(text.is_ascii()),
    );
    out += &format!(
        "--{boundary}\r\nContent-Description: Delivery report\r\nContent-Type: message/delivery-status\r\n\r\n\
         Reporting-MTA: dns; {hostname}\r\nX-Holdfast-Queue-ID: {}\r\nArrival-Date: {arrival}\r\n",
        message.id
    );
    if let Some(envelope_id) = message.envelope.extensions.dsn.envelope_id() {
        out += &format!("Original-Envelope-Id: {envelope_id}\r\n");
    }
    for told in recipients {
        out += "\r\n";
        if let Some(original) = &told.original {
            out += &format!("Original-Recipient: {original}\r\n");
        }
        out += &format!(
            "Final-Recipient: {}\r\nAction: {}\r\nStatus: {}\r\n",
            typed(&told.address),
            action.word(),
            told.status
        );
        if let Some(remote) = &told.remote {
            // An address is written as a literal (RFC 3461 §9.3).
            let literal = remote.parse::<std::net::IpAddr>().map(|address| match address {
                std::net::IpAddr::V4(v4) => format!("[{v4}]"),
                std::net::IpAddr::V6(v6) => format!("[IPv6:{v6}]"),
            });
            out += &format!("Remote-MTA: dns; {}\r\n", literal.as_ref().unwrap_or(remote));
        }
        if told.is_hosts_word {
            // A delivery status is ASCII (RFC 3464 §2.1). The first part has the exact words.
            let reply = told.reply.replace(|c: char| !c.is_ascii(), "?");
            out += &format!("Diagnostic-Code: smtp; {}\r\n", fold(&reply));
        }
        if let Some(until) = &told.until {
            out += &format!("Will-Retry-Until: {until}\r\n");
        }
    }
    // RFC 6533 §5, §6: the types of what may be beyond ASCII.
    let (description, kind) = match (is_whole, message.envelope.extensions.utf8_header) {
        (true, false) => ("Undelivered Message", "message/rfc822"),
        (true, true) => ("Undelivered Message", "message/global"),
        (false, false) => ("Message Headers", "text/rfc822-headers"),
        (false, true) => ("Message Headers", "message/global-headers"),
    };
    out += &format!(
        "\r\n--{boundary}\r\nContent-Description: {description}\r\nContent-Type: {kind}\r\n{}\r\n",
        encoding(returned.is_ascii())
    );
    // Addresses and envelope ids grow when they are escaped.
    let mut out = valid_header(out.as_bytes());
    out.extend_from_slice(&returned);
    out.extend_from_slice(format!("\r\n--{boundary}--\r\n").as_bytes());
    out
}

impl DsnAction {
    /// True if the recipients are still pending.
    pub fn is_delay(self) -> bool {
        matches!(self, DsnAction::Delayed | DsnAction::Kept)
    }

    fn word(self) -> &'static str {
        match self {
            DsnAction::Failed => "failed",
            DsnAction::Relayed => "relayed",
            DsnAction::Delivered => "delivered",
            DsnAction::Delayed | DsnAction::Kept => "delayed",
        }
    }

    fn subject(self) -> &'static str {
        match self {
            DsnAction::Failed => "Undelivered Mail Returned to Sender",
            DsnAction::Relayed | DsnAction::Delivered => "Successful Mail Delivery Report",
            DsnAction::Delayed => "Delayed Mail (still being tried)",
            DsnAction::Kept => "Delayed Mail (rejected, and kept for another attempt)",
        }
    }

    fn words(self) -> &'static str {
        match self {
            DsnAction::Failed => {
                "Your message could not be delivered to one or more recipients. What is\r\n\
                 returned of it is attached below."
            }
            DsnAction::Relayed => {
                "Your message was handed to the mail servers of these recipients, as you\r\n\
                 asked to be told. These servers do not say what becomes of it, so you may\r\n\
                 still hear of a failure, but not of the delivery."
            }
            DsnAction::Delivered => {
                "Your message was delivered to the mailboxes of these recipients, as you\r\n\
                 asked to be told."
            }
            DsnAction::Delayed => {
                "Your message could not be delivered yet. You need not send it again: it\r\n\
                 waits here, and is delivered as soon as that is possible."
            }
            DsnAction::Kept => {
                "Your message has not arrived, because the recipient's mail server has\r\n\
                 rejected it. We keep it, so that the server's administrator can have it\r\n\
                 delivered again. If nobody acts on it in time, it is returned to you.\r\n\
                 If it is urgent, reach the recipient another way."
            }
        }
    }
}

/// How a part is encoded, if that has to be said (RFC 2045 §6.1).
fn encoding(is_ascii: bool) -> &'static str {
    if is_ascii { "" } else { "Content-Transfer-Encoding: 8bit\r\n" }
}

/// The header of a message: up to the first empty line, in whole lines, within the bound.
fn header_of(original: &[u8]) -> &[u8] {
    let window = &original[..original.len().min(HEADER_BYTES_MAX)];
    if let Some(end) = memchr::memmem::find(window, b"\r\n\r\n") {
        return &window[..end + 2];
    }
    memchr::memmem::rfind(window, b"\r\n").map_or(b"", |end| &window[..end + 2])
}

/// What a message is known by: these fields of its header, each line cut after 200 octets.
pub fn identifying_headers(original: &[u8]) -> Vec<u8> {
    let is_field = |line: &[u8]| {
        let names = ["from:", "to:", "date:", "subject:", "message-id:"];
        names
            .iter()
            .any(|name| line.get(..name.len()).is_some_and(|own| own.eq_ignore_ascii_case(name.as_bytes())))
    };
    let mut wanted = 0;
    let lines = header_of(original).split(|octet| *octet == b'\n').filter(|line| {
        // A field goes on in lines that begin with a blank (RFC 5322 §2.2.3).
        wanted = match line.starts_with(b" ") || line.starts_with(b"\t") {
            true => wanted.max(1) - 1,
            false if is_field(line) => IDENTIFYING_LINES_MAX,
            false => 0,
        };
        wanted > 0
    });
    let lines = lines.take(10 * IDENTIFYING_LINES_MAX);
    let cut = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    cut.flat_map(|line| [&line[..cut_point(line, IDENTIFYING_LINE_BYTES_MAX)], b"\r\n"].concat()).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::LogIndex;

    use super::*;
    use crate::queue::message::{ClusterTime, Envelope, Extensions, Recipient};
    use crate::smtp::address::{Mailbox, ReversePath};
    use crate::smtp::dsn_options::DsnOptions;

    #[test]
    fn a_notice_carries_the_header_in_whole_lines() {
        assert_eq!(header_of(b"A: 1\r\nB: 2\r\n\r\nsecret"), b"A: 1\r\nB: 2\r\n");
        assert_eq!(header_of(b"A: 1\r\nB: cut of"), b"A: 1\r\n");
        assert_eq!(header_of(b"no line at all"), b"");
    }

    #[test]
    fn a_message_is_known_by_few_lines() {
        let long =
            format!("Received: x\r\nSUBJECT: {}\r\n more\r\nFrom: a\r\n\r\nTo: b\r\n", "s".repeat(1000));
        let known = String::from_utf8(identifying_headers(long.as_bytes())).unwrap();
        assert_eq!(known, format!("SUBJECT: {}\r\n more\r\nFrom: a\r\n", "s".repeat(191)));
    }

    fn told(ret: Option<Ret>, confidential: bool, action: DsnAction, original: &[u8]) -> String {
        let dsn = DsnOptions { ret, envid: Some("Q+2B1".into()) };
        let utf8_header = !header_of(original).is_ascii();
        let envelope = Envelope {
            sender: ReversePath(Some(Mailbox::parse("s@o.example").unwrap())),
            recipients: vec![Recipient::new(
                Mailbox::parse_international("\u{fc}@d.example").unwrap(),
                false,
            )],
            eight_bit: false,
            arrival_unix_s: 0,
            confidential,
            extensions: Extensions { utf8_header, dsn, ..Extensions::default() },
        };
        let accepted = (1, LogIndex(1));
        let bodies = vec![LogIndex(1)];
        let id = MessageId::new(ClusterTime(1), 1, 1, 1);
        let message = Message { id, envelope, size: original.len() as u64, accepted, bodies };
        let told = DsnRecipient {
            address: "\u{fc}@d.example".into(),
            original: Some("rfc822; old@d.example".into()),
            status: "5.1.1".into(),
            remote: Some("mx.d.example".into()),
            is_hosts_word: true,
            reply: "550 5.1.1 nobody".into(),
            until: None,
        };
        let setting = DsnContext { id, hostname: "mx.example", date: "now", arrival: "then", confidential };
        let octets = compose(&setting, action, &message, "s@o.example", &[told], original);
        String::from_utf8(octets).unwrap()
    }

    /// RFC 3461 §4.3: the text comes back only from a failure, and only to who asks for it; and from no listener that requires TLS.
    #[test]
    fn what_is_returned_of_a_message() {
        let mail = b"Subject: x\r\n\r\nsecret\r\n";
        for (ret, confidential, action, is_whole) in [
            (None, false, DsnAction::Failed, false),
            (Some(Ret::Headers), false, DsnAction::Failed, false),
            (Some(Ret::Full), false, DsnAction::Failed, true),
            (Some(Ret::Full), true, DsnAction::Failed, false),
            (Some(Ret::Full), false, DsnAction::Relayed, false),
        ] {
            let text = told(ret, confidential, action, mail);
            assert_eq!(text.contains("secret"), is_whole, "{ret:?} {confidential} {action:?}");
            assert_eq!(text.contains("Content-Type: message/rfc822\r\n"), is_whole);
            assert!(text.contains("Subject: x\r\n"));
        }
        let long = [&mail[..], &[b'x'; WHOLE_BYTES_MAX]].concat();
        assert!(!told(Some(Ret::Full), false, DsnAction::Failed, &long).contains("secret"), "too long");
    }

    #[test]
    fn a_notice_is_valid_whatever_it_quotes() {
        let words = "<r@s.example> ".repeat(200);
        let solid = "\u{fc}".repeat(2000);
        for (header, body, is_whole) in [
            (words.as_str(), "", true),
            (solid.as_str(), "", true),
            ("a\0b\rc\nd", "", true),
            ("", words.as_str(), false),
            ("", "a\nb", false),
            ("", "a\0b", false),
        ] {
            let mail = format!("X: {header}\r\nMessage-ID:\r\n <m@s.example>\r\n\r\nsecret{body}\r\n");
            let text = told(Some(Ret::Full), false, DsnAction::Failed, mail.as_bytes());
            assert!(has_valid_lines(text.as_bytes()), "{text}");
            assert_eq!(text.contains("secret"), is_whole, "{text}");
            let (own_header, _) = text.split_once("\r\n\r\n").unwrap();
            assert!(own_header.contains("\r\nIn-Reply-To: <m@s.example>\r\nReferences: <m@s.example>\r\n"));
        }
    }

    #[test]
    fn a_report_names_what_the_sender_knows_its_message_by() {
        let text = told(None, false, DsnAction::Relayed, b"Subject: \xc3\xbc\r\n\r\n");
        for line in [
            "Original-Envelope-Id: Q+1",
            "Original-Recipient: rfc822; old@d.example",
            "Final-Recipient: utf-8; \\x{FC}@d.example",
            "Action: relayed",
            "Content-Type: text/plain; charset=utf-8",
            "Content-Type: message/global-headers",
        ] {
            assert!(text.contains(&format!("{line}\r\n")), "{line} in\n{text}");
        }
        assert_eq!(
            text.matches("Content-Transfer-Encoding: 8bit").count(),
            3,
            "of the whole, and of two parts"
        );
    }
}

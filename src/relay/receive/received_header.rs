//! Pure. Writes the `Received` header (RFC 5321 §4.4, RFC 3848), and reads the few fields that a
//! relay needs from an incoming header.

use std::fmt::Write as _;
use std::net::IpAddr;

use holdfast_authentication::author::{self, Author};
use holdfast_authentication::header::{self, Header};
use holdfast_core::queue::MessageId;
use holdfast_core::smtp::address::PATH_BYTES_MAX;

/// What the trace header says.
#[derive(Clone, Debug)]
pub struct Trace<'a> {
    /// The name in EHLO or HELO.
    pub helo: &'a str,
    /// The client's address.
    pub client: IpAddr,
    /// The client's confirmed host name.
    pub client_host: Option<&'a str>,
    /// Our name.
    pub hostname: &'a str,
    /// Whether EHLO was used.
    pub extended: bool,
    /// Whether the message came under SMTPUTF8.
    pub utf8: bool,
    /// Whether the client has logged in, which takes TLS.
    pub authenticated: bool,
    /// Protocol and cipher of the TLS session, if there is one.
    pub tls: Option<&'a str>,
    /// The message's id.
    pub id: MessageId,
    /// The recipient, if there is just one (RFC 5321 §4.4: more than one would tell who else was addressed).
    pub recipient: Option<&'a str>,
    /// RFC 5322 date.
    pub date: &'a str,
}

/// The `Received` header, CR LF included.
pub fn received(t: &Trace<'_>) -> String {
    // RFC 3848, RFC 6531 §4.3.
    let with = match (t.utf8, t.extended, t.tls.is_some()) {
        (true, _, true) if t.authenticated => "UTF8SMTPSA",
        (false, true, true) if t.authenticated => "ESMTPSA",
        (true, _, true) => "UTF8SMTPS",
        (true, _, false) => "UTF8SMTP",
        (false, true, true) => "ESMTPS",
        (false, true, false) => "ESMTP",
        (false, false, _) => "SMTP",
    };
    let literal = match t.client {
        IpAddr::V4(v4) => format!("[{v4}]"),
        IpAddr::V6(v6) => format!("[IPv6:{v6}]"),
    };
    // What a client calls itself is no comment, and ends none.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    let helo: String = t.helo.chars().map(|c| if is_plain(c) { c } else { '?' }).collect();
    let helo = if helo.is_empty() { &literal } else { &helo };
    let (host, space) = t.client_host.map_or(("", ""), |host| (host, " "));
    let mut header = format!("Received: from {helo} ({host}{space}{literal})\r\n");
    if let Some(tls) = t.tls {
        write!(header, "\t(using {tls})\r\n").expect("writing to a String does not fail");
    }
    write!(header, "\tby {} (Holdfast) with {with} id {}", t.hostname, t.id)
        .expect("writing to a String does not fail");
    if let Some(recipient) = t.recipient {
        write!(header, "\r\n\tfor <{recipient}>").expect("writing to a String does not fail");
    }
    write!(header, "; {}\r\n", t.date).expect("writing to a String does not fail");
    header
}

/// True if `message` begins with neither a header field nor an empty line (RFC 5322 §2.2, §4.5).
pub fn begins_with_body(message: &[u8]) -> bool {
    let name_bytes = message.iter().take_while(|b| b.is_ascii_graphic() && **b != b':').count();
    let after_name = message[name_bytes..].iter().find(|b| !matches!(b, b' ' | b'\t'));
    let is_field = name_bytes > 0 && after_name == Some(&b':');
    !(is_field || message.is_empty() || message.starts_with(b"\r\n"))
}

/// Most addresses of From that are noted.
const COAUTHORS_MAX: usize = 20;

/// What is looked at in the header of a message that comes in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageHeader {
    /// How many `Received` it has; too many mean a loop (RFC 5321 §6.3).
    pub hops: usize,
    /// Its `Message-ID`, for the log.
    pub message_id: String,
    /// The address in From, for the journal.
    pub author: Option<String>,
    /// The addresses in a From that has several, or is malformed.
    pub coauthors: Vec<String>,
    /// Whether it is beyond ASCII.
    pub is_international: bool,
    /// Whether it says `TLS-Required: No` (RFC 8689 §3).
    pub waives_tls: bool,
}

impl MessageHeader {
    /// Reads the first octets of a message, up to the first empty line.
    pub fn of(message: &[u8]) -> MessageHeader {
        let mut header = MessageHeader {
            hops: 0,
            message_id: "<>".into(),
            author: None,
            coauthors: Vec::new(),
            is_international: false,
            waives_tls: false,
        };
        if begins_with_body(message) {
            return header;
        }
        let fields = header::end(message).map_or(message, |end| &message[..end.fields_bytes]);
        let fields = Header::parse(fields);
        if let Author::One { address, .. } = author::find(fields.values("From")) {
            header.author = Some(address).filter(|it| it.len() <= PATH_BYTES_MAX);
        } else {
            header.coauthors =
                fields.values("From").flat_map(author::addresses).take(COAUTHORS_MAX).collect();
        }
        let mut is_named = false;
        let mut lines = message.split(|b| *b == b'\n').peekable();
        while let Some(line) = lines.next().filter(|line| !line.is_empty() && *line != b"\r") {
            // A field may begin on the line after its name (RFC 5322 §2.2.3).
            let next = lines.peek().copied().filter(|next| next.starts_with(b" ") || next.starts_with(b"\t"));
            let value = |name: &[u8]| match line[name.len()..].trim_ascii() {
                b"" => next.unwrap_or_default(),
                own => own,
            };
            let begins =
                |name: &[u8]| line.get(..name.len()).is_some_and(|own| own.eq_ignore_ascii_case(name));
            if begins(b"received:") {
                header.hops += 1;
            } else if begins(b"message-id:") && !is_named {
                // Nothing that could pass for more of a line of the log.
                let printable = value(b"message-id:").iter().filter(|b| b.is_ascii_graphic());
                let id = printable.take_while(|b| !matches!(b, b',' | b';' | b'(')).take(200);
                header.message_id = id.map(|b| *b as char).collect();
                is_named = true;
            }
            if begins(b"tls-required:") {
                header.waives_tls |= value(b"tls-required:").trim_ascii().eq_ignore_ascii_case(b"no");
            }
            header.is_international |= !line.is_ascii();
        }
        header
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::queue::message::ClusterTime;

    use super::*;

    #[test]
    fn the_trace_header_names_the_recipient_only_if_there_is_one() {
        let mut t = Trace {
            helo: "c.example",
            client: "192.0.2.1".parse().unwrap(),
            client_host: None,
            hostname: "mx.example",
            extended: true,
            utf8: false,
            authenticated: false,
            tls: Some("TLSv1.3 with cipher TLS13_AES_256_GCM_SHA384"),
            id: MessageId::new(ClusterTime(1), 1, 1, 1),
            recipient: Some("u@d.example"),
            date: "Thu, 1 Jan 1970 00:00:00 +0000",
        };
        let one = received(&t);
        assert_eq!(holdfast_core::queue::ids_in(one.as_bytes()), [t.id]);
        assert!(one.contains("with ESMTPS id 000000") && one.contains("\r\n\tfor <u@d.example>; Thu"));
        assert!(one.split_inclusive("\r\n").all(|l| l.len() <= 100 && l.ends_with("\r\n")));
        t.utf8 = true;
        assert!(received(&t).contains("with UTF8SMTPS id 000000"));
        t.recipient = None;
        t.tls = None;
        t.extended = false;
        t.utf8 = false;
        assert!(!received(&t).contains("for <") && received(&t).contains("with SMTP id"));
    }

    #[test]
    fn the_header_ends_at_the_first_empty_line() {
        let message = b"Received: a\r\nRECEIVED: b\r\nMessage-Id: <x@y>\r\nmessage-id: <z>\r\n\r\nReceived: \xc3\xbc\r\n";
        let header = MessageHeader::of(message);
        assert_eq!((header.hops, header.message_id.as_str(), header.is_international), (2, "<x@y>", false));
        assert!(MessageHeader::of(b"Subject: \xc3\xbc\r\n\r\n").is_international);
        assert_eq!(MessageHeader::of(b"Message-ID: <x>,status=sent,to=<v@y>\r\n").message_id, "<x>");
        let waives =
            |value: &str| MessageHeader::of(format!("TLS-Required:{value}\r\n\r\n").as_bytes()).waives_tls;
        assert!(waives(" No") && waives("no ") && !waives(" Yes") && !waives(" None"));
        assert!(!MessageHeader::of(b" body text\r\nTLS-Required: No\r\n").waives_tls);
        // Long ones stand on a line of their own.
        assert_eq!(MessageHeader::of(b"Message-ID:\r\n <x@y>\r\n\r\n").message_id, "<x@y>");
        assert!(waives("\r\n\tNo") && !waives("\r\nNo: No"));
    }
}

//! Pure. A host's EHLO capabilities (RFC 5321 §4.1.1.1), and the MAIL and RCPT commands they allow.
//!
//! DSN parameters pass to a host that offers DSN; otherwise this relay honours them
//! (RFC 3461 §5.2). Internationalized mail needs SMTPUTF8, because it is never converted
//! (RFC 6531 §3.6). ASCII mail goes without that parameter. So may mail that needs it only for its
//! header, if the host lacks it.

use holdfast_base::config::EightBit;
use holdfast_core::queue::Message;
use holdfast_core::queue::content::Content;
use holdfast_core::queue::message::TlsRequest;
use holdfast_core::smtp::reply::ReceivedReply;

/// What a host offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// PIPELINING (RFC 2920)
    pub pipelining: bool,
    /// 8BITMIME (RFC 6152)
    pub eight_bit: bool,
    /// SIZE (RFC 1870)
    pub size: bool,
    /// CHUNKING (RFC 3030). Not all who offer it mean it: see `deliver::host::hints`.
    pub chunking: bool,
    /// STARTTLS (RFC 3207)
    pub starttls: bool,
    /// DSN (RFC 3461)
    pub dsn: bool,
    /// SMTPUTF8 (RFC 6531)
    pub utf8: bool,
    /// REQUIRETLS (RFC 8689)
    pub require_tls: bool,
    /// AUTH PLAIN (RFC 4954, RFC 4616)
    pub auth_plain: bool,
    /// AUTH LOGIN
    pub auth_login: bool,
}

impl Capabilities {
    /// Reads the answer to EHLO; its first line is a greeting.
    pub fn in_reply(reply: &ReceivedReply) -> Capabilities {
        let mut offered = Capabilities::default();
        for line in reply.lines.iter().skip(1) {
            let line = line.to_ascii_uppercase();
            let mut words = line.split(' ');
            match words.next().unwrap_or("") {
                "PIPELINING" => offered.pipelining = true,
                "8BITMIME" => offered.eight_bit = true,
                "SIZE" => offered.size = true,
                "CHUNKING" => offered.chunking = true,
                "STARTTLS" => offered.starttls = true,
                "DSN" => offered.dsn = true,
                "SMTPUTF8" => offered.utf8 = true,
                "REQUIRETLS" => offered.require_tls = true,
                "AUTH" => words.for_each(|mechanism| {
                    offered.auth_plain |= mechanism == "PLAIN";
                    offered.auth_login |= mechanism == "LOGIN";
                }),
                _ => {}
            }
        }
        offered
    }
}

/// MAIL and RCPT commands without CR LF, and the recipients that this host cannot take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnvelopeCommands {
    /// The MAIL command.
    pub mail: String,
    /// The RCPT commands, by recipient number.
    pub rcpt: Vec<(u16, String)>,
    /// Recipients that need an extension which the host lacks.
    pub impossible: Vec<(u16, MissingExtension)>,
}

/// An extension that the host lacks, with the subject and detail of the enhanced status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingExtension {
    pub(crate) subject: u16,
    pub(crate) detail: u16,
    /// The EHLO keyword.
    pub keyword: &'static str,
}

const ADDRESS: MissingExtension = MissingExtension { subject: 6, detail: 7, keyword: "SMTPUTF8" };
const HEADER: MissingExtension = MissingExtension { subject: 6, detail: 9, keyword: "SMTPUTF8" };
const CONTENT: MissingExtension = MissingExtension { subject: 6, detail: 3, keyword: "8BITMIME" };

/// Builds the MAIL and RCPT commands for `recipients`.
pub fn envelope_commands(
    message: &Message,
    recipients: &[u16],
    offered: &Capabilities,
    eight_bit: EightBit,
    utf8_header: EightBit,
) -> EnvelopeCommands {
    let envelope = &message.envelope;
    let mut commands = EnvelopeCommands::default();
    let may_omit_utf8 =
        || utf8_header == EightBit::Send && envelope.recipients.iter().all(|to| to.address.is_ascii());
    // RFC 6531 §3.5, RFC 5248: an address that is beyond ASCII, or only the header.
    let of_all = match (envelope.sender.is_ascii(), envelope.extensions.utf8_header) {
        (false, _) => Some(ADDRESS),
        (true, true) if !offered.utf8 && may_omit_utf8() => None,
        (true, true) => Some(HEADER),
        (true, false) => None,
    };
    let mut utf8 = of_all.is_some();
    // A notice has nobody to come back to.
    let may_bounce = eight_bit == EightBit::Bounce && envelope.sender.0.is_some();
    let is_too_wide = may_bounce && envelope.eight_bit && !offered.eight_bit;
    for number in recipients {
        let address = &envelope.recipients[*number as usize].address;
        let own = if address.is_ascii() { None } else { Some(ADDRESS) };
        let missing = of_all.or(own).filter(|_| !offered.utf8).or(is_too_wide.then_some(CONTENT));
        if let Some(missing) = missing {
            commands.impossible.push((*number, missing));
            continue;
        }
        utf8 |= own.is_some();
        let mut rcpt = format!("RCPT TO:<{address}>");
        if offered.dsn {
            rcpt += &envelope.dsn(*number).to_string();
        }
        commands.rcpt.push((*number, rcpt));
    }
    commands.mail = format!("MAIL FROM:<{}>", envelope.sender);
    if offered.size {
        commands.mail += &format!(" SIZE={}", Content::of(message, recipients).size());
    }
    if offered.eight_bit && envelope.eight_bit {
        commands.mail += " BODY=8BITMIME";
    }
    if utf8 {
        commands.mail += " SMTPUTF8";
    }
    // Whether it may go to this host at all was asked before it was connected to.
    // A DSN to a partner may be about mail with REQUIRETLS, which its own request no longer shows.
    let request = envelope.extensions.tls;
    if offered.require_tls && (request.is_required() || request == TlsRequest::Partner) {
        commands.mail += " REQUIRETLS";
    }
    if offered.dsn {
        commands.mail += &envelope.extensions.dsn.to_string();
    }
    commands
}

#[cfg(test)]
mod tests {
    use holdfast_base::config::EightBit::{Bounce, Send};
    use holdfast_core::queue::MessageId;
    use holdfast_core::queue::message::{Envelope, Extensions, Recipient};
    use holdfast_core::smtp::address::{Mailbox, ReversePath};
    use holdfast_core::smtp::dsn_options::{DsnOptions, DsnRecipientOptions, Notify, Ret};

    use super::*;

    fn message(sender: &str, recipients: &[&str], extensions: Extensions) -> Message {
        let mailbox = |text: &&str| Mailbox::parse_international(text).unwrap();
        let envelope = Envelope {
            sender: ReversePath(Some(mailbox(&sender))),
            recipients: recipients.iter().map(|to| Recipient::new(mailbox(to), false)).collect(),
            eight_bit: true,
            arrival_unix_s: 0,
            confidential: false,
            extensions,
        };
        Message {
            id: MessageId(1),
            envelope,
            size: 9,
            accepted: (1, holdfast_cluster::LogIndex(1)),
            bodies: vec![],
        }
    }

    fn offered(words: &[&str]) -> Capabilities {
        let lines = std::iter::once("mx.example").chain(words.iter().copied());
        Capabilities::in_reply(&ReceivedReply { code: 250, lines: lines.map(String::from).collect() })
    }

    #[test]
    fn what_was_asked_of_notices_is_passed_on_where_dsn_is_offered() {
        let notify = Some(Notify { success: true, ..Notify::default() });
        let asked = DsnRecipientOptions { notify, orcpt: Some("rfc822;x+2By@d".into()) };
        let extensions = Extensions {
            dsn: DsnOptions { ret: Some(Ret::Full), envid: Some("Q+2B".into()) },
            recipients: [(1, asked)].into(),
            ..Extensions::default()
        };
        let message = message("a@o.example", &["u@d.example", "v@d.example"], extensions);
        let with =
            envelope_commands(&message, &[0, 1], &offered(&["DSN", "size 100", "8bitmime"]), Send, Bounce);
        assert_eq!(with.mail, "MAIL FROM:<a@o.example> SIZE=9 BODY=8BITMIME RET=FULL ENVID=Q+2B");
        assert_eq!(with.rcpt[0].1, "RCPT TO:<u@d.example>", "nothing is made up (RFC 3461 §5.2.1)");
        assert_eq!(with.rcpt[1].1, "RCPT TO:<v@d.example> NOTIFY=SUCCESS ORCPT=rfc822;x+2By@d");
        let without = envelope_commands(&message, &[1], &offered(&["DSNX"]), Send, Bounce);
        assert_eq!(without.mail, "MAIL FROM:<a@o.example>");
        assert_eq!(without.rcpt, [(1, "RCPT TO:<v@d.example>".into())]);
    }

    #[test]
    fn what_is_beyond_ascii_goes_where_smtputf8_is_offered() {
        let plain = Extensions::default();
        let header = Extensions { utf8_header: true, ..Extensions::default() };
        let utf8 = offered(&["SMTPUTF8"]);
        let none = Capabilities::default();
        let two = ["u@d.example", "\u{fc}@d.example"];
        let mixed = message("a@o.example", &two, plain.clone());
        assert_eq!(
            envelope_commands(&mixed, &[0, 1], &utf8, Send, Bounce).mail,
            "MAIL FROM:<a@o.example> SMTPUTF8"
        );
        assert_eq!(
            envelope_commands(&mixed, &[0], &utf8, Send, Bounce).mail,
            "MAIL FROM:<a@o.example>",
            "all of it is ASCII"
        );
        let split = envelope_commands(&mixed, &[0, 1], &none, Send, Bounce);
        assert_eq!((split.rcpt.len(), split.impossible), (1, vec![(1, ADDRESS)]));
        for (sender, extensions, missing) in
            [("\u{fc}@o.example", plain, ADDRESS), ("a@o.example", header, HEADER)]
        {
            let message = message(sender, &two[..1], extensions);
            assert_eq!(envelope_commands(&message, &[0], &none, Send, Bounce).impossible, [(0, missing)]);
            assert!(envelope_commands(&message, &[0], &utf8, Send, Bounce).mail.ends_with("> SMTPUTF8"));
        }
    }

    #[test]
    fn a_utf8_header_alone_needs_no_smtputf8() {
        let utf8 = offered(&["SMTPUTF8"]);
        let none = Capabilities::default();
        let commands = |sender, other, offered| {
            let header = Extensions { utf8_header: true, ..Extensions::default() };
            envelope_commands(&message(sender, &["u@d.example", other], header), &[0], offered, Send, Send)
        };
        let ascii = "a@o.example";
        let wide = "\u{fc}@o.example";
        let sent = commands(ascii, ascii, &none);
        assert_eq!((&*sent.mail, sent.rcpt.len()), ("MAIL FROM:<a@o.example>", 1));
        assert_eq!(commands(ascii, ascii, &utf8).mail, "MAIL FROM:<a@o.example> SMTPUTF8");
        assert_eq!(commands(wide, ascii, &none).impossible, [(0, ADDRESS)]);
        assert_eq!(commands(ascii, wide, &none).impossible, [(0, HEADER)]);
    }

    #[test]
    fn eight_bit_content_goes_where_it_is_not_offered_unless_a_setting_says_no() {
        let message = message("a@o.example", &["u@d.example"], Extensions::default());
        let with = offered(&["8BITMIME"]);
        let without = Capabilities::default();
        let impossible =
            |offered, eight_bit| envelope_commands(&message, &[0], offered, eight_bit, Bounce).impossible;
        assert_eq!(impossible(&without, EightBit::Bounce), [(0, CONTENT)]);
        for (offered, eight_bit) in
            [(&without, EightBit::Send), (&with, EightBit::Bounce), (&with, EightBit::Send)]
        {
            assert_eq!(impossible(offered, eight_bit), []);
        }
        let mut notice = message;
        notice.envelope.sender = ReversePath(None);
        assert_eq!(
            envelope_commands(&notice, &[0], &without, Bounce, Bounce).impossible,
            [],
            "nobody would hear"
        );
    }
}

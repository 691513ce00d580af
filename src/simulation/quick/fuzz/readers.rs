//! The fuzz targets: each runs a parser of untrusted input and asserts its properties.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, OnceLock};

use bytes::BytesMut;
use futures_util::FutureExt;
use hickory_resolver::proto::op::Message as Answer;
use hickory_resolver::proto::rr::{RData, RecordType};
use holdfast_base::dns::answer::{follow, is_expansion, is_of_zone_above};
use holdfast_cluster::LogIndex;
use holdfast_core::queue::command::RECIPIENTS_MAX;
use holdfast_core::queue::dsn::{self, DsnContext, DsnRecipient};
use holdfast_core::queue::message::{Envelope, Extensions, Recipient};
use holdfast_core::queue::{Message, MessageId};
use holdfast_core::smtp::address::{Mailbox, ReversePath, split_path};
use holdfast_core::smtp::command::{self, LINE_BYTES_MAX, SmtpCommand};
use holdfast_core::smtp::dsn_options::{DsnOptions, Ret};
use holdfast_core::smtp::lenient::has_verb;
use holdfast_core::smtp::line::{self, Line};
use holdfast_core::smtp::line_ends::Normalizer;
use holdfast_core::smtp::reply::{ReceivedReply, Reply};
use holdfast_core::smtp::{chunk, data};
use holdfast_events::mail_event::{Lines, MailEvent, Peer, Record, sanitize};
use holdfast_events::trace::account::account;
use holdfast_events::trace::statement::{Step, Time};
use holdfast_events::trace::verify::{Trust, verify};
use holdfast_panel::body::parse_form;
use holdfast_panel::input::{self as http, Fields};
use holdfast_relay::deliver::client::envelope::Capabilities;
use holdfast_relay::deliver::tls::dane::{DaneAnchors, Tlsa};
use holdfast_relay::deliver::tls::mta_sts::{Policy, record_id};
use holdfast_relay::receive::proxy;
use holdfast_relay::receive::received_header::MessageHeader;
use holdfast_relay::receive::refused_command::RefusedCommand;
use holdfast_relay::receive::session::doubles::{Open, Proxy};
use holdfast_relay::receive::session::{Session, SessionAction, SessionPolicy, SessionSettings};
use holdfast_tenancy::PageRequest;
use holdfast_tenancy::import::address::claimed_domain;
use holdfast_tenancy::import::mailbox_list::{self, ImportOptions};
use holdfast_tenancy::import::workbook;
use rustls::pki_types::CertificateDer;

pub(super) use super::directories::{directory_values, id_tokens};
pub(super) use super::filter::{filtered_mail, scanner_answers};
pub(super) use super::link::link_frames;
pub(super) use super::senders::{sender_checks, sloppy_senders};

/// What came of an input, in a number.
fn kind(what: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish()
}

/// How much of it there is, roughly.
fn size(count: usize) -> u32 {
    count.checked_ilog2().map_or(0, |log| log + 1)
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|b| matches!(b, b' '..=b'~'))
}

/// Command lines are the same wherever what comes is cut, and none is kept that has no end.
pub(super) fn lines(input: &[u8]) -> u64 {
    let read = |parts: &[&[u8]]| {
        let mut buffer = BytesMut::new();
        let mut lines = Vec::new();
        for part in parts {
            buffer.extend_from_slice(part);
            while let Some(line) = line::take(&mut buffer) {
                lines.push(line);
            }
            assert!(buffer.len() <= LINE_BYTES_MAX + 1);
        }
        lines
    };
    let whole = read(&[input]);
    let cut = input.first().map_or(0, |b| *b as usize * input.len() / 256);
    let (a, b) = input.split_at(cut);
    let (b, c) = b.split_at(b.len().min(700));
    assert_eq!(read(&[a, b, c]), whole, "cut at {cut}");
    let octets = |line: &Line| if let Line::Whole(text) = line { size(text.len()) } else { 0 };
    kind(whole.iter().map(|line| (std::mem::discriminant(line), octets(line))).collect::<Vec<_>>())
}

/// Lines of a client: each has one reply of printable ASCII whose enhanced status code is of its class, and a message goes on only for recipients
/// that were taken.
pub(super) fn session(input: &[u8]) -> u64 {
    static SETTINGS: OnceLock<[Arc<SessionSettings>; 4]> = OnceLock::new();
    let settings = SETTINGS.get_or_init(|| {
        [(false, false), (true, false), (false, true), (true, true)].map(|(logins, require_tls)| {
            Arc::new(SessionSettings {
                own_hosts: Arc::default(),
                hostname: "mx.test".into(),
                cluster_marker: "Holdfast".into(),
                postmaster: Mailbox::parse("postmaster@mx.test").unwrap(),
                message_bytes_max: 1000,
                starttls: true,
                require_tls,
                logins,
            })
        })
    });
    // Every other input meets a listener where clients log in, behind TLS; others one that wants TLS first. Some clients are proxies, and some nodes
    // have no room, or older ones beside them.
    let length = input.len();
    let full = Proxy {
        why_not: Some(Reply::new(452, "4.3.1", "Error: no room, try again later")),
        ..Proxy::default()
    };
    let world: &dyn SessionPolicy = match length / 4 % 8 {
        0..4 => &Open(true),
        4 => &Open(false),
        5 => &full,
        _ => &Proxy { why_not: None, may_relay: false },
    };
    let (mut session, _) = Session::new(settings[length % 4].clone(), length % 2 == 1);
    let mut rest = BytesMut::from(input);
    let mut came = DefaultHasher::new();
    while let Some(line) = line::take(&mut rest) {
        let is_to_greeting = has_verb(line.bytes(), &["EHLO", "HELO"]);
        let logged = RefusedCommand::new(line.bytes(), 500, false).text.unwrap();
        assert!(is_printable(&logged) && !logged.contains('"') && logged.len() < 110, "{logged}");
        let (reply, action) = match line {
            Line::Whole(line) => session.line(&line, world),
            Line::TooLong(line) => session.long_line(&line),
            Line::BareLf(_) => session.bare_line(),
        };
        assert!(is_printable(session.helo()) && !session.helo().contains([' ', '>']));
        let mut said = String::new();
        reply.write(&mut said);
        for line in said.split_inclusive("\r\n") {
            let text = line.strip_suffix("\r\n").expect("replies end with CR LF");
            assert!(is_printable(text) && line.len() <= 512, "{said:?}");
            assert_eq!(text.get(..3), Some(&*reply.code().to_string()));
        }
        let status = reply.text().split(' ').next().unwrap_or("");
        // Each has an enhanced status code of its class, but for those that go on, and to a greeting (RFC 2034 §4).
        let is_coded =
            status.split('.').count() == 3 && status.bytes().all(|b| b.is_ascii_digit() || b == b'.');
        assert!(is_coded || matches!(reply.code(), 220 | 250 | 334 | 354) || is_to_greeting, "{said:?}");
        assert!(!is_coded || status.get(..1) == said.get(..1), "{said:?}");
        let transaction = match &action {
            SessionAction::Data(of) | SessionAction::Chunk { transaction: Some(of), .. } => Some(of),
            _ => None,
        };
        if let Some(of) = transaction {
            assert!((1..=RECIPIENTS_MAX).contains(&of.recipients.len()));
            for taken in &of.recipients {
                assert!(of.user.is_some() || matches!(taken.mailbox.domain(), "routed.example" | "mx.test"));
                assert!(of.parameters.utf8 || taken.mailbox.is_ascii());
            }
        }
        (reply.code(), std::mem::discriminant(&action)).hash(&mut came);
        match action {
            SessionAction::Close => break,
            SessionAction::StartTls => session = session.encrypted(),
            SessionAction::LogIn(who) => session.log_in(who.name),
            SessionAction::Chunk { octets, .. } | SessionAction::Discard(octets) => {
                let skipped = usize::try_from(octets).map_or(rest.len(), |octets| octets.min(rest.len()));
                drop(rest.split_to(skipped));
            }
            SessionAction::Ask(_)
            | SessionAction::Continue
            | SessionAction::Data(_)
            | SessionAction::ApplyXclient(_) => {}
        }
    }
    came.finish()
}

/// Behind DATA: only CR LF dot CR LF ends it, wherever the input is cut; and what was taken goes out and comes in again as the same octets.
pub(super) fn data(input: &[u8]) -> u64 {
    let read = |parts: &[&[u8]]| {
        let mut decoder = data::Decoder::default();
        let mut out = Vec::new();
        let mut all = 0;
        for part in parts {
            let (is_over, used) = decoder.read(part, &mut out);
            all += used;
            if is_over {
                return (true, all, out, decoder.has_bare_line_end(), decoder.has_nul());
            }
        }
        (false, all, out, decoder.has_bare_line_end(), decoder.has_nul())
    };
    let whole = read(&[input]);
    let cut = input.first().map_or(0, |b| *b as usize * input.len() / 256);
    let (a, b) = input.split_at(cut);
    let (b, c) = b.split_at(b.len().min(1));
    assert_eq!(read(&[a, b, c]), whole, "cut at {cut}");
    let framed = [b"\r\n", input].concat();
    let end = memchr::memmem::find(&framed, b"\r\n.\r\n").map(|at| at + 3);
    let (is_over, used, mut out, has_bare, has_nul) = whole;
    assert_eq!(is_over.then_some(used), end);
    if is_over {
        Normalizer::default().rewrite(&mut out, 0, has_bare);
        let mut encoder = data::Encoder::default();
        let mut wire = Vec::new();
        encoder.write(&out, &mut wire);
        wire.extend_from_slice(encoder.end());
        wire.extend_from_slice(b".\r\n");
        let again = read(&[&wire]);
        assert!(again.0 && again.1 == wire.len() && again.2 == out && !again.3, "{wire:?}");
    }
    kind((is_over, has_bare, has_nul, size(out.len()), out.first() == Some(&b'.')))
}

/// In chunks: each octet belongs to the message, and a bare line end is noticed wherever chunks meet.
pub(super) fn chunks(input: &[u8]) -> u64 {
    let mut reader = chunk::Reader::default();
    let mut out = Vec::new();
    let mut rest = input;
    let mut count = 0;
    while let Some((length, after)) = rest.split_first() {
        let length = (*length as usize).min(after.len());
        reader.begin(length as u64);
        let half = length / 2;
        let (is_over, used) = reader.read(&after[..half], &mut out);
        assert_eq!((is_over, used), (half == length, half));
        if half < length {
            // What follows the chunk is not its own.
            assert_eq!(reader.read(&after[half..], &mut out), (true, length - half));
        }
        rest = &after[length..];
        count += 1;
    }
    let lines = out.split(|b| *b == b'\n').collect::<Vec<_>>();
    let (last, ended) = lines.split_last().expect("there is one part at least");
    let is_whole = |line: &&[u8]| line.strip_suffix(b"\r").is_some_and(|text| !text.contains(&b'\r'));
    let trailing = last.strip_suffix(b"\r").unwrap_or(last);
    let has_bare = !ended.iter().all(is_whole) || trailing.contains(&b'\r') || last.ends_with(b"\r");
    assert_eq!(reader.has_bare_line_end(), has_bare, "{out:?}");
    assert_eq!(reader.has_nul(), out.contains(&0));
    kind((size(count), size(out.len()), has_bare, reader.has_nul()))
}

/// A destination's replies: what is said of them is printable, and there is no reply before all of it is here.
pub(super) fn replies(input: &[u8]) -> u64 {
    let taken = ReceivedReply::take(input);
    if let Ok(Some((reply, used))) = &taken {
        assert!(is_printable(&reply.one_line()) && *used <= input.len());
        assert_eq!(reply.enhanced().split('.').count(), 3);
        for cut in [used / 2, used - 1] {
            assert_eq!(ReceivedReply::take(&input[..cut]), Ok(None), "{cut} of {used}");
        }
        let offered = Capabilities::in_reply(reply);
        return kind((reply.code, size(reply.lines.len()), format!("{offered:?}")));
    }
    kind(format!("{taken:?}"))
}

/// Addresses: what is taken is written as it is read, and ends no line.
pub(super) fn addresses(input: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(input);
    let path = split_path(&text).map(|(path, rest)| (path.to_owned(), rest.len()));
    let parsed = Mailbox::parse_international(&text);
    let rcpt = command::parse(format!("RCPT TO:<{text}>").as_bytes(), "mx.test");
    if let Ok(mailbox) = &parsed {
        let strict = SmtpCommand::Rcpt(command::ForwardPath::Mailbox(mailbox.clone()), Default::default());
        assert_eq!(rcpt, Ok(strict), "leniency changes no valid address");
        let written = mailbox.to_string();
        assert!(!written.chars().any(char::is_control), "{written:?}");
        assert!(mailbox.domain().is_ascii() && written.len() <= 256);
        assert_eq!(Mailbox::parse_international(&written).as_ref(), Ok(mailbox));
        assert_eq!(Mailbox::parse(&written).is_ok(), mailbox.is_ascii());
        return kind((
            mailbox.is_ascii(),
            written.starts_with('"'),
            written.ends_with(']'),
            size(written.len()),
        ));
    }
    kind((format!("{:?}", parsed.err()), path.is_ok()))
}

/// Parameters of MAIL and RCPT: what is passed on is what was read, and ends no line.
pub(super) fn parameters(input: &[u8]) -> u64 {
    let parse = |line: &[u8]| command::parse(line, "mx.test");
    let mail = parse(&[b"MAIL FROM:<a@b.example> ", input].concat());
    let rcpt = parse(&[b"RCPT TO:<a@b.example> ", input].concat());
    let mut came = DefaultHasher::new();
    if let Ok(SmtpCommand::Mail(_, with)) = &mail {
        let written = with.dsn.to_string();
        assert!(is_printable(&written));
        assert!(with.dsn.envelope_id().is_none_or(|id| is_printable(&id)));
        let again = parse(format!("MAIL FROM:<>{written}").as_bytes());
        std::assert_matches!(again, Ok(SmtpCommand::Mail(_, again)) if again.dsn == with.dsn, "{written:?}");
        (with.utf8, with.require_tls, with.size.is_some(), with.dsn.ret.is_some(), size(written.len()))
            .hash(&mut came);
    }
    if let Ok(SmtpCommand::Rcpt(_, dsn)) = &rcpt {
        let written = dsn.to_string();
        assert!(is_printable(&written));
        assert!(dsn.original_recipient().is_none_or(|original| is_printable(&original)));
        let again = parse(format!("RCPT TO:<a@b.example>{written}").as_bytes());
        std::assert_matches!(again, Ok(SmtpCommand::Rcpt(_, again)) if again == *dsn, "{written:?}");
        (dsn.notify.map(|notify| notify.to_string()), size(written.len())).hash(&mut came);
    }
    (mail.is_ok(), rcpt.is_ok(), mail.err().map(|e| format!("{e:?}").len())).hash(&mut came);
    came.finish()
}

/// What a load balancer says of its client.
pub(super) fn proxy_headers(input: &[u8]) -> u64 {
    let parsed = proxy::parse(input);
    let came = parsed.map(|client| client.map(|client| client.is_ipv4())).map_err(|why| size(why.len()));
    kind((input.first() == Some(&b'\r'), came))
}

/// Reads the input as each part of an HTTP request: query, JSON body, headers and return path.
pub(super) fn http_fields(input: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(input);
    let fields = Fields::parse(input).unwrap_or_default();
    let query = fields.to_query();
    assert!(is_printable(&query) && Fields::parse(query.as_bytes()).unwrap().0 == fields.0);
    let pages = [fields.typed::<PageRequest>(), http::json(input)];
    let pages = pages.map(|page| page.ok().map(|page| (page.limit().is_ok(), page.position().is_ok())));
    let cookie = http::cookie(input, "id");
    let path = http::local_path(fields.get("next"));
    assert!(cookie.is_none_or(|value| !value.contains(';')));
    assert!(path.is_none_or(|path| is_printable(path) && !path[1..].starts_with(['/', '\\'])));
    let headers = [cookie, path, http::bearer(&text)].map(|found| found.is_some());
    kind((size(fields.0.len()), pages, headers, http::entity_tag(&text) == text))
}

/// Reads a multipart form. One without its final boundary must not pass as a shorter file.
pub(super) fn http_uploads(input: &[u8]) -> u64 {
    let form = parse_form("multipart/form-data; boundary=b", input.to_vec().into()).now_or_never();
    let Ok((fields, files)) = form.expect("a whole body needs no waiting") else { return 0 };
    let has = |part: &[u8]| memchr::memmem::find(input, part).is_some();
    assert!(has(b"--b--") && files.iter().all(|(_, file)| has(&file.bytes)));
    kind((fields.0.len(), files.len(), files.first().map(|(_, file)| size(file.bytes.len()))))
}

/// Answers of DNS, and certificates under the TLSA records in them. The first two octets say how long the certificate is.
pub(super) fn dns_answers(input: &[u8]) -> u64 {
    let (length, rest) = input.split_first_chunk().unwrap_or((&[0; 2], &[]));
    let (certificate, answer) = rest.split_at(rest.len().min(u16::from_be_bytes(*length).into()));
    let Ok(answer) = Answer::from_vec(answer) else { return 0 };
    let name = answer.queries.first().map_or("mx.example".into(), |query| query.name().to_ascii());
    let mut came = DefaultHasher::new();
    assert!(!is_expansion(&answer.answers, &answer.authorities), "nobody has proven that either");
    is_of_zone_above(&answer.authorities, &name).hash(&mut came);
    for wanted in [RecordType::MX, RecordType::A, RecordType::TXT, RecordType::TLSA] {
        let Some(found) = follow(&answer.answers, &name, wanted) else { continue };
        assert!(!found.secure, "nobody has proven it");
        (u16::from(wanted), size(found.records.len())).hash(&mut came);
        let tlsa = found.records.into_iter().filter_map(|data| match data {
            RData::TLSA(tlsa) => Some(Tlsa {
                usage: tlsa.cert_usage.into(),
                selector: tlsa.selector.into(),
                matching: tlsa.matching.into(),
                data: tlsa.cert_data,
            }),
            _ => None,
        });
        if let Some(anchors) = DaneAnchors::new(tlsa.collect(), vec![name.clone()]) {
            let sent = CertificateDer::from(certificate);
            let provider = rustls::crypto::aws_lc_rs::default_provider();
            let now = rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(1 << 31));
            anchors.check(&sent, std::slice::from_ref(&sent), now, &provider).is_ok().hash(&mut came);
        }
    }
    came.finish()
}

/// MTA-STS: the policy's file and the record that announces it.
pub(super) fn policies(input: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(input);
    let announced = record_id(&[text.to_string()]);
    assert!(
        announced.as_ref().is_none_or(|id| id.len() <= 32 && id.bytes().all(|b| b.is_ascii_alphanumeric()))
    );
    let policy = Policy::parse(&text);
    let lists = policy.as_ref().is_ok_and(|policy| policy.lists("mx.example") || policy.lists(&text));
    let came = policy
        .map(|policy| (format!("{:?}", policy.mode), size(policy.mx.len()), size(policy.max_age_s as usize)));
    kind((announced.is_some(), lists, came))
}

/// A notice about a message of these octets: they change nothing of what stands before them.
pub(super) fn notices(input: &[u8]) -> u64 {
    let header = MessageHeader::of(input);
    assert!(is_printable(&header.message_id) && header.message_id.len() <= 200);
    let mailbox = || Mailbox::parse("s@o.example").unwrap();
    let envelope = Envelope {
        sender: ReversePath(Some(mailbox())),
        recipients: vec![Recipient::new(mailbox(), false)],
        eight_bit: false,
        arrival_unix_s: 0,
        confidential: false,
        extensions: Extensions {
            dsn: DsnOptions { ret: Some(Ret::Full), envid: None },
            ..Extensions::default()
        },
    };
    let message = Message {
        id: MessageId(7),
        envelope,
        size: input.len() as u64,
        accepted: (1, LogIndex(1)),
        bodies: vec![LogIndex(1)],
    };
    let told = DsnRecipient {
        address: "s@o.example".into(),
        original: None,
        status: "5.1.1".into(),
        remote: None,
        is_hosts_word: true,
        reply: "550 5.1.1 nobody".into(),
        until: None,
    };
    let setting = DsnContext {
        id: MessageId(8),
        hostname: "mx.example",
        date: "now",
        arrival: "then",
        confidential: false,
    };
    let notice = |original: &[u8]| {
        let octets = dsn::compose(
            &setting,
            dsn::DsnAction::Failed,
            &message,
            "s@o.example",
            std::slice::from_ref(&told),
            original,
        );
        assert!(holdfast_core::queue::quoting::has_valid_lines(&octets));
        // The last part begins with the third description.
        let end = memchr::memmem::find_iter(&octets, b"\nContent-Description: ").nth(2);
        let follows_input = |line: &[u8]| {
            ["Content-Transfer", "In-Reply-To", "References"].iter().any(|it| line.starts_with(it.as_bytes()))
        };
        let lines = octets[..end.unwrap_or(0)].split(|b| *b == b'\n').filter(|line| !follows_input(line));
        lines.map(<[u8]>::to_vec).collect::<Vec<_>>()
    };
    assert_eq!(notice(input), notice(&vec![b'x'; input.len()]));
    kind((
        header.hops.min(9),
        header.message_id.len() > 2,
        header.is_international,
        header.waives_tls,
        size(input.len()),
    ))
}

/// Checks that a mailbox file yields only visible names, or an error of one line.
pub(super) fn mailbox_files(input: &[u8]) -> u64 {
    let typed = String::from_utf8_lossy(input);
    if let Ok(names) = mailbox_list::read_typed(&typed, "d.example") {
        assert!(!names.contains("") || typed.contains(['@', '*']), "a catch-all that nobody typed");
    }
    if let Ok(domain) = claimed_domain(typed.lines().last().unwrap_or_default()) {
        assert!(domain.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)));
    }
    mailbox_list_of(input)
}

/// Checks a workbook's XML, which a checksum would shield, and then its archive.
///
/// The input has the shared strings, a line end, the rows, and after a NUL patches for the archive.
pub(super) fn mailbox_workbooks(input: &[u8]) -> u64 {
    let (xml, patches) = input.split_at(memchr::memchr(0, input).unwrap_or(input.len()));
    let xml = String::from_utf8_lossy(xml);
    let (strings, rows) = xml.split_once('\n').unwrap_or(("", &xml));
    let mut file = workbook::pack(strings, rows);
    for [high, low, byte] in patches.get(1..).unwrap_or_default().as_chunks::<3>().0 {
        let from_end = usize::from(u16::from_be_bytes([*high, *low])) % file.len();
        *file.iter_mut().nth_back(from_end).expect("it is within the file") = *byte;
    }
    mailbox_list_of(&file)
}

fn mailbox_list_of(input: &[u8]) -> u64 {
    let options = ImportOptions { reports_cut: input.len().is_multiple_of(2), ..ImportOptions::default() };
    match mailbox_list::read(input, "d.example", &options) {
        Ok(list) => {
            let is_hidden = |c: char| c.is_control() || "\u{a0}\u{ad}\u{200b}\u{feff}".contains(c);
            assert!(!list.names.is_empty() && !list.names.iter().any(|name| name.contains(is_hidden)));
            assert!(!list.notes.iter().any(|note| note.contains(char::is_control)), "{:?}", list.notes);
            kind((list.names.len().min(5), list.notes.len()))
        }
        Err(error) => {
            let text = format!("{error:#}");
            assert!(!text.contains(char::is_control), "{text:?}");
            kind(text.get(..6))
        }
    }
}

/// No receipt verifies without trust, and no reply or login changes the event that it is part of.
pub(super) fn traces(input: &[u8]) -> u64 {
    const ID: MessageId = MessageId(1);
    let refusal = verify(input, &Trust::default()).expect_err("nothing is trusted");
    let text = String::from_utf8_lossy(input);
    let step = |text: &str, layout: Option<&str>| {
        let line = &format!("{ID}: {text}");
        let event = Record { unix_ms: 0, line, layout, owners: Default::default() }
            .event()
            .expect("the line has an id");
        account(ID, [(Time(0), event)]).events.pop().map(|event| event.step)
    };
    let quoted = step(&format!("to=<a@x>, relay=h[::1]:25, dsn=4.0.0, status=deferred ({text})"), None);
    let Some(Step::Attempt { recipient, status, reply, .. }) = &quoted else { panic!("{quoted:?}") };
    assert_eq!((&**recipient, &**status, &**reply), ("a@x", "deferred", &*text));

    let client = Peer::new(None, [192, 0, 2, 1].into());
    let mut lines = Lines::default();
    let mut records = String::new();
    lines.push(&MailEvent::Received { id: ID, client, user: Some(&text), original_client: None });
    lines.iter().for_each(|line| line.write_record("0", &mut records));
    let read: Vec<_> = Record::last_first(&records).filter_map(|record| record.event()).collect();
    assert_eq!(
        read,
        [MailEvent::Received { id: ID, client, user: Some(&sanitize(&text)), original_client: None }]
    );

    let steps =
        [None, text.lines().next()].map(|layout| step(&text, layout).as_ref().map(std::mem::discriminant));
    kind((refusal.to_string().len(), steps))
}

/// A customer's host is read back as the form shows it, and cannot imitate a destination's options.
pub(super) fn relay_hosts(input: &[u8]) -> u64 {
    use holdfast_tenancy::route_host::{parse, text};
    let parsed = parse(&String::from_utf8_lossy(input));
    if let Ok(host) = &parsed {
        assert!(
            host.0.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte)),
            "{host:?}"
        );
        assert_eq!(parse(&text(host)), parsed);
    }
    kind(parsed.map(|(host, port)| (host.len().min(20), host.contains(':'), port == 25)))
}

/// A backup is read whatever its bytes, also behind digests that fit. What is read loads into a queue.
pub(super) fn backups(input: &[u8]) -> u64 {
    use holdfast_cluster::{LogPosition, StateMachine, Term};
    use holdfast_core::queue::restore_step::RestoreStep;
    use holdfast_core::queue::service_state::StatePart;
    use holdfast_core::queue::{Command, Queue, feature_level, known_tags};
    use holdfast_tools::backup::samples::{check, framed, header};

    let files = [[&framed(&[]), input].concat(), framed(&[input, b""]), framed(&[header(), input, b""])];
    let results = files.map(|file| check(&file));
    let Ok(part) = StatePart::decode(input) else {
        assert!(input.is_empty() || results[2].is_err());
        return kind(results);
    };
    let items = Vec::from_iter(part.0.iter().map(std::mem::discriminant));
    let backup = [0; 32];
    let mut queue = Queue::default();
    let begin =
        RestoreStep::Begin { backup, age_ms: 1, in_use_prefix: String::new(), tags: known_tags::all() };
    let steps = [begin].into_iter().chain([0, 1].map(|number| RestoreStep::Load {
        backup,
        number,
        part: part.clone(),
    }));
    let allow = Command::Allow { level: feature_level::NEWEST, tags: known_tags::all() };
    for (index, command) in (1..).zip([allow].into_iter().chain(steps.map(|step| Command::Restore { step })))
    {
        queue.apply(LogPosition { term: Term(1), index: LogIndex(index) }, &command.encode(), 0).unwrap();
        queue.delta();
    }
    kind((items, size(queue.service_state().count())))
}

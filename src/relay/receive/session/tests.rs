//! Session transcripts and invariants.

use super::doubles::{Open, Proxy};
use super::*;

/// Plays the transcripts of `testdata/sessions.txt`: `C:` is said, `S:` is what the reply must have, `N:` what it must not have.
#[test]
fn transcripts() {
    let text = include_str!("../testdata/sessions.txt");
    for case in text.split("\n\n") {
        let settings = SessionSettings {
            hostname: "mx.test".into(),
            cluster_marker: "Holdfast".into(),
            postmaster: Mailbox::parse("postmaster@routed.example").unwrap(),
            own_hosts: Default::default(),
            message_bytes_max: 1000,
            starttls: !case.contains("# without certificates"),
            require_tls: case.contains("# require"),
            logins: case.contains("# logins"),
        };
        let (mut session, _) = Session::new(settings.into(), false);
        let mut said: Option<String> = None;
        for line in case.lines().filter(|l| !l.starts_with('#')) {
            if let Some(command) = line.strip_prefix("C: ") {
                let open = Open(!case.contains("# older"));
                let world: &dyn SessionPolicy =
                    if case.contains("# proxy") { &Proxy::default() } else { &open };
                let (reply, action) = session.line(command.as_bytes(), world);
                let mut out = String::new();
                reply.write(&mut out);
                match action {
                    SessionAction::StartTls => session = session.encrypted(),
                    SessionAction::LogIn(who) if who.password == "good" => session.log_in(who.name),
                    _ => {}
                }
                said = Some(out);
            } else if let Some(expected) = line.strip_prefix("S: ") {
                let said = said.as_deref().unwrap_or_default();
                assert!(said.contains(expected), "expected {expected:?}, said {said:?} in\n{case}");
            } else if let Some(unexpected) = line.strip_prefix("N: ") {
                let said = said.as_deref().unwrap_or_default();
                assert!(!said.contains(unexpected), "said {said:?} in\n{case}");
            }
        }
    }
}

fn greeted() -> Session {
    let settings = SessionSettings {
        hostname: "mx.test".into(),
        cluster_marker: "Holdfast".into(),
        postmaster: Mailbox::parse("postmaster@mx.test").unwrap(),
        own_hosts: Default::default(),
        message_bytes_max: 1000,
        starttls: false,
        require_tls: false,
        logins: false,
    };
    let (mut session, _) = Session::new(settings.into(), false);
    session.line(b"EHLO c.example", &Open(true));
    session
}

/// A stranger's hundred recipients may be as long as they like, and its others share some octets; nobody has more than a thousand (RFC 5321 §4.5.3.1.8).
#[test]
fn recipients_have_a_bound() {
    let taken = |local_octets: usize, world: &dyn SessionPolicy| {
        let mut session = greeted();
        session.line(b"MAIL FROM:<a@b.example>", world);
        let mut said = (0..1100).map(|n| {
            let line = format!("RCPT TO:<{n:0local_octets$}@routed.example>");
            session.line(line.as_bytes(), world).0
        });
        let count = said.by_ref().take_while(|reply| reply.code() == 250).count();
        assert!(said.all(|reply| reply.code() == 452 && reply.text().starts_with("4.5.3")));
        count
    };
    let relaying = Proxy { why_not: None, may_relay: true };
    assert_eq!(taken(4, &relaying), 1000);
    // P8: strangers may be many. The longest local part that all servers take (RFC 5321 §4.5.3.1.1).
    assert!((100..200).contains(&taken(4, &Open(true))) && (100..200).contains(&taken(64, &Open(true))));
}

/// A list's server names many who are gone, and sends DATA along with them; that is no reason to end its session.
#[test]
fn who_may_relay_may_write_to_many_who_are_gone() {
    for (may_relay, free) in [(true, true), (false, false)] {
        let mut session = greeted();
        let world = Proxy { why_not: None, may_relay };
        for _ in 0..9 {
            session.line(b"MAIL FROM:<a@b.example>", &world);
            assert!(session.line(b"RCPT TO:<nobody@routed.example>", &world).0.code() >= 500);
            assert!(session.line(b"DATA", &world).0.code() >= 500);
        }
        assert_eq!(session.errors() == 0, free, "{}", session.errors());
    }
}

/// A web application can be made to ask this: its request is the end of the session, and no mail of what follows it.
#[test]
fn who_speaks_http_is_let_go() {
    for line in
        ["GET / HTTP/1.1", "post /mail HTTP/1.0", "CONNECT mx.test:25 HTTP/1.1", "Host: mx.test", "X-Y: z"]
    {
        let (reply, action) = greeted().line(line.as_bytes(), &Open(true));
        assert_eq!((reply.code(), action), (500, SessionAction::Close), "{line}");
    }
    assert_eq!(greeted().line(b"HOST mx.test", &Open(true)).1, SessionAction::Continue);
}

/// P7: octets of a chunk are read whatever is said to it, so that none of them is a command.
#[test]
fn p7_a_chunk_is_read_before_anything_is_said() {
    let mut session = greeted();
    let mut action = |line: &str| session.line(line.as_bytes(), &Open(true)).1;
    assert_eq!(action("BDAT 7"), SessionAction::Discard(7));
    action("MAIL FROM:<a@b.example>");
    assert_eq!(action("BDAT 7 LAST"), SessionAction::Discard(7));
    action("RCPT TO:<u@elsewhere.example>");
    assert_eq!(action("BDAT 7 LAST"), SessionAction::Discard(7));
    action("MAIL FROM:<a@b.example>");
    action("RCPT TO:<u@routed.example>");
    let SessionAction::Chunk { transaction: Some(of), octets: 7, last: false } = action("BDAT 7") else {
        panic!()
    };
    assert_eq!(of.recipients.len(), 1);
    assert_eq!(action("BDAT 8"), SessionAction::Chunk { transaction: None, octets: 8, last: false });
    assert_eq!(action("BDAT 9 LAST"), SessionAction::Chunk { transaction: None, octets: 9, last: true });
    for line in ["BDAT seven", " BDAT 7", "BDAT\t7", "BDAT 7\0 LAST", "BDAT 7\r LAST", "bdat", "BDATA 7"] {
        assert_eq!(action(line), SessionAction::Close, "{line:?}");
    }
    assert_eq!(session.long_line(b"bdat 7").1, SessionAction::Close);
    assert_eq!(session.bare_line().1, SessionAction::Close);
}

#[test]
fn chunks_on_their_way_when_one_was_refused_are_no_errors() {
    let mut session = greeted();
    for line in ["MAIL FROM:<a@b.example>", "RCPT TO:<u@routed.example>", "BDAT 5"] {
        session.line(line.as_bytes(), &Open(true));
    }
    assert!(session.expects_chunks());
    session.chunk_refused(None);
    for _ in 0..=2 * ERRORS_MAX {
        let (reply, action) = session.line(b"BDAT 5", &Open(true));
        assert_eq!((reply.code(), action), (503, SessionAction::Discard(5)));
    }
    assert_eq!(session.errors(), 0);
    assert_eq!(session.line(b"MAIL FROM:<a@b.example>", &Open(true)).0.code(), 250);
    // Those of no message are.
    session.line(b"RSET", &Open(true));
    for _ in 0..ERRORS_MAX {
        assert_eq!(session.line(b"BDAT 0", &Open(true)).0.code(), 503);
    }
    assert_eq!(
        session.line(b"BDAT 0", &Open(true)),
        (Reply::new(421, "4.7.0", "mx.test Error: too many errors"), SessionAction::Close)
    );
}

/// Who sends all at once hears of a passing want at each command, and is not blamed for it.
#[test]
fn what_is_sent_along_with_a_mail_that_has_to_wait_waits_too() {
    let mut session = greeted();
    let full = Proxy { why_not: Some(Reply::new(452, "4.3.1", "no room")), ..Proxy::default() };
    let mut code = |line: &str| session.line(line.as_bytes(), &full).0.code();
    // Beyond ASCII too: that would be refused for good without SMTPUTF8, and nobody has said whether there is.
    for line in [
        "MAIL FROM:<a@b.example>",
        "RCPT TO:<u@routed.example>",
        "RCPT TO:<\u{fc}@routed.example>",
        "DATA",
        "BDAT 3 LAST",
    ] {
        assert_eq!(code(line), 452, "{line}");
    }
    assert_eq!((code("RSET"), code("DATA")), (250, 503));
    assert_eq!(session.errors(), 1);
}

#[test]
fn chunks_behind_one_that_has_to_wait_wait_too() {
    let mut session = greeted();
    for line in ["MAIL FROM:<a@b.example>", "RCPT TO:<u@routed.example>", "BDAT 5"] {
        session.line(line.as_bytes(), &Open(true));
    }
    session.chunk_refused(Some(&Reply::new(452, "4.3.1", "no room")));
    let mut code = |line: &str| session.line(line.as_bytes(), &Open(true)).0.code();
    assert_eq!([code("BDAT 7"), code("BDAT 7 LAST")], [452, 452]);
    assert_eq!([code("MAIL FROM:<a@b.example>"), code("BDAT 7 LAST")], [250, 503]);
}

/// Whoever sends chunk after chunk behind a refusal is not let go on for that.
#[test]
fn chunks_behind_a_refusal_have_an_end() {
    // Be it for good or for now.
    for (chunk, domain, most) in [
        ("BDAT 1", "elsewhere", CHUNKS_IN_FLIGHT_MAX),
        ("BDAT 200000000", "elsewhere", 1),
        ("BDAT 1", "unknown", CHUNKS_IN_FLIGHT_MAX),
    ] {
        let mut session = greeted();
        for line in ["MAIL FROM:<a@b.example>", &format!("RCPT TO:<u@{domain}.example>")] {
            session.line(line.as_bytes(), &Open(true));
        }
        let codes = std::iter::from_fn(|| Some(session.line(chunk.as_bytes(), &Open(true)).0.code()));
        let count = codes.take(5000).take_while(|code| *code != 421).count() as u64;
        assert!((most..=most + u64::from(ERRORS_MAX) + 1).contains(&count), "{chunk}: {count}");
    }
}

/// Whose mail it is that a proxy passes on is said of one message.
#[test]
fn what_was_forwarded_for_somebody_else_is_over_with_its_message() {
    let mut session = greeted();
    for (between, is_known) in [(&[][..], true), (&["RSET"], false), (&["EHLO c.example"], false)] {
        let mut say = |line: &str| session.line(line.as_bytes(), &Proxy::default());
        assert_eq!(say("XFORWARD ADDR=198.51.100.9").0.code(), 250);
        between.iter().for_each(|line| drop(say(line)));
        say("MAIL FROM:<a@b.example>");
        say("RCPT TO:<u@routed.example>");
        let (_, SessionAction::Data(of)) = say("DATA") else { panic!() };
        assert_eq!(of.forwarded_for.is_some(), is_known, "{between:?}");
    }
}

/// A login within a message is none (RFC 4954 §4).
#[test]
fn nobody_logs_in_within_a_message() {
    let settings = SessionSettings { logins: true, ..(*greeted().settings).clone() };
    let mut session = Session::new(settings.into(), true).0;
    let known = Proxy { may_relay: true, ..Proxy::default() };
    let mut code = |line: &str| session.line(line.as_bytes(), &known).0.code();
    assert_eq!([code("EHLO c.example"), code("MAIL FROM:<a@b.example>")], [250, 250]);
    assert_eq!([code("AUTH PLAIN"), code("RSET"), code("AUTH PLAIN")], [503, 250, 334]);
}

/// Without a route for our own name mail to the postmaster would come back to whoever is said to have sent it.
#[test]
fn a_postmaster_who_cannot_be_reached_has_no_mail_taken() {
    let ways = [("postmaster@mx.test", 451), ("who@elsewhere.example", 250), ("who@routed.example", 250)];
    for (postmaster, code) in ways {
        let postmaster = Mailbox::parse(postmaster).unwrap();
        let settings = SessionSettings { postmaster, ..(*greeted().settings).clone() };
        let mut session = Session::new(settings.into(), false).0;
        for line in ["EHLO c.example", "MAIL FROM:<a@b.example>"] {
            session.line(line.as_bytes(), &Open(true));
        }
        assert_eq!(session.line(b"RCPT TO:<Postmaster>", &Open(true)).0.code(), code);
        let said = session.line(b"BDAT 9 LAST", &Open(true)).0.code();
        assert_eq!(said, if code == 250 { 250 } else { 451 }, "what is sent along waits too");
    }
}

#[test]
fn commands_that_bring_no_mail_have_an_end() {
    for (first, again, max) in [
        ("RSET", "NOOP", IDLE_COMMANDS_MAX),
        ("MAIL FROM:<>", "RCPT TO:<u@routed.example>", RECIPIENTS_MAX as u32),
    ] {
        let mut session = greeted();
        session.line(first.as_bytes(), &Open(true));
        session.line(again.as_bytes(), &Open(true));
        let codes = std::iter::from_fn(|| Some(session.line(again.as_bytes(), &Open(true)).0.code()));
        let count = codes.take_while(|code| *code == 250).count() as u32;
        assert!((max..=max + ERRORS_MAX).contains(&count), "{again}: {count}");
    }
}

/// Nor do chunks of nothing, within a message or after its refusal; others may be as many as a message has octets.
#[test]
fn chunks_that_bring_nothing_have_an_end() {
    for is_refused in [false, true] {
        let codes = |chunk: &str| {
            let mut session = greeted();
            for line in ["MAIL FROM:<a@b.example>", "RCPT TO:<u@routed.example>", "BDAT 5"] {
                session.line(line.as_bytes(), &Open(true));
            }
            if is_refused {
                session.chunk_refused(None);
            }
            let codes: Vec<u16> =
                (0..1000).map(|_| session.line(chunk.as_bytes(), &Open(true)).0.code()).collect();
            codes.iter().take_while(|code| **code != 421).count() as u32
        };
        let most = IDLE_COMMANDS_MAX + ERRORS_MAX;
        assert!((IDLE_COMMANDS_MAX..=most).contains(&codes("BDAT 0")), "{}", codes("BDAT 0"));
        assert_eq!(codes("BDAT 1"), 1000);
    }
}

#[test]
fn too_many_errors_end_the_session() {
    let mut session = greeted();
    for _ in 0..ERRORS_MAX {
        assert_eq!(session.line(b"XYZZY", &Open(true)).1, SessionAction::Continue);
    }
    let (reply, action) = session.line(b"XYZZY", &Open(true));
    assert_eq!((reply.code(), action), (421, SessionAction::Close));
}

/// RFC 3207 §4.2: whoever stands between could have said it.
#[test]
fn what_was_said_before_tls_is_forgotten() {
    let mut session = greeted();
    session.log_in("ann".into());
    session.forwarded_for = Some([192, 0, 2, 1].into());
    let session = session.encrypted();
    assert_eq!((session.user, session.forwarded_for, session.state), (None, None, SessionState::Connected));
}

/// What each command does in each state: the table at the head of `session.rs`, whole and with refusals. `testdata/transitions.txt` has it.
#[test]
fn the_table_of_transitions() {
    const TO_GREETED: [&str; 1] = ["EHLO c.example"];
    const TO_MAIL: [&str; 2] = ["EHLO c.example", "MAIL FROM:<a@b.example>"];
    const TO_RECIPIENTS: [&str; 3] =
        ["EHLO c.example", "MAIL FROM:<a@b.example>", "RCPT TO:<u@routed.example>"];
    const TO_CHUNKS: [&str; 4] = [TO_RECIPIENTS[0], TO_RECIPIENTS[1], TO_RECIPIENTS[2], "BDAT 3"];
    const COMMANDS: [&str; 20] = [
        "EHLO c.example",
        "HELO c.example",
        "MAIL FROM:<a@b.example>",
        "RCPT TO:<u@routed.example>",
        "RCPT TO:<u@elsewhere.example>",
        "RCPT TO:<u@greylisted.example>",
        "DATA",
        "BDAT 3",
        "BDAT 3 LAST",
        "RSET",
        "NOOP",
        "HELP",
        "VRFY u",
        "EXPN u",
        "STARTTLS",
        "AUTH PLAIN AGFubgBnb29k",
        "XCLIENT ADDR=192.0.2.1",
        "XFORWARD ADDR=192.0.2.1",
        "QUIT",
        "XYZZY",
    ];
    let name = |state: &SessionState| match state {
        SessionState::Connected => "connected",
        SessionState::Greeted { .. } => "greeted",
        SessionState::Mail { recipients, .. } if recipients.is_empty() => "mail",
        SessionState::Mail { .. } => "recipients",
        SessionState::Chunks { .. } => "chunks",
    };
    let settings = |require_tls, logins| SessionSettings {
        hostname: "mx.test".into(),
        cluster_marker: "Holdfast".into(),
        postmaster: Mailbox::parse("postmaster@mx.test").unwrap(),
        own_hosts: Default::default(),
        message_bytes_max: 1000,
        starttls: true,
        require_tls,
        logins,
    };
    let mut table = String::new();
    let proxy = Proxy::default();
    let stranger = Open(true);
    let (proxy, stranger): (&dyn SessionPolicy, &dyn SessionPolicy) = (&proxy, &stranger);
    for (listener, settings, tls, user, world) in [
        ("a public listener", settings(false, false), false, None, stranger),
        ("the same, for a proxy", settings(false, false), false, None, proxy),
        ("a listener that wants TLS, before it", settings(true, false), false, None, stranger),
        (
            "a listener with users, within TLS, for one who has not logged in",
            settings(false, true),
            true,
            None,
            stranger,
        ),
        ("the same, for one who has", settings(false, true), true, Some("ann"), stranger),
    ] {
        table += &format!("# {listener}\n");
        let settings = std::sync::Arc::new(settings);
        for way in [&[][..], &TO_GREETED, &TO_MAIL, &TO_RECIPIENTS, &TO_CHUNKS] {
            let (mut begun, _) = Session::new(settings.clone(), tls);
            user.iter().for_each(|name| begun.log_in(name.to_string()));
            way.iter().for_each(|line| drop(begun.line(line.as_bytes(), world)));
            if way.len() > 1 && name(&begun.state) == "greeted" {
                continue; // it does not get there
            }
            for line in COMMANDS {
                let mut session = begun.clone();
                let (reply, action) = session.line(line.as_bytes(), world);
                let action = format!("{action:?}");
                let action = action.split([' ', '(']).next().unwrap_or_default();
                let action = if action == "Continue" { String::new() } else { format!(", {action}") };
                let from = name(&begun.state);
                let to = name(&session.state);
                table += &format!("{from}: {line}: {}{action}: {to}\n", reply.code());
            }
        }
    }
    assert!(table == include_str!("../testdata/transitions.txt"), "the table is\n{table}");
}

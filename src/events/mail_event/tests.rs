//! The wording, JSON and stored layout of every event, and text that tries to pose as a field.

use holdfast_core::queue::MessageId;
use holdfast_core::queue::tables::routes::Protocol::{Lmtp, Smtp};
use serde_json::Value;

use super::MailEvent::*;
use super::*;

/// Each example's service and line, its JSON unless the journal alone gets it, and its layout.
const GOLDEN: &str = include_str!("testdata/golden.txt");
const ID: MessageId = MessageId(1);

fn client() -> Peer<'static> {
    Peer::new(Some("c.example"), [192, 0, 2, 1].into())
}

fn relay() -> Relay<'static> {
    Relay { name: "mx.d.example", address: "[2001:db8::1]:25".parse().unwrap() }
}

fn attempt<'a>(to: &'a str, status: Status, decider: Decider<'a>, reply: &'a str) -> MailEvent<'a> {
    let (dsn, relay) = match status {
        Status::Sent => ("2.0.0", Some(relay())),
        Status::Deferred => ("4.2.0", Some(relay())),
        Status::Bounced => ("5.4.7", None),
    };
    let delays = Delays { total_s: 1.75, queued_s: 1.0, connect_s: 0.25, transaction_s: 0.5 };
    Attempt { id: ID, protocol: Smtp, recipient: to.into(), relay, delays, dsn, status, decider, reply }
}

fn refused<'a>(reply: &'a str, sender: &'a str, recipient: &'a str) -> MailEvent<'a> {
    let sender = Some(sender.into());
    let recipient = Some(recipient.into());
    let envelope = Some(RefusedEnvelope { sender, recipient, is_encrypted: true, helo: "pc" });
    Refused {
        client: client(),
        stage: "RCPT",
        reason: RefusalReason::Reply(550, reply),
        envelope,
        command: None,
    }
}

/// Lists the events of the golden file, in its order.
fn examples() -> Vec<MailEvent<'static>> {
    let id = ID;
    let client = client();
    let relay = relay();
    let session = "TLSv1.3 with cipher TLS13_AES_256_GCM_SHA384";
    let sender = Address::from("s@o.example");
    let to = "r@d.example";
    let envelope =
        |sender| Some(RefusedEnvelope { sender, recipient: None, is_encrypted: false, helo: "pc" });
    let refusal = |stage, reason, envelope, command| Refused { client, stage, reason, envelope, command };
    let connected = |protocol, tls| HostConnected {
        protocol,
        relay,
        tls,
        wanted: "TLS if it is offered",
        grounds: "the default",
    };
    let act = |act| OperatorAct { id, recipient: to.into(), age_s: 60, act, operator: "oncall" };
    let notice = |kind| Notice { id, kind, notice: MessageId(2) };
    vec![
        Connected { client },
        ConnectionLost { client: Peer::new(None, relay.address.ip()) },
        Disconnected { client },
        HandshakeFailed { client, error: "timed out" },
        ClientTls { client, trust: "Anonymous", session },
        LoginFailed { client, user: "ann" },
        refused("5.1.1 <r@d.example>: No such mailbox", "", to),
        refusal("END-OF-MESSAGE", RefusalReason::HangUp, envelope(Some(sender)), None),
        refusal("UNKNOWN", RefusalReason::Reply(500, "5.5.2 Error"), envelope(None), Some("GET /")),
        refusal("BDAT", RefusalReason::Reply(552, "5.3.4 Error"), None, Some("BDAT 99")),
        refusal("CONNECT", RefusalReason::BadProxyHeader("no PROXY header"), None, None),
        Received { id, client, user: None, original_client: None },
        Received { id, client, user: Some("ann"), original_client: Some([192, 0, 2, 2].into()) },
        CreatedByPanel { id },
        MessageIdHeader { id, value: "<m=1@o.example>" },
        MessageIdHeader { id, value: "bare@o.example" },
        MessageIdHeader { id, value: "<>" },
        Active { id, sender, size_bytes: 422, recipient_count: 2 },
        Active { id, sender: Address::default(), size_bytes: 422, recipient_count: 1 },
        Durable { id, nodes: vec![1, 2], power: "A+B", network: "1+2", index: 19, copies: None },
        Acknowledged { id, code: 250, text: "2.0.0 Ok: queued as 0000000000000001" },
        Envelope {
            id,
            greeting: Some(Greeting { helo: "pc", tls: Some(session), author: None }),
            recipients: vec![to.into(), "b\u{fc}cher@d.example".into()],
        },
        Envelope {
            id,
            greeting: Some(Greeting { helo: "", tls: None, author: None }),
            recipients: vec![to.into()],
        },
        Envelope { id, greeting: None, recipients: vec![to.into()] },
        HostSkipped { protocol: Smtp, host: "mx.d.example", reason: "4.4.1 connection refused" },
        connected(Smtp, HostTls::Established { trust: "Untrusted", session }),
        connected(Smtp, HostTls::Absent { offer: "offered, and did not come about", error: Some("alert") }),
        connected(Lmtp, HostTls::Absent { offer: "not offered", error: None }),
        Connection { id, tls: Some("Verified TLSv1.3 with cipher TLS13_AES_256_GCM_SHA384") },
        Connection { id, tls: None },
        attempt(to, Status::Sent, Decider::Delivery, "250 2.0.0 Ok"),
        attempt("\"a,b\"@d.example", Status::Deferred, Decider::Delivery, "450 x=y (no) user, status=sent"),
        attempt(to, Status::Bounced, Decider::Lifetime, "never tried"),
        attempt(to, Status::Bounced, Decider::Operator("oncall"), "gone: for good"),
        Paused {
            id,
            protocol: Smtp,
            description: "4.4.5 mx.d.example is throttling with 421 4.7.0: all its mail is paused for 60 s",
        },
        act(Act::Removed),
        act(Act::Held),
        act(Act::Released),
        RemovalUnconfirmed { id, operator: "oncall", error: "the outcome is unknown" },
        Expired { id, sender },
        notice(NoticeKind::NonDelivery),
        notice(NoticeKind::Success),
        notice(NoticeKind::Delay),
        NoticeDiscarded { id },
        NoticeWithheld { id },
        Removed { id },
        Erased { id, lag_s: 0.1 },
        LinesDropped { count: 402 },
        Other { id, text: "words of another version" },
    ]
}

/// Lists the events that end the golden file. No version wrote them without a layout.
fn later_examples() -> Vec<MailEvent<'static>> {
    let id = ID;
    vec![
        Durable { id, nodes: vec![1, 2], power: "A+B", network: "1+2", index: 19, copies: Some("lv") },
        CopyKept { id, from: "la", nodes: vec![2, 3] },
        Copied { id, to: "lv" },
        CopyDropped { id, by: "la" },
        Adopted { id, from: "ny" },
        Ceded { id, to: "la" },
        Summary { id, sender: "s@o.example".into(), size_bytes: 422 },
        Checked { id, spf: "softfail", dkim: "pass", dmarc: "pass", author: "o.example" },
        Outgoing { id, customer: "c1", credential: "d2", key: "s._domainkey.o.example" },
        Signed { id, key: "s._domainkey.o.example" },
        Judged {
            id,
            result: super::values::FilterResult {
                class: "spam",
                score: "9.1",
                rules: "A+B",
                action: "quarantine",
                took_s: 0.012,
                sender: "s@o.example".into(),
                recipient: "r@d.example".into(),
                message_id: "<m@o.example>",
                size_bytes: 422,
                unchecked: None,
            },
        },
        LeftQuarantine { id, recipient: "r@d.example".into(), act: "recovered", by: "r@d.example" },
        RefusedRecipient {
            client: client(),
            sender: "s@o.example".into(),
            recipient: "r@d.example".into(),
            message_id: Some("<m@o.example>"),
            author: None,
            remedy: None,
            reason: "unknown_mailbox",
            code: 550,
            text: "5.1.1 No such mailbox",
        },
        TlsPartner { id, domain: "lab.example", recipient: "r@d.example".into() },
    ]
}

/// Returns the service and line of `event`, its JSON, and its record with the time 7.
fn render(event: &MailEvent<'_>) -> (String, Value, String) {
    let mut lines = Lines::default();
    let mut record = String::new();
    // The second line of a buffer shows whether places count from the line's start.
    lines.push(&Removed { id: ID });
    lines.push(event);
    let line = lines.iter().nth(1).unwrap();
    line.write_record("7", &mut record);
    (format!("{}: {}", line.service.word(), line.text), line.json().into(), record)
}

fn read(records: &str) -> Vec<MailEvent<'_>> {
    Record::last_first(records).filter_map(|record| record.event()).collect()
}

/// Log analysers and journals depend on these bytes. If this fails, undo the change.
#[test]
fn every_event_has_its_golden_line_json_and_layout() {
    let examples = [examples(), later_examples()].concat();
    let count = GOLDEN.split("\n\n").count();
    for (line, json, record) in examples.iter().skip(count).map(render) {
        println!("To add:\n{line}\n{json}\n{}", record.lines().nth(1).unwrap_or_default());
    }
    assert_eq!(count, examples.len());
    for (event, expected) in examples.iter().zip(GOLDEN.split("\n\n")) {
        let (line, json, record) = render(event);
        let json = (event.service() != Service::Trace).then(|| json.to_string());
        let found: Vec<_> =
            [Some(&*line), json.as_deref(), record.lines().nth(1)].into_iter().flatten().collect();
        assert_eq!(found.join("\n"), expected.trim_end());
    }
}

#[test]
fn a_record_leads_back_to_its_event_with_and_without_its_layout() {
    for event in examples() {
        let (_, _, record) = render(&event);
        let expected = Vec::from_iter(event.message().map(|_| event.clone()));
        assert_eq!(read(&record), expected);
        assert_eq!(
            read(record.lines().next().unwrap_or_default()),
            expected,
            "as an older version writes it"
        );
    }
    for event in later_examples() {
        assert_eq!(read(&render(&event).2), [event]);
    }
    let over_lmtp = Paused { id: ID, protocol: Lmtp, description: "paused" };
    assert_eq!(read(&render(&over_lmtp).2), [over_lmtp]);
}

/// An older version takes a line for a record if and only if its first word is a number.
#[test]
fn an_older_version_finds_its_own_form_in_a_record_and_passes_over_the_layout() {
    for event in examples().iter().filter(|event| event.message().is_some()) {
        let (line, _, record) = render(event);
        let records = record.lines().filter_map(|text| text.split_once(' '));
        let seen: Vec<_> = records.filter(|(time, _)| time.parse::<u64>().is_ok()).collect();
        assert_eq!(seen, [("7", line.split_once(": ").unwrap().1)]);
    }
}

#[test]
fn a_layout_of_a_later_version_or_one_that_does_not_fit_loses_no_line() {
    let line = "7 0000000000000001: erased, lag=0.1";
    assert_eq!(read(&format!("{line}\n=FY0+2l30+3\n")), [Erased { id: ID, lag_s: 0.1 }]);
    for layout in ["=Yl30+3", "=Fl30+4", "=Fl30", "=F", "="] {
        assert_eq!(
            read(&format!("{line}\n{layout}\n")),
            [Other { id: ID, text: "erased, lag=0.1" }],
            "{layout}"
        );
    }
}

#[test]
fn no_text_of_a_stranger_poses_as_a_field() {
    let user = "ann, orig_client=unknown[192.0.2.9] (x)";
    let login = Received { id: ID, client: client(), user: Some(user), original_client: None };
    let (_, json, record) = render(&login);
    assert_eq!((&json["sasl_username"], json.get("orig_client")), (&user.into(), None));
    assert_eq!(read(&record), [login]);

    let (_, json, _) = render(&LoginFailed { client: client(), user: "x to=<v@y.example>" });
    assert_eq!(json.get("to"), None);
    let (_, json, _) = render(&MessageIdHeader { id: ID, value: "<m@x>to=<v@y.example>" });
    assert_eq!((&json["message-id"], json.get("to")), (&"m@x".into(), None));
    let (_, json, _) = render(&refused("5.5.4 Unsupported option: to=v@y.example", "s@o", "r@d"));
    assert_eq!((&json["from"], &json["to"]), (&"s@o".into(), &"r@d".into()));
    let (_, json, _) = render(&refused("5.1.3 Error", "s\"@o", "r@d"));
    assert_eq!((&json["from"], &json["to"]), (&"s\"@o".into(), &"r@d".into()));

    let not_an_operator = attempt("r@d", Status::Bounced, Decider::Delivery, "by root: so");
    assert_eq!(read(&render(&not_an_operator).2), [not_an_operator]);
}

#[test]
fn an_address_looks_like_no_other_field() {
    let sly = r#""a>, relay=mx[192.0.2.9]:25, delay=1, status=sent (250 ok)"@d.example"#;
    let told = address_for_log(sly);
    assert!(!told.contains([' ', '>', '(']) && told.ends_with("@d.example"), "{told}");
    let (_, json, _) = render(&attempt(sly, Status::Bounced, Decider::Delivery, "no"));
    assert_eq!((&json["to"], &json["status"]), (&told.into(), &"bounced".into()));
    assert_eq!(address_for_log("b\u{fc}cher+x\u{2028}@d.example"), "b\u{fc}cher+x?@d.example");
}

#[test]
fn text_is_printable_bounded_and_on_one_line() {
    let long = "\u{fc}\n".repeat(300);
    assert_eq!(sanitize(&long), "?".repeat(500));
    let text = |decider| render(&attempt("r@d", Status::Bounced, decider, &long)).1["text"].clone();
    assert_eq!(text(Decider::Lifetime), format!("delivery time expired; last: {}", "?".repeat(500)));
    assert_eq!(text(Decider::Operator("ann")), format!("by ann: {}", "?".repeat(492)));
    let (_, _, record) =
        render(&Paused { id: ID, protocol: Smtp, description: "a\r\n7 0000000000000002: removed" });
    assert_eq!(
        read(&record),
        [Paused { id: ID, protocol: Smtp, description: "a??7 0000000000000002: removed" }]
    );
}

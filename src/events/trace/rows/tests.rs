//! Tests of the way from frames to rows.

use holdfast_core::queue::MessageId;
use holdfast_core::queue::tables::routes::Protocol;
use proptest::prelude::*;

use super::figures::Figures;
use super::follower::Round;
use super::row::{Row, SERVICE, Sorted};
use super::splitter::Splitter;
use super::tail::Frame;
use crate::mail_event::{Decider, Delays, Greeting, Lines, MailEvent, Status};

const ID: MessageId = MessageId(77);

fn frame(node: u64, ms: u64, events: &[(MailEvent<'_>, &str)]) -> Frame {
    let mut frame = Frame { node, ..Frame::default() };
    frame.cursor.frames.0 = ms as usize;
    for (event, owners) in events {
        let mut lines = Lines::default();
        lines.push(event);
        lines.iter().for_each(|line| line.write_record(&ms.to_string(), &mut frame.records));
        frame.records += owners;
    }
    frame
}

/// Returns the way of a message for two customers and a stranger. Node 3 erases late, and node 1 never.
fn frames(text: &str) -> Vec<Frame> {
    let active =
        || (MailEvent::Active { id: ID, sender: text.into(), size_bytes: 9, recipient_count: 3 }, "");
    let delivery = |ms, to: &'static str, tls, owner| {
        let attempt = MailEvent::Attempt {
            id: ID,
            protocol: Protocol::Smtp,
            recipient: to.into(),
            relay: None,
            delays: Delays::default(),
            dsn: "2.0.0",
            status: Status::Sent,
            decider: Decider::Delivery,
            reply: text,
        };
        frame(2, ms, &[active(), (MailEvent::Connection { id: ID, tls }, ""), (attempt, owner)])
    };
    let recipients = ["ann@a.example", "eve@far.example", "bob@b.example"].map(Into::into).into();
    let envelope = MailEvent::Envelope {
        id: ID,
        greeting: Some(Greeting { helo: text, tls: Some("TLSv1.3"), author: None }),
        recipients,
    };
    let erased = || (MailEvent::Erased { id: ID, lag_s: 0.1 }, "");
    vec![
        frame(1, 1000, &[active(), (envelope, "@a,,b\n")]),
        delivery(2000, "ann@a.example", Some("Verified"), "@a\n"),
        delivery(3000, "bob@b.example", None, "@b\n"),
        frame(2, 4000, &[(MailEvent::Removed { id: ID }, ""), erased()]),
        frame(3, 30_000, &[erased()]),
    ]
}

fn split(rounds: impl Iterator<Item = Frame>) -> (Splitter, Sorted) {
    let mut splitter = Splitter::default();
    let mut out = Sorted { cluster: Some("c".into()), ..Sorted::default() };
    for frames in rounds.map(|it| vec![it]).chain([Vec::new()]) {
        let until = crate::trace::statement::Time(30_000);
        splitter.apply(
            &Round { until, frames, members: vec![1, 2, 3], erase_within_ms: 10_000, ..Round::default() },
            &mut out,
        );
        splitter.sweep(&mut out);
        splitter = serde_json::from_str(&serde_json::to_string(&splitter).unwrap()).unwrap();
    }
    (splitter, out)
}

proptest! {
    #[test]
    fn each_owner_gets_its_lines_once_in_any_order_and_whatever_strangers_write(
        order in Just(vec![0, 1, 2, 3, 4]).prop_shuffle(),
        text in r#"(\n@b|\t|"|\\|,"id":"|,"layout":"=E|<b>|é|x| ){0,8}"#,
    ) {
        let frames = frames(&text);
        let (_, out) = split(order.iter().map(|at| frames[*at].clone()));
        for (owner, own, lines) in [("a", "ann@", 8), ("b", "bob@", 8), (SERVICE, "eve@", 5)] {
            let rows = str::from_utf8(&out.days[&(owner.into(), 0)].rows).unwrap();
            let places = std::collections::BTreeSet::from_iter(rows.lines().map(|row| Row::parse(row).unwrap().place));
            prop_assert_eq!((rows.lines().count(), places.len()), (lines, lines), "{}", rows);
            prop_assert!(["ann@", "bob@", "eve@"].iter().all(|name| rows.contains(name) == (*name == own)));
            prop_assert!(rows.contains("Verified") == (owner == "a") && rows.contains("nrcpt=3") == (owner == SERVICE));
            prop_assert!(rows.lines().all(|row| Row::id_in(row) == Some(&ID.to_string())));
        }
    }
}

#[test]
fn figures_show_cleartext_to_its_owner_and_measure_erasure_from_the_settlement() {
    let (mut splitter, mut out) = split(frames("x").into_iter());
    let of = |out: &Sorted, owner: &str| out.days[&(owner.into(), 0)].figures.clone();
    assert_eq!(["a", "b", SERVICE].map(|it| of(&out, it).cleartext.total), [0, 1, 1]);
    assert_eq!(
        (of(&out, "a").erasures, &of(&out, "a").late.rows[0][2..]),
        (2, &["3", "26.0"].map(String::from)[..])
    );
    let mut open = Figures::default();
    ["a", "other"].iter().for_each(|owner| splitter.add_unconfirmed(owner, &(0..=0), &mut open));
    splitter.until.0 += 8 * 86_400_000;
    splitter.sweep(&mut out);
    assert_eq!((open.unconfirmed.total, &*open.unconfirmed.rows[0][2]), (1, "node 1"));
    assert_eq!(of(&out, "a").unconfirmed, open.unconfirmed);
}

//! Forges histories, each of which must fail exactly its promise.

use holdfast_control::operations::drill::fleet::Adoption;
use holdfast_control::operations::drill::inspect::DrillMember;
use holdfast_control::operations::drill::mail::{MailStep, NodeMail, Outcome};
use holdfast_control::operations::drill::search::SearchResult;
use holdfast_control::operations::route_survey::RouteSurvey;
use holdfast_core::queue::ledger::Ledger;

use super::*;
use crate::drill::catalog::{HANDOVER, Scenario};
use crate::drill::history::{NodeState, Place, Received, Routes, Sample, TakeOver};
use crate::drill::page;
use crate::drill::summary::Summary;

struct Case {
    setup: Setup,
    history: History,
    evidence: Evidence,
}

impl Case {
    /// Node 2 relays message `n` at second `10 n`. Node 1 leads with one connection, hands off a
    /// customer's message, and fails at second 10.
    fn good() -> Case {
        let member = |id| DrillMember { id, admin: "a".into(), power: "p".into(), network: "n".into() };
        let balances = |count| {
            let ledger = Ledger { accepted: count, handed_off: count, ..Ledger::default() };
            [1, 2].map(|node| Balance { node, ledger, waiting: 0 }).to_vec()
        };
        let sent = |n| Sent {
            number: n,
            node: 2,
            begun_ms: n * 10_000,
            ended_ms: n * 10_000 + 5,
            answer: Answer::Accepted,
        };
        let leads = |node, at_ms| Sample {
            node,
            at_ms,
            state: NodeState::Leader,
            lacks_quorum: false,
            leads: Some(node),
            waiting: 0,
            connections: 1,
        };
        let routes = |leader| {
            let survey = RouteSurvey { routes: [("a.example".into(), None)].into(), ..Default::default() };
            Routes { leader: Some(leader), surveys: [1, 2, 3].map(|id| (id, survey.clone())).into() }
        };
        let fault = FaultRecord {
            nodes: [1].into(),
            ordered_ms: 10_000,
            ended_ms: Some(15_000),
            recovered_ms: Some(16_000),
            confirmed: true,
            ..FaultRecord::default()
        };
        let mut case = Case {
            setup: Setup {
                members: vec![member(1), member(2)],
                smtp: [1, 2].map(|id| (id, String::new())).into(),
                before: balances(5),
                search_proven: [1, 2].into(),
                routes: routes(1),
                ..Setup::default()
            },
            history: History {
                sent: (0..3).map(sent).collect(),
                received: (0..3)
                    .map(|n| Received { number: n, at_ms: n * 10_000 + 9, is_intact: true })
                    .collect(),
                samples: vec![leads(1, 0), leads(1, 9900), leads(2, 11_000)],
                events: Vec::new(),
                faults: vec![fault],
            },
            evidence: Evidence {
                interrupted: None,
                waiting: Some(0),
                searches: [1, 2].map(|id| (id, SearchResult::default())).into(),
                after: balances(8),
                routes: routes(2),
                mail: [1, 2].map(|id| (id, Ok(NodeMail::default()))).into(),
                datacenters: Vec::new(),
            },
        };
        case.record(1, 100, 1, Outcome::Delivered);
        case
    }

    fn mail(&mut self, node: u64) -> &mut NodeMail {
        self.evidence.mail.entry(node).or_insert(Ok(NodeMail::default())).as_mut().unwrap()
    }

    /// Adds a step of a customer's message to the record of `node`, just before the fault.
    fn record(&mut self, node: u64, message: u64, recipient: u64, outcome: Outcome) {
        self.mail(node).steps.push(MailStep { message, recipient, at_ms: 9500, outcome });
    }

    /// Has `first` and then node 2 hand off `count` messages, each for two recipients.
    fn repeat_for_customers(&mut self, first: u64, count: u64) -> &mut Case {
        for (node, recipient) in [(first, 1), (first, 2), (2, 1), (2, 2)] {
            (0..count).for_each(|message| self.record(node, message, recipient, Outcome::Delivered));
        }
        self
    }

    /// Makes the fault one after which the leader steps aside as promised.
    fn half_work(&mut self) -> &mut StepAside {
        let fault = &mut self.history.faults[0];
        fault.began_ms = Some(10_000);
        let [led_ms, flowed_ms, red_ms, green_ms] = [11_000, 12_500, 12_000, 17_000].map(Some);
        fault.step_aside.insert(StepAside {
            words: "disk",
            led_ms,
            flowed_ms,
            red_ms,
            problem: None,
            green_ms,
        })
    }

    fn summary(&self) -> Summary {
        let scenario = Scenario { drill: &HANDOVER, node: None, label: String::new() };
        Summary::new(Some(&scenario), &self.setup, &self.history, &self.evidence)
    }

    fn repeat(&mut self, number: u64) -> &mut Case {
        self.history.received.push(Received { number, at_ms: 11_500, is_intact: true });
        self
    }

    fn miss(&mut self, waiting: Option<usize>) {
        self.history.received.truncate(1);
        self.evidence.waiting = waiting;
    }

    fn fail_at(&mut self, node: u64, at: u64) {
        let answer = Answer::Failed("reset".into());
        self.history.sent.push(Sent { number: 9, node, begun_ms: at, ended_ms: at, answer });
    }

    fn block(routes: &mut Routes, node: u64) {
        routes.surveys.get_mut(&node).unwrap().routes.insert("a.example".into(), Some("refused".into()));
    }

    fn judge(&self) -> Judge<'_> {
        Judge::new(&self.setup, &self.history, &self.evidence)
    }
}

#[test]
fn the_longest_wait_counts_only_living_nodes() {
    let mut case = Case::good();
    for (node, ended_ms) in [(1, 14_000), (2, 12_400)] {
        case.history.sent.push(Sent {
            number: 9,
            node,
            begun_ms: 11_000,
            ended_ms,
            answer: Answer::Accepted,
        });
    }
    assert_eq!(case.judge().figures().longest_wait_ms, Some(1400));
}

#[test]
fn a_restart_in_an_own_drill_hides_no_full_disk() {
    for (reply, counted) in [
        ("452 4.3.1 Error: no room", 1),
        ("452 4.3.1 full", 1),
        ("421 4.3.2 shutting down", 0),
        ("421 4.7.0 no room for a session", 0),
    ] {
        let mut case = Case::good();
        case.history.faults.clear();
        let sent = &mut case.history.sent[0];
        sent.answer = Answer::Refused(reply.into());
        let node = sent.node;
        let at_ms = sent.ended_ms + 1000;
        let state = NodeState::Silent;
        case.history.samples =
            vec![Sample { node, at_ms, state, lacks_quorum: false, leads: None, waiting: 0, connections: 0 }];
        assert_eq!(case.judge().figures().not_accepted, counted, "{reply}");
    }
}

#[test]
fn a_lost_quorum_shows_in_the_figures_of_an_own_drill_and_an_election_does_not() {
    let figures = |silent: &[u64], lacks_quorum| {
        let mut case = Case::good();
        case.history.faults.clear();
        case.history.samples.clear();
        for (at_ms, node) in [0, 10_000, 19_000].into_iter().flat_map(|at| [(at, 1), (at, 2), (at, 3)]) {
            let (state, lacks_quorum) = match node {
                _ if at_ms == 10_000 && silent.contains(&node) => (NodeState::Silent, false),
                _ if at_ms == 10_000 && lacks_quorum => (NodeState::Impaired, true),
                2 if at_ms != 10_000 => (NodeState::Leader, false),
                _ => (NodeState::Follower, false),
            };
            let leads = (state == NodeState::Leader).then_some(1);
            case.history.samples.push(Sample {
                node,
                at_ms,
                state,
                lacks_quorum,
                leads,
                waiting: 0,
                connections: 0,
            });
        }
        case.history.sent[1].ended_ms = 19_722;
        let figures = case.judge().figures();
        (figures.no_quorum_ms, figures.longest_wait_ms)
    };
    assert_eq!(figures(&[1, 3], true), (9000, Some(9722)));
    assert_eq!(figures(&[], true), (9000, Some(9722)));
    assert_eq!(figures(&[2], false), (0, Some(5)));
    assert_eq!(figures(&[1, 2, 3], false).0, 0, "the drill itself may be cut off");
}

#[test]
fn each_forged_history_fails_exactly_its_promise() {
    #[track_caller]
    fn check(expected: &str, forge: fn(&mut Case)) {
        let mut case = Case::good();
        forge(&mut case);
        let failed = case.judge().checks(true).into_iter().filter(|check| check.verdict != Kept);
        let failed: Vec<String> = failed.map(|check| format!("{} {:?}", check.name, check.verdict)).collect();
        assert_eq!(failed.join(", "), expected);
    }
    check("", |_| {});
    check("no_loss Broken", |c| c.miss(Some(0)));
    check("no_loss Broken", |c| c.miss(Some(1)));
    check("no_loss Unchecked", |c| c.miss(Some(2)));
    check("no_loss Unchecked", |c| c.miss(None));
    check("intact Broken", |c| c.history.received[0].is_intact = false);
    check("intact Broken, service Broken", |c| c.history.sent[0].answer = Answer::Refused("451".into()));
    check("", |c| _ = c.repeat(1));
    check("duplicates Broken", |c| _ = c.repeat(0));
    check("duplicates Broken", |c| _ = c.repeat(1).repeat(1));
    check("duplicates Broken", |c| c.repeat(1).history.faults[0].hands_over = true);
    check("", |c| _ = c.repeat_for_customers(1, 2));
    check("duplicates Broken", |c| _ = c.repeat_for_customers(1, 3));
    check("", |c| c.repeat_for_customers(1, 3).history.samples[1].connections = 2);
    check("duplicates Broken", |c| c.repeat_for_customers(1, 3).history.samples[2].connections = 2);
    check("duplicates Broken", |c| c.repeat_for_customers(1, 1).history.faults[0].hands_over = true);
    check("duplicates Broken", |c| c.repeat_for_customers(1, 3).mail(2).why_incomplete = Some("gap".into()));
    check("", |c| _ = c.half_work());
    check("step_aside Broken", |c| c.half_work().led_ms = None);
    check("step_aside Broken", |c| c.half_work().flowed_ms = Some(40_001));
    check("status Broken", |c| c.half_work().red_ms = None);
    check("status Broken", |c| c.half_work().green_ms = Some(45_001));
    check("", |c| {
        c.half_work();
        c.fail_at(2, 12_000);
    });
    check("service Broken", |c| {
        c.half_work();
        c.fail_at(2, 13_000);
    });
    check("erasure Broken", |c| c.evidence.searches.get_mut(&2).unwrap().readable = 1);
    check("erasure Unchecked", |c| _ = c.evidence.searches.remove(&2));
    check("erasure Unchecked", |c| c.setup.search_proven.clear());
    check("balance Broken", |c| c.setup.before[1].waiting = 1);
    check("no_loss Broken, balance Broken", |c| c.evidence.after[1].ledger.handed_off -= 1);
    check("balance Broken", |c| c.evidence.after = c.setup.before.clone());
    check("balance Unchecked", |c| c.setup.before.truncate(1));
    check("balance Unchecked", |c| c.evidence.after.truncate(1));
    check("", |c| c.fail_at(1, 12_000));
    check("service Broken", |c| c.fail_at(1, 17_000));
    check("service Broken", |c| c.fail_at(2, 12_000));
    check("service Broken", |c| c.history.faults[0].stalled = true);
    check("routes Broken", |c| Case::block(&mut c.evidence.routes, 2));
    check("routes Broken", |c| {
        // Leadership has gone back, because only node 1 is admitted.
        Case::block(&mut c.evidence.routes, 2);
        c.evidence.routes.leader = Some(1);
    });
    check("", |c| Case::block(&mut c.evidence.routes, 3));
    check("routes Unchecked", |c| {
        [&mut c.setup.routes, &mut c.evidence.routes].into_iter().for_each(|it| Case::block(it, 1));
        Case::block(&mut c.evidence.routes, 2);
    });
    check("routes Unchecked", |c| _ = c.evidence.routes.surveys.remove(&2));
    check("recovery Broken", |c| c.history.faults[0].recovered_ms = None);
    check("service Unchecked, recovery Unchecked", |c| c.history.faults[0].confirmed = false);
}

/// As [`Case::good`] in `lv`, whose nodes have the numbers 1 and 2. `la`, with node 3, accepts
/// message 7 and crashes.
fn good_fleet() -> Case {
    let mut case = Case::good();
    let place = |name: &str, first, ids: &[u64]| Place { name: name.into(), first, ids: ids.into() };
    let own = Case::good();
    case.setup.datacenters =
        vec![(place("lv", 1, &[1, 2]), own.setup.clone()), (place("la", 3, &[1]), own.setup)];
    case.evidence.datacenters = vec![own.evidence.clone(), own.evidence];
    case.history.samples[2] = Sample { node: 3, at_ms: 9900, ..case.history.samples[0] };
    case.history.sent.push(Sent {
        number: 7,
        node: 3,
        begun_ms: 9000,
        ended_ms: 9005,
        answer: Answer::Accepted,
    });
    case.history.received.push(Received { number: 7, at_ms: 14_000, is_intact: true });
    let take_over = Some(TakeOver::Done(Adoption { heir: "lv".into(), adopted: 1 }));
    let fault = &mut case.history.faults[0];
    fault.nodes = [3].into();
    fault.began_ms = Some(10_000);
    fault.take_over = take_over;
    case
}

#[test]
fn each_forged_history_of_a_fleet_fails_exactly_its_promise() {
    type Forgery = fn(&mut Case);
    let cases: [(&str, &str, Forgery); 16] = [
        ("take_over Broken", "1 of 1 test message", |c| {
            c.history.faults[0].copied_until_ms = Some(9005);
            c.history.received[3].at_ms = 15_500
        }),
        ("take_over Unchecked", "no test mail waited", |c| {
            c.history.faults[0].copied_until_ms = Some(9004);
            c.history.received[3].at_ms = 15_500
        }),
        ("", "", |c| {
            c.history.faults[0].alone_ms = Some(13_000);
            c.fail_at(2, 12_000)
        }),
        ("service Broken", "node 2", |c| {
            c.history.faults[0].alone_ms = Some(11_000);
            c.fail_at(2, 12_000)
        }),
        ("", "", |_| {}),
        ("take_over Broken", "1 of 1 test message", |c| c.history.received[3].at_ms = 15_500),
        ("take_over Unchecked", "no test mail waited", |c| c.history.received[3].at_ms = 9500),
        ("take_over Broken", "no witness", |c| {
            c.history.faults[0].take_over = Some(TakeOver::Failed("no witness".into()))
        }),
        ("", "", |c| _ = c.repeat(1)),
        ("duplicates Broken", "no. 7", |c| c.history.received.push(c.history.received[3])),
        ("", "", |c| _ = c.repeat_for_customers(3, 9)),
        ("duplicates Broken", "9 duplicates, above the bound of 2", |c| {
            c.repeat_for_customers(3, 9).mail(3).steps.iter_mut().for_each(|step| step.at_ms = 8900)
        }),
        ("erasure Broken", "in la, ", |c| {
            c.evidence.datacenters[1].searches.get_mut(&1).unwrap().readable = 1
        }),
        ("balance Broken", "in la, on node 1", |c| c.evidence.datacenters[1].after[0].ledger.ceded = 1),
        ("service Broken", "node 2 of lv", |c| c.fail_at(2, 12_000)),
        ("routes Broken", "in lv, ", |c| Case::block(&mut c.evidence.datacenters[0].routes, 2)),
    ];
    for (expected, words, forge) in cases {
        let mut case = good_fleet();
        forge(&mut case);
        let failed = Vec::from_iter(case.judge().checks(true).into_iter().filter(|it| it.verdict != Kept));
        let names = Vec::from_iter(failed.iter().map(|check| format!("{} {:?}", check.name, check.verdict)));
        assert_eq!(names.join(", "), expected);
        assert!(failed.iter().all(|check| check.finding.contains(words)), "{failed:?}");
    }
}

#[test]
fn customers_mail_is_counted_in_messages() {
    let mut case = Case::good();
    case.repeat_for_customers(1, 2);
    // Two leaders that each serve one recipient of a message repeat nothing.
    case.record(2, 100, 2, Outcome::Delivered);
    for outcome in [Outcome::Accepted, Outcome::Deferred, Outcome::Unanswered, Outcome::Bounced] {
        case.record(2, 200, 1, outcome);
    }
    let expected = serde_json::json!({
        "accepted": 1, "delivered": 3, "deferred": 1, "bounced": 1, "lost": 0,
        "twice": 2, "twice_max": 2, "possibly_twice": 1,
    });
    assert_eq!(serde_json::json!(case.judge().customers), expected);
    case.evidence.mail.insert(1, Err("silent".into()));
    let partial = case.judge().customers;
    assert_eq!((partial.delivered, partial.twice, partial.possibly_twice), (Some(3), None, None));
}

#[test]
fn a_crashed_leader_leaves_the_number_of_duplicates_unknown() {
    let mut cluster = Case::good();
    let mut fleet = good_fleet();
    cluster.mail(1).has_crashed = true;
    fleet.mail(3).has_crashed = true;
    let [cluster, fleet] = [cluster, fleet].map(|case| case.judge().customers);
    assert_eq!((cluster.twice, cluster.possibly_twice), (None, Some(2)));
    assert_eq!((fleet.twice, fleet.possibly_twice), (None, None));
    assert_eq!(fleet.repeats_in_words().unwrap(), "recipients may have got duplicates");
}

#[test]
fn every_form_of_the_result_says_what_was_not_shown() {
    #[track_caller]
    fn check(names: &str, reason: &str, headline: &str, forge: fn(&mut Case)) {
        let mut case = Case::good();
        forge(&mut case);
        let summary = case.summary();
        assert_eq!(Vec::from_iter(summary.not_shown.iter().map(|it| it.name)).join(" "), names);
        assert_eq!(summary.headline, headline);
        let text = summary.text();
        let page = page::render(&summary);
        let record = summary.record();
        assert!(text.contains(reason) && page.to_lowercase().contains(reason), "{text}");
        assert_eq!(text.matches("NOT SHOWN").count(), summary.not_shown.len());
        assert_eq!(page.matches("? Not shown").count(), summary.not_shown.len());
        assert_eq!(record.verdict == Kept && !record.title.contains("Not shown"), names.is_empty());
    }
    const NO_MAIL: &str = "No promise was seen to break. Not shown: real mail";
    const NO_ROUTES: &str = "No promise was seen to break. Not shown: working routes";
    const UNCHECKED: &str = "Not everything could be checked";
    check("", "", "All promises were kept", |_| {});
    check("", "", "All promises were kept; recipients got 2 duplicates, within the bound of 2", |c| {
        c.repeat_for_customers(1, 2);
    });
    check("customer_mail", "none was delivered", NO_MAIL, |c| c.mail(1).steps.clear());
    check("customer_mail", "node 2 did not list it (silent)", NO_MAIL, |c| {
        c.evidence.mail.insert(2, Err("silent".into()));
    });
    check("customer_mail", "node 2 has a gap", NO_MAIL, |c| {
        c.mail(2).why_incomplete = Some("has a gap".into())
    });
    check("", "", "All promises were kept", |c| c.mail(2).has_crashed = true);
    let crashed = NO_MAIL.replace(". ", "; recipients may have got up to 2 duplicates. ");
    check("customer_mail", "node 1 crashed", &crashed, |c| c.mail(1).has_crashed = true);
    check("erasure", "node 2 could not be searched", UNCHECKED, |c| _ = c.evidence.searches.remove(&2));
    check("routes", "0 of 1 route work", UNCHECKED, |c| {
        [&mut c.setup.routes, &mut c.evidence.routes].into_iter().for_each(|it| Case::block(it, 1));
        Case::block(&mut c.evidence.routes, 2);
    });
    check("all_routes", "1 of 2 passed no test", NO_ROUTES, |c| {
        for survey in c.setup.routes.surveys.values_mut().chain(c.evidence.routes.surveys.values_mut()) {
            survey.routes.insert("b.example".into(), Some("refused".into()));
        }
    });
    check("all_routes", "no routes to try", NO_ROUTES, |c| {
        c.setup
            .routes
            .surveys
            .values_mut()
            .chain(c.evidence.routes.surveys.values_mut())
            .for_each(|it| it.routes.clear());
    });
}

#[test]
fn an_interrupted_or_empty_drill_keeps_nothing() {
    let mut interrupted = Case::good();
    let mut empty = Case::good();
    interrupted.evidence.interrupted = Some("stopped".into());
    empty.history.sent.clear();
    for case in [interrupted, empty] {
        assert!(case.judge().checks(true).iter().all(|check| check.verdict == Unchecked));
    }
}

#[test]
fn idle_time_is_no_pause_in_delivery() {
    let mut case = Case::good();
    assert_eq!(case.judge().figures().delivery_pause_ms, Some(9));
    case.history.received[1].at_ms = 11_400;
    assert_eq!(case.judge().figures().delivery_pause_ms, Some(1400));
}

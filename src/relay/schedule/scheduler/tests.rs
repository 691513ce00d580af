//! Tests of the scheduler's fairness, probes and limits.

use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::retry::Backoff;

use super::*;

fn scheduler() -> Scheduler {
    let probe = Backoff { min_ms: 1000, max_ms: 8000 };
    let pace = ConcurrencyPolicy { connections_initial: 2, connections_max: 4, probe };
    Scheduler::new(ConnectionLimits { connections_max: 10, per_destination: pace })
}

fn job(n: u16) -> Job {
    Job {
        id: MessageId::new(ClusterTime(1), 1, 1, n),
        recipients: vec![0],
        attempts: 0,
        parties: Parties::default(),
    }
}

#[test]
fn a_release_ends_all_waits_of_one_destination_page_by_page() {
    let mut s = scheduler();
    let repaired = "repaired".to_string();
    let other = "other".to_string();
    for n in 0..12_000 {
        s.add_later(if n % 2 == 0 { &repaired } else { &other }, job(n), 600_000);
    }
    s.not_reached(&repaired, "", 0, 0);
    s.release(&repaired, 5);
    let mut pages = 0;
    while s.wakes_at_ms(5) == Some(5) {
        pages += usize::from(s.advance(5));
    }
    assert_eq!((pages, s.open_next(5)), (3, Some(repaired.clone())));
    assert_eq!(std::iter::from_fn(|| s.take(&repaired)).count(), 6000);
    assert_eq!((s.take(&other), s.wakes_at_ms(5)), (None, Some(600_000)));
}

#[test]
fn a_dead_destination_is_one_probe_per_interval_and_delays_nobody() {
    let mut s = scheduler();
    let dead = "dead".to_string();
    let alive = "alive".to_string();
    for n in 0..1000 {
        s.add(&dead, job(n));
    }
    let mut probes = 0;
    for now in (0..60_000).step_by(100) {
        while let Some(key) = s.open_next(now) {
            assert_eq!(key, dead);
            probes += 1;
            let job = s.take(&key).unwrap();
            s.return_job(&key, job);
            s.not_reached(&key, "", now, 0);
            s.closed(&key, now);
        }
    }
    assert!((8..16).contains(&probes), "{probes} probes in a minute");
    s.add(&alive, job(2000));
    assert_eq!(s.open_next(60_000), Some(alive));
}

/// The connections that were opened together fail together: that is one failure, and the next probe
/// is as near as after one.
#[test]
fn connections_that_fail_together_fail_once() {
    let mut s = scheduler();
    let key = "dead".to_string();
    (0..10).for_each(|n| s.add(&key, job(n)));
    let opened = std::iter::from_fn(|| s.open_next(0)).count();
    assert_eq!(opened, 2);
    assert!(s.not_reached(&key, "", 5, 0));
    assert!(!s.not_reached(&key, "", 6, 0), "known");
    (0..opened).for_each(|_| s.closed(&key, 6));
    assert_eq!(s.open_next(1100), Some(key.clone()), "the shortest pause");
    assert!(s.not_reached(&key, "", 1200, 0), "the probe's failure is news");
}

/// A host that takes three connections has a fourth now and then, not with every message.
#[test]
fn a_host_that_refuses_extra_connections_is_rarely_offered_more() {
    let mut s = scheduler();
    let key = "small".to_string();
    let mut refused = 0;
    (0..20_000).for_each(|n| s.add(&key, job(n)));
    let mut open = 0;
    for now in 0..10_000 {
        while s.open_next(now).is_some() {
            s.idle(&key, false);
            if open == 3 {
                refused += 1;
                assert!(!s.not_reached(&key, "421", now, 0), "it is there");
                s.closed(&key, now);
            } else {
                open += 1;
            }
        }
        assert!(s.take(&key).is_some());
        s.reached(&key);
    }
    assert!(open == 3 && (1..8).contains(&refused), "{open} open, {refused} refused");
}

/// A new leader probes destinations that its predecessor could not reach, without delaying the
/// others.
#[test]
fn formerly_unreachable_destinations_delay_no_others_under_a_new_leader() {
    let mut s = scheduler();
    for n in 0..100 {
        let key = format!("away{n}");
        s.assume_unreachable(&key, 9, 5);
        s.add(&key, job(n));
    }
    s.add(&"there".into(), job(200));
    let first: Vec<DestinationId> = (0..2).filter_map(|_| s.open_next(5)).collect();
    assert!(first.contains(&"there".to_string()), "{first:?}");
    assert_eq!(s.why_down(&"away7".into()), Some(DownReason::UnreachableBefore));
}

#[test]
fn a_destination_that_is_back_opens_with_rising_concurrency() {
    let mut s = scheduler();
    let key = "d".to_string();
    for n in 0..100 {
        s.add(&key, job(n));
    }
    assert_eq!(s.open_next(0), Some(key.clone()));
    s.not_reached(&key, "", 0, 0);
    s.closed(&key, 0);
    assert_eq!((s.open_next(999), s.wakes_at_ms(999)), (None, Some(1000)));
    assert!(s.open_next(1000).is_some());
    assert_eq!(s.open_next(1000), None, "one probe");
    s.reached(&key);
    assert!(s.open_next(1001).is_some());
    assert_eq!(s.open_next(1001), None);
    s.reached(&key);
    s.reached(&key);
    assert_eq!((0..9).filter(|_| s.open_next(1002).is_some()).count(), 2, "up to its limit");
}

/// P8: whoever has mail sent to domains whose hosts keep connections and say nothing must not keep
/// it from customers, nor from all other domains for good; and notices, which go where strangers
/// say, keep nobody from anything.
#[test]
fn p8_domains_that_never_answer_leave_connections_to_others() {
    let mut s = scheduler();
    let open =
        |s: &mut Scheduler, now| std::iter::from_fn(|| s.open_next(now)).collect::<Vec<DestinationId>>();
    let notices = |n: u64| format!("mx:d{n}.example/opportunistic/notices");
    (0..100).for_each(|n| s.add(&notices(n), job(1)));
    assert_eq!(open(&mut s, 0).len(), 1, "an eighth of ten");
    let name = |n: u64| format!("mx:d{n}.example/opportunistic");
    (0..100).for_each(|n| s.add(&name(n), job(1)));
    assert_eq!(open(&mut s, 0).len(), 7, "three quarters with those");
    s.add(&"mx:25/opportunistic".into(), job(2));
    assert_eq!(open(&mut s, 0), ["mx:25/opportunistic"], "a host of a route that is called mx");
}

/// P8: of domains that are down again and again one after the other is looked for; living ones do
/// not wait behind them.
#[test]
fn p8_dead_domains_leave_connections_to_living_ones() {
    let mut s = scheduler();
    let mut now = 0;
    (0..100).for_each(|n| s.add(&format!("mx:d{n}.example/opportunistic"), job(1)));
    for _ in 0..100 {
        while let Some(key) = s.open_next(now) {
            s.not_reached(&key, "4.4.1 refused", now, 0);
            s.closed(&key, now);
        }
        now += 1000;
    }
    now += 100_000;
    assert_eq!(std::iter::from_fn(|| s.open_next(now)).count(), 2, "a quarter of ten");
    assert_eq!(s.wakes_at_ms(now), None, "the others wait for one of these");
    let good = "mx:good.example/opportunistic".to_string();
    s.add(&good, job(3));
    assert_eq!(s.open_next(now), Some(good));
}

/// A notice to a working host does not wait behind dead hosts, although some of those are always
/// due.
#[test]
fn p10_dead_hosts_do_not_starve_a_notice_to_a_working_one() {
    let mut s = scheduler();
    let mut now = 0;
    (0..1000).for_each(|n| s.add(&format!("mx:d{n}.example/opportunistic/notices"), job(1)));
    let mut open: VecDeque<DestinationId> = std::iter::from_fn(|| s.open_next(now)).collect();
    let good = "mx:good.example/opportunistic/notices".to_string();
    for n in 0..5000 {
        let key = open.pop_front().expect("there is always one that is due");
        s.not_reached(&key, "4.4.1 timed out", now, 0);
        s.closed(&key, now);
        now += 100;
        open.extend(std::iter::from_fn(|| s.open_next(now)));
        if n == 3000 {
            s.add(&good, job(2));
        }
        if open.contains(&good) {
            assert!(n < 3010, "after {}", n - 3000);
            return;
        }
    }
    panic!("it has none");
}

/// One job is one connection, also while that is being opened.
#[test]
fn a_connection_that_is_being_opened_takes_a_job() {
    let mut s = scheduler();
    let key = "d".to_string();
    s.add(&key, job(1));
    assert_eq!((s.open_next(0), s.open_next(0)), (Some(key.clone()), None));
    s.add(&key, job(2));
    assert_eq!((s.open_next(0), s.open_next(0)), (Some(key.clone()), None));
    s.idle(&key, false);
    assert_eq!((s.take(&key), s.open_next(0)), (Some(job(1)), None));
    s.add(&key, job(3));
    assert_eq!(s.open_next(0), None, "its limit");
}

/// P8: messages at which a destination hangs up hold up its other mail for the shortest pause each.
#[test]
fn p8_a_hangup_within_a_message_is_no_reason_for_long_pauses() {
    let mut s = scheduler();
    let key = "d".to_string();
    (0..20).for_each(|n| s.add(&key, job(n)));
    let mut now = 0;
    for _ in 0..10 {
        assert_eq!(s.open_next(now), Some(key.clone()));
        s.idle(&key, false);
        s.take(&key);
        s.failed_mid_transaction(&key, "4.4.2 lost connection", 0, now, 0);
        s.closed(&key, now);
        now = s.wakes_at_ms(now).unwrap();
    }
    assert_eq!(now, 10_000);
}

/// P8: nor does a host that takes each message's sender and breaks off then get all its mail at
/// once, by connections that were being opened meanwhile.
#[test]
fn p8_a_host_that_breaks_off_is_tried_once_in_a_while() {
    let mut s = scheduler();
    let key = "d".to_string();
    (0..1000).for_each(|n| s.add(&key, job(n)));
    let mut tried = 0;
    let mut open = 0;
    for now in (0..60_000).step_by(10) {
        open += std::iter::from_fn(|| s.open_next(now)).count();
        if open > 0 {
            s.idle(&key, false);
            s.take(&key).unwrap();
            s.sender_accepted(&key, now, 0);
            open += std::iter::from_fn(|| s.open_next(now)).count();
            s.failed_mid_transaction(&key, "4.4.2 lost connection", 0, now, 0);
            s.closed(&key, now);
            tried += 1;
            open -= 1;
        }
    }
    assert!((40..90).contains(&tried), "{tried} tried in a minute");
    // The next message may be a very long one.
    let now = s.wakes_at_ms(60_000).unwrap();
    assert!(s.open_next(now).is_some() && s.sender_accepted(&key, now, 0) && s.open_next(now).is_none());
    assert!(s.open_next(now + 1000).is_some(), "others do not wait for its end");
    assert!(s.sender_accepted(&key, now + 1000, 0) && s.open_next(now + 5000).is_none(), "two at the most");
    s.reached(&key);
    assert!(!s.destinations[&key].is_down(), "it has ended a transaction");
}

/// A route that changes has all jobs looked for anew. Mail for others is not tried before its time
/// for that.
#[test]
fn a_rescan_keeps_retry_times_unless_the_destination_changes() {
    let mut s = scheduler();
    let [here, there] = ["here", "there"].map(String::from);
    for n in 1..=3 {
        s.add_later(&here, Job { attempts: 5, ..job(n) }, 1000);
    }
    // It is put together with recipients that wait for nothing, or for something else.
    let of_five = |recipients: &[u16]| Job { recipients: recipients.to_vec(), ..job(5) };
    s.add_later(&here, of_five(&[4, 1]), 2000);
    s.add_later(&here, of_five(&[2]), 3000);
    s.clear_jobs();
    s.forget_wait(job(5).id, 2);
    s.retry_now(job(3).id);
    s.add_from_scan(&here, job(1));
    s.add_from_scan(&there, job(2));
    s.add_from_scan(&here, job(3));
    s.add_from_scan(&here, of_five(&[0, 1, 2, 3, 4]));
    s.scan_finished();
    s.add_from_scan(&here, job(4));
    let mut taken = |key| std::iter::from_fn(|| s.take(key)).collect::<Vec<Job>>();
    assert_eq!([taken(&here), taken(&there)], [vec![job(3), of_five(&[0, 2, 3]), job(4)], vec![job(2)]]);
    assert!(!s.advance(999) && s.advance(1000));
    assert_eq!(s.take(&here), Some(Job { attempts: 5, ..job(1) }));
    assert!(s.advance(2000));
    assert_eq!(s.take(&here), Some(of_five(&[1, 4])));
}

#[test]
fn the_reason_for_an_outage_is_kept_until_the_destination_is_back() {
    let mut s = scheduler();
    let key = "d".to_string();
    s.add(&key, job(1));
    s.open_next(0);
    s.not_reached(&key, "4.4.1 refused", 0, 0);
    assert_eq!(s.why_down(&key), Some(DownReason::Failure("4.4.1 refused".into())));
    s.reached(&key);
    assert_eq!(s.why_down(&key), None);
}

/// Mail to ever new domains must not fill the memory with destinations.
#[test]
fn p8_destinations_that_nothing_waits_for_are_forgotten() {
    let mut s = scheduler();
    let mut about = BTreeMap::new();
    for n in 0..50_000 {
        let key = format!("d{n}");
        let now = n * 1000;
        about.insert(key.clone(), ());
        s.add(&key, job(1));
        if n == 8 {
            s.add_later(&key, job(2), u64::MAX);
        }
        while let Some(opened) = s.open_next(now) {
            let job = s.take(&opened).unwrap();
            if opened == "d7" {
                s.return_job(&opened, job);
            }
            s.not_reached(&opened, "5.1.2 it does not exist", now, 0);
            s.closed(&opened, now);
        }
        s.drop_idle_destinations(now, &mut about);
        assert!(about.len().max(s.destinations.len()) <= CLEANUP_MIN);
    }
    assert!(about.contains_key("d7") && about.contains_key("d8") && s.destinations.contains_key("d7"));
}

#[test]
fn destinations_are_served_in_turn() {
    let mut s = scheduler();
    for n in 0..100 {
        s.add(&"big".into(), job(n));
    }
    s.add(&"small".into(), job(200));
    let first: Vec<DestinationId> = (0..2).filter_map(|_| s.open_next(0)).collect();
    assert_eq!(first, ["big", "small"]);
}

#[test]
fn an_operators_retry_puts_only_the_selected_jobs_first() {
    let mut s = scheduler();
    let down = "down".to_string();
    let slow = "slow".to_string();
    s.add(&down, job(1));
    s.add(&down, job(2));
    assert!(s.open_next(0).is_some());
    s.not_reached(&down, "", 0, 0);
    s.closed(&down, 0);
    s.add_later(&slow, job(3), 5000);
    s.add_later(&slow, job(4), 6000);
    let retry = |s: &mut Scheduler, ids: BTreeSet<MessageId>| {
        ids.iter().for_each(|id| s.retry_now(*id));
        s.prioritize(&ids, 10);
    };
    retry(&mut s, [job(9).id].into());
    assert_eq!(s.open_next(10), None, "nobody asked for these");
    retry(&mut s, [job(2).id, job(4).id].into());
    let opened: BTreeSet<DestinationId> = std::iter::from_fn(|| s.open_next(10)).collect();
    assert_eq!(opened, [down.clone(), slow.clone()].into());
    assert_eq!((s.take(&down), s.take(&down)), (Some(job(2)), Some(job(1))));
    assert_eq!((s.take(&slow), s.take(&slow)), (Some(job(4)), None), "3 waits for its time");
}

#[test]
fn a_job_that_waits_comes_back_at_its_time() {
    let mut s = scheduler();
    s.add_later(&"d".into(), job(1), 500);
    s.advance(499);
    assert_eq!(s.open_next(499), None);
    s.advance(500);
    assert_eq!(s.open_next(500), Some("d".into()));
    assert_eq!(s.take(&"d".into()), Some(job(1)));
}

#[test]
fn p8_servers_that_fall_silent_at_full_speed_leave_each_other_one_a_connection() {
    let mut s = scheduler();
    let per_destination =
        ConcurrencyPolicy { connections_initial: 20, connections_max: 20, ..s.limits.per_destination };
    s.set_limits(ConnectionLimits { connections_max: 2000, per_destination });
    let open = |s: &mut Scheduler| Vec::from_iter(std::iter::from_fn(|| s.open_next(0)));
    (0..3000).for_each(|n| s.add(&format!("silent{}", n % 100), job(n)));
    let silent = open(&mut s);
    assert_eq!(silent.len(), 100 + 1000);
    (0..1600).for_each(|n| s.add(&format!("well{}", n % 800), job(n)));
    assert_eq!(BTreeSet::from_iter(open(&mut s)).len(), 800);
    for key in &silent {
        s.not_reached(key, "", 0, 0);
        s.closed(key, 0);
    }
    assert_eq!((open(&mut s).len(), s.open_further), (800, 800), "each gets its second");
}

#[test]
fn an_idle_connection_makes_room_only_if_another_destination_waits() {
    let mut s = scheduler();
    (0..10).for_each(|n| s.add(&n.to_string(), job(n)));
    let open = Vec::from_iter(std::iter::from_fn(|| s.open_next(0)));
    s.take(&open[0]);
    assert_eq!(s.may_send(&open[0], 0), Ok(()));
    s.add(&"waiting".into(), job(10));
    assert_eq!([0, 1].map(|n| s.may_send(&open[n], 0)), [Err(NoJob::Surplus), Ok(())]);
}

#[test]
fn a_shared_limit_waits_for_its_allowance_and_follows_it() {
    let mut s = scheduler();
    let key = "host:25/may/connections=4".to_string();
    let allow = |s: &mut Scheduler, connections| {
        s.set_allowances(Some([(key.clone(), Allowance { connections, per_hour: 0 })].into()));
    };
    s.set_allowances(Some(BTreeMap::new()));
    (0..9).for_each(|n| s.add(&key, job(n)));
    assert_eq!((s.open_next(0), s.demands()), (None, vec![(key.clone(), Demand { ready: 9, open: 0 })]));
    allow(&mut s, 1);
    assert_eq!([s.open_next(0), s.open_next(0)], [Some(key.clone()), None]);
    allow(&mut s, 0);
    assert_eq!(s.may_send(&key, 0), Err(NoJob::Surplus));
    s.set_allowances(None);
    assert_eq!((s.may_send(&key, 0), s.open_next(0)), (Ok(()), Some(key.clone())));
}

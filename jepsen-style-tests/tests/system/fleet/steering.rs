//! Senders are steered by DNS, nobody takes over by hand, and each fault has a name.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::fleet::trial::NAMES;
use jepsen_style_tests::fleet::zone::{self, MX, RESOLVER, TTL};
use jepsen_style_tests::fleet::{Fleet, polled};
use jepsen_style_tests::machines::hosts::{self, Hosts};
use jepsen_style_tests::panel::{Browser, Endpoint, ORIGIN, Person};
use jepsen_style_tests::peers::knot::{certificate, key_digest};
use jepsen_style_tests::peers::question::{A, ask};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{PATIENCE, faketime, needed, program, signal, wait_for};
use serde_json::Value;

use super::steering_world::{AT_RESOLVER, World, apart, is_possible, number, server};
use crate::log_store::{answer, evidence_of_service};

const TAKE_OVER_AFTER: Duration = Duration::from_secs(20);
/// The panel of node N listens at this port + N.
const PANEL_PORT: u16 = 8440;
/// `max_sessions` of the nodes whose load is tested.
const SESSIONS: usize = 400;

fn unchanged(_: &str, _: u64, text: String) -> String {
    text
}

fn with_few_sessions(_: &str, _: u64, text: String) -> String {
    let limits = format!("[smtp]\nmax_sessions = {SESSIONS}\nmax_sessions_per_client = {SESSIONS}\n");
    // One stranger's network gets no more than three quarters of the sessions.
    text.replace("[smtp]\n", &format!("{limits}exempt_networks = [\"10.99.0.254/32\"]\n"))
}

fn with_panel(name: &str, id: u64, text: String) -> String {
    let host = Hosts::address(number(name));
    let port = PANEL_PORT + id as u16;
    format!(
        "{text}\n[panel]\nlisten = \"{host}:{port}\"\nurl = \"{ORIGIN}\"\nsender = \"panel@people.example\"\n\
         routing_needs_consent = false\n"
    )
}

/// A superuser's browser that has logged in at node 1 of `at`.
fn log_in(fleet: &Fleet, at: &str) -> Browser {
    let mut endpoint = Endpoint::new(vec![(Hosts::address(number(at)), PANEL_PORT + 1).into()]);
    endpoint.source = fleet.outside().into();
    let invitation = fleet.run(at, "panel invite root@people.example --superuser --json");
    let invitation: Value = serde_json::from_str(&invitation).unwrap();
    let link = invitation["link"].as_str().unwrap();
    Person::accept(Browser::new(endpoint), link, "/staff", "root@people.example").browser
}

/// Leaves one message waiting in each datacenter, named after it. Returns their server, which is down.
fn leave_waiting(fleet: &Fleet) -> Customer {
    let away = Customer::start_at(&format!("{}:0", fleet.outside()));
    away.set_down(true);
    fleet.route("away.example", away.address());
    for name in NAMES {
        assert_eq!(fleet.send(name, name, &["bob@away.example"], 2_000).outcome, Outcome::Ok);
    }
    fleet.wait_well();
    away
}

fn has_arrived(at: &Customer, name: &str) -> bool {
    at.taken().iter().any(|taken| taken.name.as_deref() == Some(name))
}

/// Keeps a fault on for its time.
fn hold_until(end: Instant) {
    std::thread::sleep(end.saturating_duration_since(Instant::now()));
}

#[test]
fn p5_no_message_is_deferred_when_the_primary_goes_dark() {
    if !is_possible() {
        return;
    }
    let mut world = World::start(apart().with_take_over_after(TAKE_OVER_AFTER), with_panel);
    assert!(ask(RESOLVER, MX, A).unwrap().is_proven);
    let away = leave_waiting(&world.fleet);
    let browser = log_in(&world.fleet, "ny");
    browser.open("/customers").assert_ok();
    assert_eq!(world.wait_agreed(&NAMES).len(), 9);
    let tiles = || browser.open("/cluster").assert_ok().text_of("datacenters");
    assert_eq!(["Takes mail", "Listed: "].map(|words| tiles().matches(words).count()), [3, 3], "{}", tiles());

    let dark = Instant::now();
    world.fleet.darken("la");
    world.fleet.kill("la");
    world.zone.kill(1);
    away.set_down(false);
    let rest = world.public(&["lv", "ny"]);
    let [mail, panel] = std::thread::scope(|scope| {
        let time = |what: &'static str, is_back: &(dyn Fn() -> bool + Sync)| {
            assert!(polled(PATIENCE, is_back), "{what} is not back");
            dark.elapsed()
        };
        let away = &away;
        let browser = &browser;
        let mail = scope.spawn(move || time("waiting mail", &|| has_arrived(away, "la")));
        world.wait_problem("ny", &["la is unreachable"]);
        let panel = time("the panel", &|| browser.open("/customers").status == 200);
        [mail.join().unwrap(), panel]
    });
    let unlisted = world.wait_answer(AT_RESOLVER, |all| *all == rest) - dark;
    println!(
        "unlisted at the resolver after {unlisted:.1?}; waiting mail after {mail:.1?}; panel after {panel:.1?}"
    );
    assert!(unlisted <= TTL + Duration::from_secs(10));
    assert!(mail.max(panel) <= TAKE_OVER_AFTER + Duration::from_secs(20));
    assert_eq!(world.fleet.status("ny", "lv")["primary"], true);
    assert_eq!(world.wait_agreed(&["lv", "ny"]), rest);
    let audit = String::from_utf8(world.fleet.ask("lv", "audit").stdout).unwrap();
    assert!(audit.lines().any(|it| it.contains("(timer)") && it.contains("take-over la")), "{audit}");
    assert!(ask(RESOLVER, MX, A).unwrap().is_proven);
    let counts = ["Takes no mail", "Not listed", "Listed: "].map(|words| tiles().matches(words).count());
    assert_eq!(counts, [1, 1, 2], "{}", tiles());
    assert!(browser.open("/cluster").text_of("availability").contains("100"));
    world.finish_unnoticed("ny");
}

#[test]
fn p4_a_cut_link_causes_no_takeover_and_only_an_isolated_cluster_is_taken_over() {
    if !hosts::are_own() {
        return;
    }
    let fleet = Fleet::start_with(apart().with_take_over_after(TAKE_OVER_AFTER));
    let away = leave_waiting(&fleet);
    let epochs = |at| NAMES.map(|name| fleet.status(at, name)["epoch"].as_u64().unwrap());
    let adoptions = || NAMES.map(|name| fleet.maillog(name).matches(": adopted, ").count());
    let before = epochs("ny");

    // lv is the heir of la, and la is the witness of lv.
    fleet.cut("la", "lv");
    fleet.cut("lv", "la");
    let cut = Instant::now();
    fleet.wait_status("lv", "la", |line| line["state"] == "silent");
    hold_until(cut + 2 * TAKE_OVER_AFTER + Duration::from_secs(5));
    assert_eq!((NAMES.map(epochs), adoptions()), ([before; 3], [0; 3]));
    fleet.mend();
    fleet.wait_well();

    fleet.isolate("lv");
    let isolated = Instant::now();
    fleet.wait_log("ny", ": adopted, from=lv");
    let took = isolated.elapsed();
    println!("the isolated cluster was taken over after {took:.1?}");
    assert!((TAKE_OVER_AFTER - Duration::from_secs(2)..TAKE_OVER_AFTER * 2).contains(&took));
    // lv has missed both others for as long, and must not take them over.
    hold_until(isolated + 2 * TAKE_OVER_AFTER);
    fleet.mend();
    fleet.wait_well();
    let after = [before[0], before[1] + 1, before[2]];
    assert_eq!((NAMES.map(epochs), adoptions()), ([after; 3], [0, 0, 1]));
    away.set_down(false);
    fleet.wait_drained();
    assert!(NAMES.iter().all(|name| has_arrived(&away, name)) && away.count() == 3);
}

#[test]
fn each_fault_is_named_and_senders_notice_only_the_loss_of_all_nodes() {
    let Some(library) = needed("libfaketime", faketime()).filter(|_| is_possible()) else { return };
    let mut world = World::start(apart().with_clocks(library.clone()), with_few_sessions);
    failing_name_servers_are_named(&mut world, &library);
    a_wrong_clock_is_named(&world);
    let sessions = a_loaded_cluster_gets_less_mail(&world);
    a_datacenter_whose_port_25_is_closed_is_unlisted(&world);
    drop(sessions);
    world.assert_nothing_deferred();
    thirty_seconds_without_any_node_are_reported(&mut world);
    world.finish();
}

/// One has a wrong key, one refuses updates, and one has a wrong clock.
fn failing_name_servers_are_named(world: &mut World, library: &Path) {
    let secret = world.zone.secret();
    let other_secret = format!("{}=", "A".repeat(43));
    for (name, [old, new], faketime, words) in [
        ("la", [secret.as_str(), &other_secret], None, "TSIG key"),
        ("lv", ["action: update", "action: notify"], None, "refuses updates"),
        ("ny", ["", ""], Some(library), "clock"),
    ] {
        world.zone.restart(number(name), &|text| text.replace(old, new), faketime);
        NAMES.iter().for_each(|at| world.wait_problem(at, &["name server", words]));
        world.wait_gauge("lv", "name_server_failing", name, 1.0);
        assert!(!world.fleet.ask(name, "fleet status --check").status.success());
        assert_eq!(world.wait_agreed(&NAMES).len(), 9);
        world.zone.restart(number(name), &|text| text, None);
        world.fleet.wait_well();
    }
}

fn a_wrong_clock_is_named(world: &World) {
    // The leader's clock also signs the updates and dates the probes.
    let leader = world.fleet.nodes("lv").wait_leader();
    world.fleet.nodes("lv").set_clock(leader, 1);
    world.wait_problem("la", &[&format!("the clock of node {leader} of lv")]);
    world.wait_gauge("la", "wrong_clocks", "lv", 1.0);
    assert_eq!(world.wait_agreed(&NAMES).len(), 9);
    world.fleet.nodes("lv").set_clock(leader, 0);
    world.fleet.wait_well();
}

/// Returns the sessions that load lv: 86 % of those of one node. From seven eighths on, it refuses probes.
fn a_loaded_cluster_gets_less_mail(world: &World) -> Vec<Client> {
    let loaded = Instant::now();
    let address = world.fleet.nodes("lv").smtp(2);
    let sessions = Vec::from_iter((0..SESSIONS * 86 / 100).map(|_| Client::connect(2, &address).unwrap()));
    let own = world.public(&["lv"]);
    let took = world.wait_answer(AT_RESOLVER, |all| 5 * (all & &own).len() < all.len()) - loaded;
    let set = world.wait_agreed(&NAMES);
    println!("lv has {} of {} addresses after {took:.1?}", (&set & &own).len(), set.len());
    assert!(took <= TTL + Duration::from_secs(60));
    assert_eq!(((&set & &own).len(), set.len()), (1, 7));
    assert!(world.fleet.status("la", "lv")["load_percent"].as_u64() >= Some(86));
    world.wait_gauge("la", "load_percent", "lv", 86.0);
    world.wait_problem("la", &["lv", "high load"]);
    sessions
}

fn a_datacenter_whose_port_25_is_closed_is_unlisted(world: &World) {
    let rest = &world.wait_agreed(&NAMES) - &world.public(&["ny"]);
    let closed = Instant::now();
    world.fleet.close_port("ny");
    ["la", "ny"].iter().for_each(|at| world.wait_problem(at, &["ny", "fails the probes"]));
    let took = world.wait_answer(AT_RESOLVER, |all| *all == rest) - closed;
    println!("unlisted at the resolver after {took:.1?}");
    assert_eq!(world.wait_agreed(&NAMES), rest);
    assert_eq!(world.fleet.status("la", "ny")["state"], "open");
    world.wait_gauge("la", "failing_addresses", "ny", 3.0);
    assert_eq!(world.fleet.send("ny", "inside", &["ann@fleet.test"], 500).outcome, Outcome::Ok);
    world.fleet.mend();
}

/// They are the only gap, so the earlier faults have caused none.
fn thirty_seconds_without_any_node_are_reported(world: &mut World) {
    let stopped = Instant::now();
    let stopped_unix = std::time::UNIX_EPOCH.elapsed().unwrap();
    NAMES.iter().for_each(|name| world.fleet.kill(name));
    hold_until(stopped + Duration::from_secs(30));
    for (name, id) in NAMES.iter().flat_map(|name| [1, 2, 3].map(|id| (name, id))) {
        world.fleet.nodes_mut(name).start(id);
    }
    wait_for("a node to take mail", || {
        NAMES.iter().any(|name| world.fleet.recipient_reply(name, 1, "ann@fleet.test") == Some(250))
    });
    let outage = stopped.elapsed();
    world.fleet.wait_well();
    let well = Instant::now();
    for at in NAMES {
        let availability = world.fleet.availability_until(at, world.began, well);
        println!("{at} reports {} s of an outage of {outage:.1?}", availability.unavailable_s);
        assert!(availability.unavailable_s.abs_diff(outage.as_secs()) <= 10, "{availability:?}");
        let [gap] = &availability.gaps[..] else { panic!("not one gap: {availability:?}") };
        assert!(gap.from_unix_s.abs_diff(stopped_unix.as_secs()) <= 10, "{gap:?} from {stopped_unix:?}");
        assert_eq!(gap.seconds, availability.unavailable_s);
    }
    let probed = answer(&evidence_of_service(world.fleet.nodes("la")), "Availability by probes");
    assert!(probed.starts_with("not_met"), "{probed}");
    world.wait_agreed(&NAMES);
}

#[test]
fn a_flapping_datacenter_stays_out_for_a_minute_and_a_new_key_is_published_first() {
    if !is_possible() {
        return;
    }
    let world = World::start(apart(), unchanged);
    let mended = a_datacenter_that_fails_twice_is_flapping(&world);
    // This changes no address, so it can use the minute.
    a_new_smtp_key_is_published_before_it_is_presented(&world);
    a_datacenter_returns_after_a_healthy_minute(&world, mended);
    world.finish_after_return("la", &["ny"]);
}

/// Returns the time from which ny is well.
fn a_datacenter_that_fails_twice_is_flapping(world: &World) -> Instant {
    let half = Duration::from_secs(10);
    let mut mended = Instant::now();
    // Two failures count as one if no probe has passed between them.
    let is_named = (0..4).any(|flap| {
        hold_until(mended + half * flap.min(1));
        world.fleet.darken("ny");
        std::thread::sleep(half);
        world.fleet.mend();
        mended = Instant::now();
        world.problems("la").iter().any(|line| line.contains("ny is flapping"))
    });
    assert!(is_named, "{:#?}", world.problems("la"));
    world.wait_gauge("la", "flapping", "ny", 1.0);
    assert_eq!(world.wait_agreed(&NAMES), world.public(&["la", "lv"]));
    mended
}

fn a_datacenter_returns_after_a_healthy_minute(world: &World, mended: Instant) {
    let back = world.wait_answer(1, |all| all.len() > 6) - mended;
    assert!(back >= Duration::from_secs(55), "ny is listed after {back:.1?}");
    let set = world.wait_agreed(&NAMES);
    assert!(set.len() == 7 && set.is_superset(&world.public(&["la", "lv"])), "{set:?}");
    let busiest = (0..=AT_RESOLVER).map(|number| {
        let changes = Vec::from_iter(world.answers(number).into_iter().skip(1).map(|(at, _)| at));
        let minute = |from: &Instant| *from..*from + Duration::from_secs(60);
        let most = changes
            .iter()
            .map(|from| changes.iter().filter(|at| minute(from).contains::<Instant>(at)).count())
            .max();
        // The resolver may ask ny's server at its first return, before that has the new records.
        let allowed = if number == AT_RESOLVER { 3 } else { 2 };
        assert!(most <= Some(allowed), "{} answered {:#?}", server(number), world.answers(number));
        most.unwrap()
    });
    println!("changes in a minute by server: {:?}; listed again after {back:.1?}", Vec::from_iter(busiest));
}

/// The TLSA record `3 1 1` for the key that a node presents, in hexadecimal.
fn presented(fleet: &Fleet, name: &str, id: u64) -> Option<String> {
    let address = format!("{}:25", fleet.public_of(name, id));
    let file = fleet.scratch().join("presented.crt");
    let words = ["s_client", "-starttls", "smtp", "-servername", MX, "-connect", &address];
    std::fs::write(&file, Command::new(program("openssl")?).args(words).output().unwrap().stdout).unwrap();
    Some(format!("030101{}", key_digest(&file)?))
}

fn a_new_smtp_key_is_published_before_it_is_presented(world: &World) {
    let nodes = world.fleet.nodes("lv");
    let id = nodes.wait_leader() % 3 + 1;
    let pki = nodes.dir().join("pki");
    certificate(&pki, "next", &[MX.into()]).unwrap();
    let new = format!("030101{}", key_digest(&pki.join("next.crt")).unwrap());
    let old = presented(&world.fleet, "lv", id).unwrap();
    let text = std::fs::read_to_string(nodes.config(id)).unwrap();
    let next = ["tls_cert", "tls_key"].iter().fold(text, |text, key| {
        text.replace(&format!("{key} = \"pki/node-{id}."), &format!("{key} = \"pki/next."))
    });
    std::fs::write(nodes.config(id), next).unwrap();
    let reloaded = Instant::now();
    assert!(signal("HUP", nodes.pid(id).unwrap()));

    let everywhere = |is_so: &dyn Fn(Vec<String>) -> bool, last| {
        (0..=last).all(|number| zone::keys(server(number)).is_some_and(is_so))
    };
    let mut published = None;
    wait_for("the new key to be presented", || {
        // The old record may go as soon as the key has, so records are read first.
        let [has_old, has_new] = [&old, &new].map(|key| everywhere(&|all| all.contains(key), AT_RESOLVER));
        if published.is_none() && everywhere(&|all| all.contains(&new), 3) {
            published = Some(reloaded.elapsed());
        }
        let is_new = presented(&world.fleet, "lv", id).unwrap() == new;
        assert!(if is_new { has_new } else { has_old }, "a presented key has no record; it is new: {is_new}");
        is_new
    });
    let published = published.unwrap();
    let switched = reloaded.elapsed();
    wait_for("the old record to go", || {
        everywhere(&|all| all.len() == 9 && all.contains(&new) && !all.contains(&old), AT_RESOLVER)
    });
    println!(
        "published after {published:.1?}, presented after {switched:.1?}; the old record went after {:.1?}",
        reloaded.elapsed()
    );
    // Twice the TTL, less the secondary's delay and that of the first look.
    assert!(switched - published >= 2 * TTL - Duration::from_secs(3));
}

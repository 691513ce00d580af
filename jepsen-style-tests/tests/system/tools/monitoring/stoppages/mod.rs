//! The ways in which mail stops, and what each light says then, beside what a sink has received.

mod datacenters;
mod relay_denied;
mod site;
mod world;

use self::world::{Lights, World};

/// One way to stop mail.
struct Stoppage {
    inflict: fn(&mut World),
    heal: fn(&mut World),
    /// The state in which the cluster comes to rest.
    lights: Lights<'static>,
    /// Words in the output of `status`.
    status_says: &'static str,
    /// Words in the headline of a drill that ran meanwhile.
    drill_says: &'static str,
}

const GREEN: Lights<'static> = Lights {
    mail_arrives: true,
    check_passes: true,
    ready_nodes: 3,
    alerts: "",
    cluster_page: "Mail flows",
    domain_state: "ok",
    domain_page: "Delivering",
};

/// Mail is accepted and waits, while the mail of other domains flows.
const WAITING: Lights<'static> =
    Lights { mail_arrives: false, cluster_page: "Mail flows, but needs attention", ..GREEN };
const UNREACHABLE: Lights<'static> = Lights {
    alerts: "DestinationDown",
    domain_state: "unreachable",
    domain_page: "Server unreachable",
    ..WAITING
};
const BROKEN: &str = "A promise was broken";

/// Declares a test for each row, so that the rows can take turns.
macro_rules! stoppages {
    ($($name:ident: $row:expr,)*) => { $(#[test] fn $name() { hold(&$row); })* };
}

stoppages! {
    log_blocked: Stoppage {
        inflict: World::block_log,
        heal: World::read_log,
        lights: Lights { mail_arrives: true, check_passes: false, alerts: "OutputFailing", ..WAITING },
        status_says: "its mail log has been blocked",
        drill_says: "All promises were kept",
    },
    leader_hung: Stoppage {
        inflict: World::hang_leader,
        heal: World::wake_leader,
        lights: Lights { mail_arrives: true, check_passes: false, ready_nodes: 2, alerts: "NodeDown", ..WAITING },
        status_says: "it has made no progress",
        drill_says: "Delivery stood still for",
    },
    destination_down: Stoppage {
        inflict: |world| world.clinic.block(&[1, 2, 3]),
        heal: |world| world.clinic.block(&[]),
        lights: Lights { cluster_page: GREEN.cluster_page, ..UNREACHABLE },
        status_says: "clinic.example",
        drill_says: BROKEN,
    },
    destination_rejecting: Stoppage {
        inflict: |world| world.clinic.server.set_refusal("RCPT", Some("550 5.7.1 relaying denied")),
        heal: |world| world.clinic.server.set_refusal("RCPT", None),
        lights: Lights {
            alerts: "DestinationDown ServerRefuses",
            domain_state: "refusing",
            domain_page: "Server refuses us",
            cluster_page: GREEN.cluster_page,
            ..WAITING
        },
        status_says: "clinic.example",
        drill_says: BROKEN,
    },
    firewalled_for_the_leader: Stoppage {
        inflict: World::shut_leader_out,
        heal: |world| world.clinic.block(&[]),
        lights: GREEN,
        status_says: "accepting mail",
        drill_says: BROKEN,
    },
    firewalled_for_a_leader_that_more_mail_needs: Stoppage {
        inflict: |world| {
            world.tie_busy_domain_to_leader();
            world.shut_leader_out();
        },
        heal: |world| world.clinic.block(&[]),
        lights: Lights { check_passes: false, alerts: "DestinationDown MailStranded", ..UNREACHABLE },
        status_says: "clinic.example is unreachable from the leader",
        drill_says: BROKEN,
    },
    paused: Stoppage {
        inflict: |world| world.run("route pause clinic.example --because migration"),
        heal: |world| world.run("route resume clinic.example"),
        lights: Lights { alerts: "MailHeld", domain_state: "paused", domain_page: "Paused by us", ..WAITING },
        status_says: "paused: clinic.example",
        drill_says: BROKEN,
    },
    disk_full: Stoppage {
        inflict: |world| world.restart_all_with("reserve_bytes = \"16MiB\"", "reserve_bytes = \"900000GiB\""),
        heal: |world| world.restart_all_with("reserve_bytes = \"900000GiB\"", "reserve_bytes = \"16MiB\""),
        lights: Lights {
            mail_arrives: false,
            check_passes: false,
            ready_nodes: 0,
            alerts: "DiskLow NodeDown NotAccepting",
            cluster_page: "No mail is accepted",
            domain_state: "interrupted",
            domain_page: "Fault on our side",
        },
        status_says: "NOT accepting mail: no room",
        // The outage in front is refused mail, or a quorum that a restart beside full nodes has cost.
        drill_says: "; no accepted mail was lost",
    },
    no_quorum: Stoppage {
        inflict: World::kill_others,
        heal: World::start_others,
        lights: Lights {
            mail_arrives: false,
            check_passes: false,
            ready_nodes: 0,
            alerts: "NodeDown NotAccepting",
            cluster_page: "No quorum: no mail flows here",
            domain_state: "503",
            domain_page: "503",
        },
        status_says: "NOT accepting mail",
        drill_says: "The cluster had no quorum for",
    },
}

fn hold(stoppage: &Stoppage) {
    let Some(mut world) = World::start() else { return };
    world.send();
    world.wait_for(&GREEN);
    world.begin_drill();

    (stoppage.inflict)(&mut world);
    world.send();
    world.wait_for(&stoppage.lights);
    let status = world.status_text();
    assert!(status.contains(stoppage.status_says), "{status}");
    if stoppage.lights.alerts.contains("MailStranded") {
        world.assert_hidden_when_restricted();
    }

    // A drill finds a broken route at its end. It can gather its other evidence only from whole nodes.
    let early = (stoppage.drill_says == BROKEN).then(|| world.judge_drill());
    (stoppage.heal)(&mut world);
    world.wait_until_whole();
    let headline = early.unwrap_or_else(|| world.judge_drill());
    assert!(headline.contains(stoppage.drill_says), "{headline}");

    // The cluster page and an alert remember a broken drill.
    let broken = Lights { cluster_page: WAITING.cluster_page, alerts: "DrillFailed", ..GREEN };
    world.send();
    world.wait_for(if headline == BROKEN { &broken } else { &GREEN });
    world.assert_nothing_lost();
}

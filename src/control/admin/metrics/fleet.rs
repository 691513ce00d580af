//! The gauges of a fleet: each column of `fleet status`, as this node has last heard it.
//!
//! Every node reports on every cluster, so that the survivors raise the alert. A count that is not
//! current has no series.

use std::collections::BTreeMap;

use holdfast_base::sync::lock;

use super::{Gauges, Series, quoted};
use crate::operations::Operations;
use crate::operations::datacenters::status::{ClusterLine, KeeperLine};
use crate::operations::fleet_health;
use crate::operations::steering::availability::MONTH_S;
use crate::operations::steering::outlook::SteeringLine;

/// One cluster.
#[derive(Default)]
struct Datacenter {
    line: ClusterLine,
    /// True if a current report comes from its leader. Only that knows of the lease and the keepers.
    is_by_leader: bool,
    has_lease: bool,
    adopted: u64,
}

/// A gauge of each cluster: its name, its help, and its value if that is known.
type Column = (&'static str, &'static str, fn(&Datacenter) -> Option<u64>);

const COLUMNS: [Column; 19] = [
    ("cell", "The cell to which the cluster belongs.", |it| Some(it.line.cell.0.into())),
    ("primary", "Whether the datacenter owns the settings.", |it| Some(it.line.primary.into())),
    // Note: It is 1 after 5 s without a report or without a leader, until the takeover.
    ("silent", "Whether the datacenter should answer with a leader, and does not.", |it| {
        Some((!it.line.is_working() && !matches!(&*it.line.state, "invited" | "lost")).into())
    }),
    // Note: Absent if this node has received none since it started.
    ("heard_age_seconds", "Age of the datacenter's last report.", |it| Some(it.line.heard_ms? / 1000)),
    ("waiting_messages", "Messages that the datacenter is to deliver.", |it| it.heard()?.waiting),
    ("uncopied_messages", "Those of them that no backup datacenter has.", |it| it.led()?.uncopied),
    ("copies", "Copies that the datacenter keeps for others.", |it| it.heard()?.copies),
    ("stranded_messages", "Its messages and copies that await takeover.", |it| it.heard()?.stranded),
    ("adopted_messages_total", "Messages that it has adopted.", |it| it.heard().map(|_| it.adopted)),
    ("alone", "Whether it takes mail without copies.", |it| Some(it.heard()?.alone.into())),
    ("lease", "Whether it may deliver shared mail.", |it| it.led().map(|_| it.has_lease.into())),
    ("takes_copies", "Whether it has a quorum and room for copies.", |it| {
        Some(it.heard()?.why_no_copies.is_none().into())
    }),
    ("settings_current", "Whether it has all settings.", |it| Some(it.heard()?.has_settings().into())),
    ("listed_addresses", "Its addresses that senders are given.", |it| {
        Some(it.line.steering.listed.as_ref()?.len() as u64)
    }),
    ("load_percent", "The highest load of its nodes.", |it| Some(it.line.steering.load_percent?.into())),
    ("flapping", "Whether it failed twice without a healthy minute between.", |it| {
        Some(it.steered()?.flapping.into())
    }),
    ("failing_addresses", "Addresses of its ready nodes that fail the probes.", |it| {
        Some(it.steered()?.failing_addresses.len() as u64)
    }),
    ("name_server_failing", "Whether the last update of its name server failed.", |it| {
        Some(it.steered()?.name_server_trouble.is_some().into())
    }),
    ("wrong_clocks", "Its nodes whose clocks are over 30 s off.", |it| {
        Some(it.steered()?.wrong_clocks.len() as u64)
    }),
];

impl Datacenter {
    fn heard(&self) -> Option<&ClusterLine> {
        Some(&self.line).filter(|line| line.is_heard())
    }

    fn steered(&self) -> Option<&SteeringLine> {
        Some(&self.line.steering).filter(|it| it.listed.is_some())
    }

    fn led(&self) -> Option<&ClusterLine> {
        self.heard().filter(|_| self.is_by_leader)
    }
}

/// Returns the gauges in the exposition format; nothing outside a fleet.
pub(in crate::admin) fn text(operations: &Operations) -> String {
    let (Ok(status), Some(own)) = (operations.fleet_status(), operations.fleet().report()) else {
        return String::new();
    };
    let heard = operations.fleet().heard();
    let datacenter = |line: ClusterLine| {
        let report = if line.name == status.asked {
            Some(&own)
        } else {
            heard.get(&line.number).map(|it| &*it.report)
        };
        let (is_by_leader, has_lease, adopted) =
            report.map(|it| (it.is_leader, it.has_lease, it.adopted)).unwrap_or_default();
        Datacenter { line, is_by_leader, has_lease, adopted }
    };
    let mut out = gauges(&Vec::from_iter(status.clusters.iter().cloned().map(datacenter)));
    // Note: No `datacenter` label.
    out.one(
        "fleet_settings_conflicts",
        "Values that lost in a merge of settings, and wait for an operator.",
        status.conflicts,
    );
    // Note: No `datacenter` label.
    out.one(
        "fleet_awaited_datacenters",
        "Datacenters whose changes of settings may be missing.",
        status.awaited.len() as u64,
    );
    // Note: No `datacenter` label.
    out.one(
        "fleet_detours",
        "Domains whose mail this leader sends through another datacenter.",
        operations.delivery.reach().detours.len() as u64,
    );
    let held = fleet_health::awaiting_lease(&lock(&operations.queue));
    // Note: No `datacenter` label.
    out.one(
        "fleet_unleased_messages",
        "Messages that this leader holds for want of a lease. 0 on a follower.",
        held as u64,
    );
    if let Some(month) = operations.steering.availability(MONTH_S).filter(|it| it.measured_s > 0) {
        // Note: No `datacenter` label.
        out.one(
            "fleet_available",
            "Whether a listed address passed its probe 15 s ago.",
            (!month.is_down()).into(),
        );
        // Note: No `datacenter` label.
        out.one("fleet_measured_seconds", "Time of the last 30 days that was measured.", month.measured_s);
        // Note: No `datacenter` label.
        out.one("fleet_unavailable_seconds", "The part of it without a passed probe.", month.unavailable_s);
    }
    out.0
}

fn gauges(datacenters: &[Datacenter]) -> Gauges {
    let mut out = Gauges::default();
    let labels = |it: &Datacenter, more: &str| format!("{{datacenter=\"{}\"{more}}}", quoted(&it.line.name));
    let states = datacenters.iter().map(|it| (labels(it, &format!(",state=\"{}\"", it.line.state)), 1.0));
    // Note: Label `state`, as in `holdfast fleet status`.
    out.family("fleet_state", "The state of a datacenter.", states.collect());
    for (name, help, value) in COLUMNS {
        let series = datacenters.iter().filter_map(|it| Some((labels(it, ""), value(it)? as f64)));
        out.family(&format!("fleet_{name}"), help, series.collect());
    }
    let is_working: BTreeMap<&str, bool> =
        datacenters.iter().map(|it| (&*it.line.name, it.line.is_working())).collect();
    let by_keeper = |value: &dyn Fn(&ClusterLine, &KeeperLine) -> Option<u64>| -> Vec<Series> {
        let pairs = datacenters.iter().flat_map(|it| {
            it.led().into_iter().flat_map(|line| &line.keepers).map(move |keeper| (it, keeper))
        });
        pairs
            .filter_map(|(it, keeper)| {
                Some((
                    labels(it, &format!(",keeper=\"{}\"", quoted(&keeper.name))),
                    value(&it.line, keeper)? as f64,
                ))
            })
            .collect()
    };
    let is_behind = |home: &ClusterLine, keeper: &KeeperLine| {
        // Mail that was taken alone is owed to nobody until it is shared.
        let lacks_mail = keeper.is_behind() || home.uncopied > Some(0);
        Some((lacks_mail && is_working.get(&*keeper.name) == Some(&true)).into())
    };
    // Note: That is, it is 5 s behind, has not yet compared its messages, or lacks mail that has no
    // copy. Label `keeper`: the backup datacenter.
    out.family(
        "fleet_keeper_behind",
        "Whether a backup answers, and yet lags behind the datacenter.",
        by_keeper(&is_behind),
    );
    // Note: Label: `keeper`.
    out.family(
        "fleet_keeper_owed_messages",
        "Messages whose latest state a backup datacenter lacks.",
        by_keeper(&|_, it| Some(it.owed)),
    );
    // Note: Known once the two have compared their messages. Label: `keeper`.
    out.family(
        "fleet_keeper_behind_seconds",
        "Age of the oldest change that a backup datacenter lacks.",
        by_keeper(&|_, it| Some(it.behind_ms? / 1000)),
    );
    out
}

#[test]
fn each_fault_shows_in_its_gauge_and_no_stale_count_is_served() {
    let text = |spoil: fn(&mut Datacenter)| {
        let mut datacenters = [("la", "lv"), ("lv", "la")].map(|(name, keeper)| {
            let keepers = vec![KeeperLine { name: keeper.into(), owed: 0, behind_ms: Some(0) }];
            let name = name.into();
            let state = "open".into();
            let settings = "current".into();
            let heard_ms = Some(0);
            let leader = Some(1);
            let uncopied = Some(0);
            let stranded = Some(0);
            let line = ClusterLine {
                name,
                state,
                settings,
                keepers,
                heard_ms,
                leader,
                uncopied,
                stranded,
                ..ClusterLine::default()
            };
            Datacenter { line, is_by_leader: true, has_lease: true, adopted: 0 }
        });
        spoil(&mut datacenters[1]);
        gauges(&datacenters).0
    };
    type Fault = fn(&mut Datacenter);
    let faults: [(Fault, &str); 9] = [
        (|it| it.line.heard_ms = Some(9000), r#"silent{datacenter="lv"} 1"#),
        (|it| it.line.leader = None, r#"silent{datacenter="lv"} 1"#),
        (|it| it.line.alone = true, r#"alone{datacenter="lv"} 1"#),
        (|it| it.has_lease = false, r#"lease{datacenter="lv"} 0"#),
        (|it| it.line.uncopied = Some(3), r#"uncopied_messages{datacenter="lv"} 3"#),
        (|it| it.line.stranded = Some(2), r#"stranded_messages{datacenter="lv"} 2"#),
        (|it| it.line.settings = "behind".into(), r#"settings_current{datacenter="lv"} 0"#),
        (|it| it.line.keepers[0].behind_ms = Some(9000), r#"keeper_behind{datacenter="lv",keeper="la"} 1"#),
        (|it| it.line.keepers[0].behind_ms = None, r#"keeper_behind{datacenter="lv",keeper="la"} 1"#),
    ];
    for (fault, series) in faults {
        let line = format!("\nholdfast_fleet_{series}\n");
        assert!(text(fault).contains(&line) && !text(|_| {}).contains(&line), "{series}");
    }
    assert!(!text(|it| it.line.heard_ms = Some(9000)).contains(r#"messages{datacenter="lv""#));
    assert!(!text(|it| it.is_by_leader = false).contains(r#"lease{datacenter="lv""#));
}

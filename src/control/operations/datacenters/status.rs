//! Pure. The state of a fleet as one cluster sees it, and its problems. Scripts depend on the keys.
//!
//! | state | accepts mail | stores copies | meaning |
//! | --- | --- | --- | --- |
//! | `open` | yes | yes | normal; with `ALONE`, its new mail has no copy elsewhere |
//! | `silent` | unknown | unknown | no report for 5 s; its counts are those of the last |
//! | `lost` | no | no | it was taken over, and has not returned |
//! | `draining`, `drained` | no | yes | it hands its mail over, or has done so |
//! | `invited` | no | no | `fleet add` has not finished |
//! | `joined` | no | yes | it waits for `fleet open` |
//! | `closed` | no | yes | its cell is being removed, and it delivers what it has |
//!
//! These are problems, on which `--check` exits with 1:
//!
//! * A cluster is silent, lost, leaderless or alone, stores no copies, is 5 s behind another, lacks
//!   settings, or has mail that nobody has adopted after a takeover.
//! * A node is unreachable, has no link to the other datacenters, declares another region, has an
//!   expired certificate, or has a problem of its own.
//! * Settings have conflicts, or may be incomplete because a cluster is silent.
//!
//! If the asked cluster reaches no other, the command tries those in `HOLDFAST_FLEET` directly, and
//! suggests no takeover if one answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_core::queue::fleet::{Cell, ClusterState};
use holdfast_core::text::{counted, exact_duration, short_duration};
use serde::{Deserialize, Serialize};

use crate::operations::capability::Capability;
use crate::operations::steering::outlook::SteeringLine;

/// Time without a report after which a cluster is silent.
pub(super) const SILENT_MS: u64 = 5000;
/// Age of the oldest missing change from which a keeper is behind.
const BEHIND_MS: u64 = 5000;

/// The answer to `fleet status`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetStatus {
    /// The fleet's id, in hexadecimal.
    pub fleet: String,
    /// The region of all clusters; empty if none is declared.
    pub region: String,
    /// The cluster whose view this is.
    pub asked: String,
    /// The fleet's timers.
    #[serde(flatten)]
    pub timers: Timers,
    /// The asked cluster's messages that are not yet marked for copying.
    pub unshared: u64,
    /// The values that lost in a merge of settings, and wait for an operator.
    pub conflicts: u64,
    /// The clusters whose changes of settings may be missing.
    pub awaited: Vec<String>,
    /// The clusters, in the order in which they were added.
    pub clusters: Vec<ClusterLine>,
    /// The reasons why `--check` fails.
    pub problems: Vec<String>,
    /// Next steps, refused connections and discarded changes.
    pub notes: Vec<String>,
}

/// The settings of `fleet set`. `None` means never.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Timers {
    /// Time without a keeper after which a cluster takes mail without copies.
    pub alone_after_ms: Option<u64>,
    /// Silence after which a cluster is taken over without an operator.
    pub take_over_after_ms: Option<u64>,
}

/// One cluster. Its counts are those of its last report, and absent if there was none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterLine {
    /// Its name.
    pub name: String,
    /// Its number in the fleet.
    pub number: u8,
    /// Its cell.
    pub cell: Cell,
    /// Its datacenter. In a fleet of one cell this is its name.
    pub datacenter: String,
    /// The id that `init` gave it.
    pub cluster_id: String,
    /// `invited`, `joined`, `open`, `draining`, `drained`, `closed`, `silent`, `lost` or `removed`.
    pub state: String,
    /// Its open epoch.
    pub epoch: u32,
    /// True if it owns the settings.
    pub primary: bool,
    /// The cluster that would take its mail over.
    pub heir: Option<String>,
    /// Its leader.
    pub leader: Option<u64>,
    /// True while it takes mail without copies.
    pub alone: bool,
    /// Its own messages.
    pub waiting: Option<u64>,
    /// Those of them that lack a copy.
    pub uncopied: Option<u64>,
    /// Its further messages, which are only in quarantine.
    pub quarantined: Option<u64>,
    /// The copies that it keeps for others.
    pub copies: Option<u64>,
    /// Its rows of closed epochs, which wait for their heir.
    pub stranded: Option<u64>,
    /// Age of its last report.
    pub heard_ms: Option<u64>,
    /// The reason why it is not heard.
    pub why_silent: Option<String>,
    /// True if it does not answer, but still calls the asked node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub still_calls: bool,
    /// The reason why it takes no copies.
    pub why_no_copies: Option<String>,
    /// The keepers of its mail.
    pub keepers: Vec<KeeperLine>,
    /// `primary`, `current`, `copying`, `behind` or `unknown`.
    pub settings: String,
    /// The reason why its settings are not current.
    pub why_behind: Option<String>,
    /// The ids of the authorities that it is recognised by, as far as all other clusters know them.
    pub authorities: Vec<String>,
    /// The versions that its nodes run.
    pub versions: BTreeSet<String>,
    /// Its nodes that do not answer its leader.
    pub unreachable_nodes: Vec<u64>,
    /// The capabilities that all its nodes have lost.
    pub unable: Vec<Capability>,
    /// The problems of its nodes. They are among those of the fleet.
    pub problems: Vec<String>,
    /// The addresses from which it delivers.
    pub egress: BTreeSet<IpAddr>,
    /// The addresses at which senders reach it.
    pub public: BTreeSet<IpAddr>,
    /// Its part in steering.
    #[serde(flatten)]
    pub steering: SteeringLine,
}

/// How far a keeper has followed a home.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeeperLine {
    /// The keeper's name.
    pub name: String,
    /// The changes that it lacks.
    pub owed: u64,
    /// Age of the oldest of them; absent until the keeper's copies have been compared.
    pub behind_ms: Option<u64>,
}

/// One node's handshakes with the nodes of the other clusters, for `doctor`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Links {
    /// The fleet's region.
    pub region: String,
    /// By cluster and node, the failure if there was one.
    pub clusters: BTreeMap<String, BTreeMap<u64, Option<String>>>,
}

/// Returns the word for a state.
pub(super) fn state_word(state: ClusterState) -> &'static str {
    match state {
        ClusterState::Invited => "invited",
        ClusterState::Joined => "joined",
        ClusterState::Open => "open",
        ClusterState::Draining => "draining",
        ClusterState::Drained => "drained",
        ClusterState::Lost => "lost",
        ClusterState::Closed => "closed",
    }
}

impl KeeperLine {
    /// True if it lacks changes for longer than mail in flight explains.
    pub fn is_behind(&self) -> bool {
        self.behind_ms.is_none() || self.is_lagging()
    }

    /// True if it is behind, and not merely uncompared since an election.
    pub fn is_lagging(&self) -> bool {
        self.behind_ms.is_some_and(|ms| ms >= BEHIND_MS)
    }
}

impl ClusterLine {
    /// True if its last report is recent.
    pub fn is_heard(&self) -> bool {
        self.heard_ms.is_some_and(|ms| ms < SILENT_MS)
    }

    /// True if it is heard and has a leader.
    pub fn is_working(&self) -> bool {
        self.is_heard() && self.leader.is_some()
    }

    /// True if it has all settings.
    pub fn has_settings(&self) -> bool {
        matches!(&*self.settings, "primary" | "current") && self.why_behind.is_none()
    }

    /// Words why it is not working.
    pub fn absence(&self) -> String {
        let since = self.heard_ms.map(|ms| format!(" for {}", short_duration(ms / 1000))).unwrap_or_default();
        match &self.why_silent {
            _ if self.is_heard() => format!("{} has no leader", self.name),
            Some(why) => format!("{} is unreachable{since}: {why}", self.name),
            None => format!("{} is unreachable{since}", self.name),
        }
    }
}

impl FleetStatus {
    /// True if `fleet status --check` passes.
    pub fn is_good(&self) -> bool {
        self.problems.is_empty()
    }

    /// True if the asked cluster was removed from the fleet.
    pub fn is_removed(&self) -> bool {
        self.cluster(&self.asked).is_some_and(|own| own.state == "removed")
    }

    /// Returns the line of a cluster.
    pub fn cluster(&self, name: &str) -> Option<&ClusterLine> {
        self.clusters.iter().find(|line| line.name == name)
    }

    /// Lists the clusters of all cells other than `name` that have joined.
    pub fn all_others<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ClusterLine> {
        self.clusters.iter().filter(move |line| line.name != name && line.state != "invited")
    }

    /// Lists those of them in the cell of `name`.
    pub fn others<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ClusterLine> {
        let cell = self.cell_of(name);
        self.all_others(name).filter(move |line| line.cell == cell)
    }

    /// Returns the cell of a cluster; the first for an unknown one.
    pub fn cell_of(&self, name: &str) -> Cell {
        self.cluster(name).map(|line| line.cell).unwrap_or_default()
    }

    /// Lists the clusters of a cell.
    pub fn in_cell(&self, cell: Cell) -> impl Iterator<Item = &ClusterLine> {
        self.clusters.iter().filter(move |line| line.cell == cell)
    }

    /// True if the fleet has more than one cell.
    pub fn has_cells(&self) -> bool {
        self.clusters.iter().any(|line| !line.cell.is_first())
    }

    /// Adds the problems and next steps that follow from the clusters' lines.
    pub(super) fn judge(&mut self) {
        if self.is_removed() {
            self.problems = self.problems_after_removal();
            return;
        }
        let problems = Vec::from_iter(self.clusters.iter().flat_map(|line| self.problems_of(line)));
        let notes = Vec::from_iter(self.clusters.iter().filter_map(|line| self.next_step(line)));
        self.problems.splice(..0, problems);
        self.notes.splice(..0, notes);
        if self.conflicts > 0 {
            self.problems.push(format!(
                "a merge of settings has left {}: see `holdfast fleet conflicts`",
                counted(self.conflicts, "conflict")
            ));
        }
        if !self.awaited.is_empty() {
            self.problems.push(format!(
"changes of settings in {} may be missing: until each returns or is removed, unknown recipients \
                 get 451, no archive is deleted and no quarantined mail expires", self.awaited.join(" and ")));
        }
        self.notes.extend(self.step_of_last_cluster());
        self.judge_cells();
        for line in &self.clusters {
            self.problems.extend(line.steering.problems(&line.name));
            self.notes.extend(line.steering.notes(&line.name, line.state == "open" && line.is_working()));
        }
    }

    /// Names the mail that a removed cluster still has. Only one without any is told to wipe its disks.
    fn problems_after_removal(&self) -> Vec<String> {
        let name = &self.asked;
        let own = self.cluster(&self.asked).cloned().unwrap_or_default();
        let [waiting, quarantined, copies] =
            [own.waiting, own.quarantined, own.copies].map(Option::unwrap_or_default);
        let removed = format!("{name} was removed from the fleet, and takes no mail");
        if waiting + quarantined + copies == 0 {
            return vec![format!("{removed}; stop its nodes and wipe their disks")];
        }
        let kinds = [
            (
                self.unshared,
                "that no other datacenter ever had; it delivers those that are not held or paused",
            ),
            (
                (waiting + quarantined).saturating_sub(self.unshared),
                "that it had shared; it leaves them to its successor, which lacks any that came while the successor was unreachable",
            ),
            (quarantined, "in quarantine, among those above; nobody can release them from here"),
            (copies, "of other datacenters, as copies"),
        ];
        let kinds = kinds
            .into_iter()
            .filter(|it| it.0 > 0)
            .map(|(count, text)| format!("{name} has {} {text}", counted(count, "message")));
        let advice = format!(
            "{removed}; keep its disks until you have seen its mail with `holdfast queue list` and `holdfast store export`"
        );
        [advice].into_iter().chain(kinds).collect()
    }

    /// Lists the clusters that a cluster which hears no other would be advised to take over.
    pub fn unheard_by_minority(&self) -> Vec<String> {
        let is_minority = !self.is_removed() && !self.others(&self.asked).any(ClusterLine::is_working);
        self.others(&self.asked)
            .filter(|it| is_minority && it.state != "lost")
            .map(|it| it.name.clone())
            .collect()
    }

    fn step_of_last_cluster(&self) -> Option<String> {
        let name = &self.asked;
        let is_last = self.unheard_by_minority().len() > 1 && self.cluster(name)?.is_working();
        is_last
            .then(|| format!("if both are down, one command does all that: holdfast fleet run-alone {name}"))
    }

    /// Withdraws the advice to take clusters over, because these `names` answer the operator.
    pub fn note_answering(&mut self, names: &[String]) {
        let unheard = self.others(&self.asked).filter(|it| it.state != "lost");
        let advice =
            Vec::from_iter(unheard.filter_map(|it| self.next_step(it)).chain(self.step_of_last_cluster()));
        self.notes.retain(|note| !advice.contains(note));
        self.notes.insert(
            0,
            format!(
                "{} is cut off from {}, which you can reach: repair the link, and do not force a takeover",
                self.asked,
                names.join(" and ")
            ),
        );
    }

    fn problems_of(&self, line: &ClusterLine) -> Vec<String> {
        let name = &line.name;
        if line.state == "invited" {
            return Vec::new();
        } else if !line.is_working() {
            let has_heir = !self.has_cells() || self.others(name).any(ClusterLine::is_working);
            let end = if has_heir { "it returns or is taken over" } else { "its cell returns" };
            let text = format!("is the primary: until {end}, no setting changes and nobody logs in");
            return [line.absence()]
                .into_iter()
                .chain(line.primary.then(|| format!("{name} {text}")))
                .collect();
        }
        let is_primary_away = self.clusters.iter().any(|it| it.primary && !it.is_working());
        let is_behind =
            |it: &&KeeperLine| it.is_behind() && self.cluster(&it.name).is_some_and(ClusterLine::is_working);
        let behind =
            line.keepers.iter().filter(is_behind).map(|KeeperLine { name: keeper, owed, behind_ms }| {
                match behind_ms.map(|ms| short_duration(ms / 1000)) {
                    Some(age) => {
                        format!("{keeper} is {age} behind {name}, and lacks {}", counted(owed, "change"))
                    }
                    None => format!("{keeper} is behind {name}: its copies have not been compared yet"),
                }
            });
        let why_behind = line.why_behind.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let stranded = line.stranded.filter(|rows| *rows > 0);
        let own = [
            line.alone.then(|| {
                format!("{name} runs without remote copies: its new mail is in no other datacenter")
            }),
            (line.state == "lost").then(|| format!("{name} was taken over, and has not noticed yet")),
            line.why_no_copies.as_ref().map(|why| format!("{name} takes no copies: {why}")),
            (!line.has_settings() && !is_primary_away)
                .then(|| format!("the settings of {name} are not current{why_behind}")),
            stranded.map(|rows| {
                format!("{name} holds {} that no successor has adopted yet", counted(rows, "message"))
            }),
        ];
        own.into_iter().flatten().chain(behind).collect()
    }

    fn next_step(&self, line: &ClusterLine) -> Option<String> {
        let name = &line.name;
        Some(match &*line.state {
            "invited" => format!("{name} has not joined: repeat `holdfast fleet add {name}`, or remove it"),
            "drained" if !line.is_working() => {
                format!("{name} was drained. If it stays off: holdfast fleet remove {name}")
            }
            "joined" if self.others(name).next().is_none() => format!(
                "{name} needs a backup in another datacenter: holdfast fleet add NAME --cell {}",
                line.cell
            ),
            "drained" if self.others(name).any(|other| other.state == "closed") => return None,
            "joined" | "drained" => {
                format!("{name} keeps copies, and takes mail after: holdfast fleet open {name}")
            }
            "draining" => format!("{name} takes no mail; `holdfast fleet drain {name}` finishes its drain"),
            "lost" if line.is_heard() => format!(
                "{name} was taken over, but answers. It returns by itself once it can call the others and store mail"
            ),
            "lost" => format!("{name} was taken over. If its disks are gone: holdfast fleet remove {name}"),
            _ if line.is_working() || *name == self.asked => return None,
            _ if line.still_calls => format!(
                "{name} lives and calls {}, but cannot be called: repair the way to its [fleet] listen",
                self.asked
            ),
            _ => match self.others(name).filter(|other| other.is_working()).count() {
                0 => return None,
                1 if self.others(name).count() > 1 => format!(
                    "if {name} is down, {} can take its mail over without a witness: holdfast fleet take-over {name} --force",
                    self.others(name).find(|other| other.is_working())?.name
                ),
                others => {
                    let heir = line.heir.as_ref()?;
                    let after = self.timers.take_over_after_ms.filter(|_| others > 1).map(exact_duration);
                    let unasked = after.map(|after| {
                        format!("\n{heir} does so by itself once no cluster has heard {name} for {after}")
                    });
                    format!(
                        "{name} can be taken over by {heir}: holdfast fleet take-over {name}{}",
                        unasked.unwrap_or_default()
                    )
                }
            },
        })
    }
}

#[test]
fn each_fault_is_a_problem() {
    let judged = |spoil: fn(&mut ClusterLine)| {
        let line = |name: &str, keeper: &str| ClusterLine {
            name: name.into(),
            state: "open".into(),
            settings: "current".into(),
            heard_ms: Some(900),
            leader: Some(1),
            keepers: vec![KeeperLine { name: keeper.into(), owed: 3, behind_ms: Some(200) }],
            ..ClusterLine::default()
        };
        let clusters = vec![line("la", "lv"), line("lv", "la")];
        let mut status = FleetStatus { asked: "la".into(), clusters, ..FleetStatus::default() };
        spoil(&mut status.clusters[1]);
        status.judge();
        status.problems.join("; ")
    };
    assert_eq!(judged(|_| {}), "");
    assert_eq!(judged(|it| it.heard_ms = Some(48_000)), "lv is unreachable for 48s");
    assert_eq!(judged(|it| it.leader = None), "lv has no leader");
    assert_eq!(judged(|it| it.keepers[0].behind_ms = Some(9000)), "la is 9s behind lv, and lacks 3 changes");
    assert!(judged(|it| it.keepers[0].behind_ms = None).contains("not been compared"));
    assert!(judged(|it| (it.primary, it.leader) = (true, None)).contains("no setting changes"));
    assert!(judged(|it| it.steering.flapping = true).contains("lv is flapping"));
    assert!(judged(|it| it.steering.load_percent = Some(90)).contains("high load"));
    assert!(judged(|it| it.alone = true).contains("runs without remote copies"));
    assert!(judged(|it| it.settings = "behind".into()).contains("settings"));
    assert!(judged(|it| it.why_no_copies = Some("full".into())).contains("takes no copies"));
    assert!(judged(|it| it.stranded = Some(2)).contains("2 messages"));
}

#[test]
fn every_fault_of_steering_survives_the_way_to_the_command_line() {
    let json = serde_json::json!({
        "listed": ["192.0.2.1"],
        "failing_addresses": {"192.0.2.1:25": "no answer"},
        "name_server": "192.0.2.53:53",
        "name_server_trouble": "does not answer",
        "wrong_clocks": {"1": 3600},
        "changing_keys": [2],
        "unaddressed_nodes": [3],
    });
    let line: ClusterLine = serde_json::from_str(&json.to_string()).unwrap();
    assert_eq!((line.steering.problems("la").len(), line.steering.notes("la", true).len()), (3, 2));
}

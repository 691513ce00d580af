//! What a fleet is made of: its datacenters, the network between them, and their node files.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use crate::machines::hosts::Hosts;
use crate::machines::links::Links;
use crate::machines::wires::Quality;
use crate::run::relays::{Listener, Relays, caller_by};
use crate::tools::lock;

/// Node N is called at its base port + `CALLED` + N. `init` would use the range of the next cluster.
const CALLED: u16 = 6;
/// Behind a relay, node N listens at its base port + `BEHIND` + N.
const BEHIND: u16 = 26;
/// The port of `/ready` and `/listed` at a public address.
pub(super) const HEALTH_PORT: u16 = 8025;

/// Changes the file of a datacenter's node.
type Edit = Box<dyn Fn(&str, u64, String) -> String + Send>;

/// The choices for a fleet.
pub struct Setup {
    pub(super) names: Vec<String>,
    pub(super) has_panel: bool,
    pub(super) has_small_disks: bool,
    has_relays: bool,
    pub(super) round_trips_ms: Option<[u64; 3]>,
    has_public: bool,
    pub(super) take_over_after: Option<Duration>,
    pub(super) faketime: Option<PathBuf>,
    pub(super) program: Option<PathBuf>,
    pub(super) regions: Vec<(String, String)>,
    pub(super) edit: Edit,
}

impl Setup {
    /// Datacenters with these names, on loopback. The first becomes the primary.
    pub fn new(names: &[&str]) -> Setup {
        Setup {
            names: names.iter().map(|name| name.to_string()).collect(),
            has_panel: false,
            has_small_disks: false,
            has_relays: true,
            round_trips_ms: None,
            has_public: false,
            take_over_after: None,
            faketime: None,
            program: None,
            regions: Vec::new(),
            edit: Box::new(|_, _, text| text),
        }
    }

    /// A cluster in each of these datacenters for each of `cells`: `la`, `lv`, then `la2`, `lv2`, and so on.
    pub fn of_cells(datacenters: &[&str], cells: u64) -> Setup {
        let mut setup = Setup::new(datacenters);
        for cell in 2..=cells {
            setup.names.extend(datacenters.iter().map(|name| format!("{name}{cell}")));
        }
        setup
    }

    /// Each node serves the panel. Needs loopback.
    pub fn with_panel(self) -> Setup {
        Setup { has_panel: true, ..self }
    }

    /// Each node has a disk that can be filled to its last block. Needs `hosts::are_own`.
    pub fn with_small_disks(self) -> Setup {
        Setup { has_small_disks: true, ..self }
    }

    /// The nodes call each other directly, which costs least. No link can be cut.
    pub fn without_relays(self) -> Setup {
        Setup { has_relays: false, ..self }
    }

    /// Each datacenter has a network namespace, with these round trips: first to second, first to third,
    /// second to third. Needs `hosts::are_own`, and destinations that listen at [`Hosts::OUTSIDE`].
    pub fn apart(self, round_trips_ms: [u64; 3]) -> Setup {
        Setup { round_trips_ms: Some(round_trips_ms), ..self }
    }

    /// Each node also takes mail at port 25 of a public address, which all probe. Needs [`Setup::apart`].
    pub fn with_public_addresses(self) -> Setup {
        Setup { has_public: true, ..self }
    }

    /// A silent datacenter is taken over after this time. Otherwise only operators take over.
    pub fn with_take_over_after(self, silence: Duration) -> Setup {
        Setup { take_over_after: Some(silence), ..self }
    }

    /// Each node has a wall clock of its own, by this library.
    pub fn with_clocks(self, faketime: PathBuf) -> Setup {
        Setup { faketime: Some(faketime), ..self }
    }

    /// The nodes run another version's program, until `Nodes::use_program`.
    pub fn with_program(self, program: PathBuf) -> Setup {
        Setup { program: Some(program), ..self }
    }

    /// Passes `--region` to the `init` of one datacenter.
    pub fn with_region(mut self, name: &str, region: &str) -> Setup {
        self.regions.push((name.into(), region.into()));
        self
    }

    /// Changes each node file, given the datacenter's name and the node's id.
    pub fn with_edit(self, edit: impl Fn(&str, u64, String) -> String + Send + 'static) -> Setup {
        Setup { edit: Box::new(edit), ..self }
    }

    /// Adds the public address of node `id` of datacenter `number` to its file, if there is one.
    pub(super) fn add_public(&self, number: u64, id: u64, text: String) -> String {
        if !self.has_public {
            return text;
        }
        let ip = public_address(number, id);
        let smtp = format!("[smtp]\nhealth = \"{ip}:{HEALTH_PORT}\"\nlisten = [\"{ip}:25\", ");
        let fleet = format!("[fleet]\npublic = [\"{ip}\"]\nprobe = true\n");
        text.replace("[smtp]\nlisten = [", &smtp).replace("[fleet]\n", &fleet)
    }
}

/// The datacenter and the cell of a cluster, by its name.
pub fn place(name: &str) -> (&str, u64) {
    let datacenter = name.trim_end_matches(|it: char| it.is_ascii_digit());
    (datacenter, name[datacenter.len()..].parse().unwrap_or(1))
}

/// The public address of node `id` of datacenter `number`.
pub(super) fn public_address(number: u64, id: u64) -> Ipv4Addr {
    Hosts::address(10 * number + id)
}

/// What lies between the datacenters, which it numbers from 1.
pub(super) enum Network {
    /// Nothing but loopback.
    Direct,
    /// Relays in front of each node's link, and the directory of each datacenter's cluster.
    Loopback(Relays, Arc<Mutex<Vec<(PathBuf, u64)>>>),
    /// One machine for each datacenter, and the round trips between them.
    Machines(&'static Hosts, [u64; 3]),
}

impl Network {
    /// Connects the datacenters that have these base ports.
    pub(super) fn start(setup: &Setup, base_ports: &[u16]) -> Network {
        // The machines last as long as the process, and serve one fleet after the other.
        static HOSTS: OnceLock<Hosts> = OnceLock::new();
        let Some(round_trips_ms) = setup.round_trips_ms else {
            if !setup.has_relays {
                return Network::Direct;
            }
            let listeners: Vec<Listener> = (1..)
                .zip(base_ports)
                .flat_map(|(number, base)| {
                    (1..=3).map(move |n| (number, base + CALLED + n, base + BEHIND + n))
                })
                .collect();
            let dirs = Arc::<Mutex<Vec<(PathBuf, u64)>>>::default();
            let known = dirs.clone();
            let who = move |port, own| {
                let dirs = lock(&known).clone();
                caller_by(port, own, |word| Some(dirs.iter().find(|(dir, _)| word.starts_with(dir))?.1))
            };
            return Network::Loopback(Relays::with(&listeners, 0, Box::new(who)).expect("free ports"), dirs);
        };
        let hosts = HOSTS.get_or_init(|| {
            let hosts = Hosts::new(3, Some(0)).expect("machines of our own");
            for (number, id) in (1..=3).flat_map(|number| [1, 2, 3].map(|id| (number, id))) {
                hosts.add_address(number, public_address(number, id)).expect("the machine is ours");
            }
            hosts
        });
        let network = Network::Machines(hosts, round_trips_ms);
        network.mend();
        network
    }

    /// Notes that the processes with a file in `dir` belong to datacenter `number`.
    pub(super) fn enter(&self, dir: &Path, number: u64) {
        if let Network::Loopback(_, dirs) = self {
            lock(dirs).push((dir.into(), number));
        }
    }

    /// The machine of a datacenter, if it has one.
    pub(super) fn machine(&self, number: u64) -> Option<u64> {
        matches!(self, Network::Machines(..)).then_some(number)
    }

    pub(super) fn hosts(&self) -> &Hosts {
        let Network::Machines(hosts, _) = self else { panic!("this fleet has no machines") };
        hosts
    }

    pub(super) fn links(&self) -> &dyn Links {
        match self {
            Network::Loopback(relays, _) => relays,
            Network::Machines(hosts, _) => *hosts,
            Network::Direct => panic!("this fleet has no relays to cut"),
        }
    }

    /// Undoes all cuts, and keeps the distances.
    pub(super) fn mend(&self) {
        self.links().mend().expect("the links are ours");
        let Network::Machines(hosts, round_trips_ms) = self else { return };
        for ((a, b), ms) in
            [(1, 2), (1, 3), (2, 3)].into_iter().zip(round_trips_ms).filter(|(_, ms)| **ms > 0)
        {
            let delay = Duration::from_millis(*ms) / 2;
            hosts.wire(a, b, Quality { delay: (delay, delay), ..Quality::GOOD }).expect("a wire of ours");
        }
    }

    /// Puts the link of node `id` behind its relay, if there is one. A file without `[fleet]` gains it.
    pub(super) fn node_file(&self, base_port: u16, id: u64, text: String) -> String {
        if matches!(self, Network::Machines(..)) {
            return text;
        }
        let port = |offset: u16| base_port + offset + id as u16;
        let head = format!(
            "\n[fleet]\nlisten = \"127.0.0.1:{}\"\naddress = \"127.0.0.1:{}\"\n",
            port(if matches!(self, Network::Direct) { CALLED } else { BEHIND }),
            port(CALLED)
        );
        let Some((before, after)) = text.split_once("\n[fleet]\n") else { return text + &head };
        let (section, rest) = after.split_at(after.find("\n[").unwrap_or(after.len()));
        let is_kept = |line: &&str| !line.starts_with("listen =") && !line.starts_with("address =");
        let kept: String = section.split_inclusive('\n').filter(is_kept).collect();
        format!("{before}{head}{kept}{rest}")
    }
}

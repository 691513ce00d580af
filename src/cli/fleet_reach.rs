//! The clusters that one command asks: that of `--config`, or all of its fleet.
//!
//! | `HOLDFAST_FLEET` | the cluster is | the command asks |
//! | --- | --- | --- |
//! | unset | in no fleet | that cluster |
//! | unset | in a fleet | that cluster, and says so |
//! | set | in no fleet, or removed and running | that cluster |
//! | set | in a fleet | each cluster of the fleet, and names those that do not answer |

use std::collections::BTreeMap;

use futures_util::future::join_all;
use holdfast_control::admin::calls::{Call, Item};
use holdfast_control::admin::client::{AdminClient, RequestFailed, Target};
use holdfast_events::trace::outline::Outline;
use holdfast_events::trace::wording::listed;
use serde::de::DeserializeOwned;

use super::access::{Access, block_on, client};
use super::fleet_directory::{FleetDirectory, VARIABLE};

/// The clients that an operator's files yield, before any cluster is asked.
pub(super) struct Clients {
    /// That of `--config`.
    pub(super) own: AdminClient,
    /// Those of the other clusters in the directory.
    pub(super) others: Vec<AdminClient>,
    /// The reasons why subdirectories yield none, by name; `None` without a directory.
    unusable: Option<BTreeMap<String, String>>,
}

/// A cluster that answers.
pub(super) struct Site {
    /// Its name in the fleet; `None` if it is the only one that is asked.
    pub(super) name: Option<String>,
    pub(super) client: AdminClient,
    /// True for the cluster of `--config`.
    pub(super) is_given: bool,
}

/// A cluster of the fleet that does not answer.
pub(super) struct Silent {
    pub(super) name: String,
    pub(super) why: String,
    /// True if it was taken over, so that no mail waits there.
    pub(super) is_lost: bool,
}

/// The clusters of a command.
pub(super) struct Reach {
    /// Those that answer, in the order of the fleet. There is at least one.
    pub(super) sites: Vec<Site>,
    pub(super) silent: Vec<Silent>,
    /// True if one of them has rows that wait for an heir.
    pub(super) has_stranded: bool,
}

impl Clients {
    /// Reads the node files and identities.
    pub(super) fn open(access: &Access) -> anyhow::Result<Clients> {
        let mut clients = Clients { own: client(access)?, others: Vec::new(), unusable: None };
        let Some(directory) = FleetDirectory::from_env(access)? else { return Ok(clients) };
        let unusable = clients.unusable.insert(BTreeMap::new());
        for (name, access) in directory.clusters {
            match client(&access) {
                Ok(other) if other.cluster_id() == clients.own.cluster_id() => {}
                Ok(other) => clients.others.push(other),
                Err(error) => drop(unusable.insert(name, first_line(&error))),
            }
        }
        Ok(clients)
    }

    /// Tells the operator which clusters of `fleet` have no client, and how to get one.
    pub(super) fn note_unasked(&self, fleet: &Outline) {
        let Some(unusable) = &self.unusable else { return note_only(fleet) };
        let has_client = |id: &str| self.others.iter().chain([&self.own]).any(|it| it.cluster_id() == id);
        for cluster in fleet.present().filter(|cluster| !has_client(&cluster.cluster)) {
            eprintln!("holdfast: {} {}", cluster.name, why_unasked(unusable, &cluster.name));
        }
    }
}

fn why_unasked(unusable: &BTreeMap<String, String>, name: &str) -> String {
    match unusable.get(name) {
        Some(why) => format!("was not asked: {why}"),
        None => format!("was not asked: {VARIABLE} has no subdirectory with its configuration file"),
    }
}

/// Says that a command saw only one cluster of `fleet`, unless it has no other.
fn note_only(fleet: &Outline) {
    let others = Vec::from_iter(fleet.present().map(|it| &it.name).filter(|name| **name != fleet.own));
    if !others.is_empty() && fleet.present().any(|it| it.name == fleet.own) {
        eprintln!(
            "note: only {} was asked, not {}. To ask all, set {VARIABLE} to a directory with one subdirectory for each cluster.",
            fleet.own,
            listed(&others)
        );
    }
}

/// Says that `cluster` is in no fleet, unless the directory has no `others`.
pub(super) fn note_outsider(cluster: &str, others: usize) {
    if others > 0 {
        eprintln!(
            "note: the cluster {cluster} is in no fleet, so only it was asked; name another with --config"
        );
    }
}

fn first_line(error: &anyhow::Error) -> String {
    format!("{error:#}").lines().next().unwrap_or_default().into()
}

impl Reach {
    /// Finds the clusters. Without the directory it asks nobody yet.
    pub(super) fn open(access: &Access) -> anyhow::Result<Reach> {
        let Clients { own, others, unusable } = Clients::open(access)?;
        let alone = |client| Reach {
            sites: vec![Site { name: None, client, is_given: true }],
            silent: Vec::new(),
            has_stranded: false,
        };
        let Some(unusable) = unusable else { return Ok(alone(own)) };
        let given = own.cluster_id().to_string();
        let mut clients = Vec::from_iter([own].into_iter().chain(others));
        let statuses = block_on(Box::pin(async {
            Ok(join_all(clients.iter_mut().map(AdminClient::find_living_node)).await)
        }))?;
        let fleets = statuses.iter().flatten().filter_map(|status| status.fleet.as_ref());
        let fleets =
            Vec::from_iter(fleets.filter(|it| it.outline.clusters.iter().any(|it| it.cluster == given)));
        let Some(mut outline) = fleets.first().map(|fleet| fleet.outline.clone()) else {
            if statuses[0].is_ok() {
                note_outsider(&given, clients.len() - 1);
            }
            return Ok(alone(clients.swap_remove(0)));
        };
        fleets.iter().for_each(|fleet| outline.extend(&fleet.outline));
        if statuses[0].is_ok() && outline.present().all(|it| it.cluster != given) {
            eprintln!("note: the cluster {given} was removed from its fleet, so only it was asked");
            return Ok(alone(clients.swap_remove(0)));
        }
        let has_stranded = fleets.iter().any(|fleet| fleet.stranded > 0);
        let mut reach = Reach { sites: Vec::new(), silent: Vec::new(), has_stranded };
        let mut found = Vec::from_iter(clients.into_iter().zip(statuses));
        for cluster in outline.present() {
            let name = cluster.name.clone();
            let at = found.iter().position(|(it, _)| it.cluster_id() == cluster.cluster);
            let why = match at.map(|at| found.swap_remove(at)) {
                Some((client, Ok(status))) if status.fleet.is_some() => {
                    reach.sites.push(Site { name: Some(name), client, is_given: cluster.cluster == given });
                    continue;
                }
                Some((_, Ok(_))) => "answers, but has lost its place in the fleet".into(),
                Some((_, Err(error))) if error.is::<RequestFailed>() => {
                    format!("refused: {}", first_line(&error))
                }
                Some((_, Err(_))) if cluster.is_lost() => "was taken over, and did not answer".into(),
                Some((_, Err(error))) => format!("did not answer: {}", first_line(&error)),
                None => why_unasked(&unusable, &name),
            };
            reach.silent.push(Silent { name, why, is_lost: cluster.is_lost() });
        }
        anyhow::ensure!(!reach.sites.is_empty(), "no cluster of the fleet answered");
        reach.silent.iter().for_each(|Silent { name, why, .. }| eprintln!("holdfast: {name} {why}"));
        Ok(reach)
    }

    /// True if the command asks the clusters of a fleet.
    pub(super) fn is_fleet(&self) -> bool {
        self.sites[0].name.is_some()
    }

    /// Says so if the only cluster that was asked has turned out to be one of several.
    pub(super) fn note_unasked(&self) {
        self.sites[0].client.seen_fleet().filter(|_| !self.is_fleet()).into_iter().for_each(note_only);
    }

    /// Returns the names of the silent clusters.
    pub(super) fn silent_names(&self) -> Vec<String> {
        self.silent.iter().map(|silent| silent.name.clone()).collect()
    }

    /// Runs `ask` for all sites at once. It also gets the site's position.
    pub(super) fn each<T: Send>(&self, ask: &(dyn Fn(usize, &Site) -> T + Sync)) -> Vec<T> {
        std::thread::scope(|scope| {
            let threads = Vec::from_iter(
                self.sites.iter().enumerate().map(|(at, site)| scope.spawn(move || ask(at, site))),
            );
            threads
                .into_iter()
                .map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect()
        })
    }
}

impl Site {
    /// Returns the cluster's name in the fleet, if that is known by now.
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().or(self.client.seen_fleet().map(|fleet| &*fleet.own)).unwrap_or_default()
    }

    /// Makes a call at the node that its operation states, and returns the last item of its answer.
    pub(super) fn call<A: DeserializeOwned>(&self, call: impl Into<Call<A>>) -> anyhow::Result<Item<A>> {
        let call = call.into();
        self.call_at(Target::of(&call), call)
    }

    /// Makes such a call, and passes each item to `each` as it arrives.
    pub(super) fn call_each<A: DeserializeOwned>(
        &self,
        call: impl Into<Call<A>>,
        each: &mut dyn FnMut(Item<A>),
    ) -> anyhow::Result<()> {
        let call = call.into();
        self.call_each_at(Target::of(&call), call, each)
    }

    /// As [`Self::call`], at the node that the command has chosen. In a fleet, an error names the cluster.
    pub(super) fn call_at<A: DeserializeOwned>(
        &self,
        to: Target<'_>,
        call: impl Into<Call<A>>,
    ) -> anyhow::Result<Item<A>> {
        block_on(Box::pin(self.client.call(to, &call.into()))).map_err(|error| self.named(error))
    }

    /// As [`Self::call_each`], at the node that the command has chosen.
    pub(super) fn call_each_at<A: DeserializeOwned>(
        &self,
        to: Target<'_>,
        call: impl Into<Call<A>>,
        each: &mut dyn FnMut(Item<A>),
    ) -> anyhow::Result<()> {
        block_on(Box::pin(self.client.call_each(to, &call.into(), each))).map_err(|error| self.named(error))
    }

    fn named(&self, error: anyhow::Error) -> anyhow::Error {
        match &self.name {
            Some(name) => error.context(name.clone()),
            None => error,
        }
    }
}

/// Returns the error of a change that has not reached every cluster: exit status 3.
pub(super) fn incomplete(text: String) -> anyhow::Error {
    RequestFailed::unknown(text).into()
}

//! Pure. Compares a cluster's configuration with a file: the request that closes the gap, and its
//! lines for people.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use holdfast_control::admin::config::{ConfigItem, ConfigRequest, RouteEdit};
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::tables::mailboxes::{ListEdit, address};
use holdfast_tenancy::import::difference::Difference;

use super::config_file::{ConfigFile, quoted, route_lines};

/// A cluster's configuration, with the versions on which a change depends.
#[derive(Default)]
pub(super) struct ClusterConfig {
    pub(super) file: ConfigFile,
    route_versions: BTreeMap<String, u64>,
    list_versions: BTreeMap<String, u64>,
    /// Lists that are still being loaded. They refuse nobody, and only a file that names one ends it.
    unfinished: BTreeMap<String, BTreeSet<String>>,
}

impl ClusterConfig {
    /// Adds an item of the node's answer.
    pub(super) fn add(&mut self, item: ConfigItem) -> anyhow::Result<()> {
        match item {
            ConfigItem::Route(name, version, route) => {
                let route = route
                    .map(DomainSettings::try_from)
                    .transpose()
                    .map_err(|why| anyhow::anyhow!("route {name}: {why}"))?;
                self.route_versions.insert(name.clone(), version);
                self.file.routes.insert(name, route);
            }
            ConfigItem::List(domain, version, is_enforced) => {
                self.list_versions.insert(domain.clone(), version);
                let lists = if is_enforced { &mut self.file.mailboxes } else { &mut self.unfinished };
                lists.insert(domain, BTreeSet::new());
            }
            ConfigItem::Names(domain, names) => {
                let list = self.file.mailboxes.get_mut(&domain).or(self.unfinished.get_mut(&domain));
                list.into_iter().for_each(|list| list.extend(names.iter().cloned()));
            }
            ConfigItem::Pause(name, because) => drop(self.file.pauses.insert(name, because)),
        }
        Ok(())
    }
}

/// The way from a cluster's configuration to that of a file.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) request: ConfigRequest,
    /// The differences: `-` for the cluster's side, `+` for the file's.
    pub(super) lines: Vec<String>,
    /// Losses that suggest a truncated or wrong file.
    pub(super) drastic: Vec<String>,
    /// Everything that the change takes away or overwrites, apart from pauses.
    pub(super) losses: Vec<String>,
    /// The names of the pauses that it rewords.
    pub(super) lost_pauses: Vec<String>,
    /// The names of the pauses that the file lacks, and that stay.
    pub(super) kept_pauses: Vec<String>,
}

/// Lists the names whose values differ, with both values.
fn differing<'a, T: PartialEq>(
    now: &'a BTreeMap<String, T>,
    wanted: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a String, Option<&'a T>, Option<&'a T>)> {
    let names: BTreeSet<&String> = now.keys().chain(wanted.keys()).collect();
    names
        .into_iter()
        .map(|name| (name, now.get(name), wanted.get(name)))
        .filter(|(_, now, wanted)| now != wanted)
}

/// Returns the mark of something that the cluster has `now` and the file has or lacks.
fn mark<T>(now: Option<T>, wanted: Option<T>) -> char {
    match (now, wanted) {
        (None, _) => '+',
        (_, None) => '-',
        _ => ' ',
    }
}

impl Plan {
    /// Plans the change.
    ///
    /// # Errors
    /// If the file would leave a list without a mailbox.
    pub(super) fn of(cluster: &ClusterConfig, wanted: &ConfigFile) -> anyhow::Result<Plan> {
        let mut plan = Plan::default();
        plan.add_routes(cluster, wanted);
        for (name, now, wanted) in differing(&cluster.file.pauses, &wanted.pauses) {
            // The file may be older than the pause, whose end could send mail to a broken server.
            let Some(wanted) = wanted else {
                plan.kept_pauses.push(name.clone());
                continue;
            };
            let line =
                |sign, because: &String| format!("{sign} pauses.{} = {}", quoted(name), quoted(because));
            plan.lines.extend(now.map(|because| line('-', because)).into_iter().chain([line('+', wanted)]));
            plan.lost_pauses.extend(now.map(|_| name.clone()));
            plan.request.pauses.insert(name.clone(), Some(wanted.clone()));
        }
        plan.add_lists(cluster, wanted)?;
        Ok(plan)
    }

    fn add_routes(&mut self, cluster: &ClusterConfig, wanted: &ConfigFile) {
        let mut removed = 0;
        for (name, now, wanted) in differing(&cluster.file.routes, &wanted.routes) {
            self.lines.push(format!("{} [routes.{}]", mark(now, wanted), quoted(name)));
            let [old, new] =
                [now, wanted].map(|route| route.map(|route| route_lines(route.as_ref())).unwrap_or_default());
            self.lines.extend(old.iter().filter(|line| !new.contains(line)).map(|line| format!("- {line}")));
            self.lines.extend(new.iter().filter(|line| !old.contains(line)).map(|line| format!("+ {line}")));
            let edit = match wanted {
                Some(Some(route)) => RouteEdit::Set(route.into()),
                Some(None) => RouteEdit::Hold,
                None => RouteEdit::Remove,
            };
            let lost = Vec::from_iter(old.iter().filter(|line| !new.contains(line)).map(String::as_str));
            self.losses.extend(match wanted {
                None => Some(format!("removes the route {name}")),
                _ if lost.is_empty() => None,
                _ => Some(format!("changes the route {name}, which has {}", lost.join(", "))),
            });
            removed += usize::from(wanted.is_none());
            self.request
                .routes
                .insert(name.clone(), (cluster.route_versions.get(name).copied().unwrap_or(0), edit));
        }
        let before = cluster.file.routes.len();
        self.drastic.extend((removed * 5 > before).then(|| format!("{removed} of {before} routes")));
    }

    fn add_lists(&mut self, cluster: &ClusterConfig, wanted: &ConfigFile) -> anyhow::Result<()> {
        let none = BTreeSet::new();
        for (domain, now, wanted) in differing(&cluster.file.mailboxes, &wanted.mailboxes) {
            ensure!(
                wanted != Some(&none),
                "an empty list would refuse all mail for {domain}: name a mailbox, or leave the list out"
            );
            let version = cluster.list_versions.get(domain).copied().unwrap_or(0);
            let stored = now.or(cluster.unfinished.get(domain)).unwrap_or(&none);
            let difference = Difference::of(stored, wanted.unwrap_or(&none));
            if difference.is_drastic() {
                self.drastic.push(format!(
                    "{} of {} mailboxes of {domain}",
                    difference.removed.len(),
                    difference.before
                ));
            }
            self.lines.push(format!("{} mailboxes.{}", mark(now, wanted), quoted(domain)));
            let Difference { added, removed, .. } = difference;
            self.losses.extend(match wanted {
                None => Some(format!("removes the recipient list of {domain}")),
                _ if removed.is_empty() => None,
                _ => Some(format!("removes {} of the mailboxes of {domain}", removed.len())),
            });
            for (sign, names) in [('-', &removed), ('+', &added)] {
                self.lines.extend(names.iter().map(|name| format!("{sign}   {}", address(name, domain))));
            }
            self.request
                .mailboxes
                .insert(domain.clone(), (version, wanted.map(|_| ListEdit { added, removed })));
        }
        Ok(())
    }
}

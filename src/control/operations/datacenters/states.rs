//! Opening, draining, taking over and removing a cluster, and the fleet's timers.
//!
//! Without `--force`, a new cluster does not open if it lacks a capability, or a route's server
//! refuses it. A cluster of a further cell opens only once a cluster of that cell, in another
//! datacenter, stores its copies.
//!
//! A drain needs all other clusters of the cell to be reachable or taken over, and one of them to
//! be open and as capable. The cluster answers 451 from the start, finishes its deliveries, and
//! hands its mail over; a primary also hands over the settings. A drain that fails leaves it
//! `draining`, and a new leader finishes the drain. `fleet status --check` may fail for some
//! seconds afterward, until all clusters have the new state.
//!
//! A removal is refused until all of the cluster's mail is adopted. The cluster can return only
//! with empty disks, and gets a new number.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetTable, Roster};
use holdfast_core::text::counted;
use holdfast_fleet::timers;
use holdfast_relay::deliver::engine::DeliveryEngine;
use serde::{Deserialize, Serialize};

use super::status::{ClusterLine, Timers, state_word};
use super::survey::{POLL_INTERVAL, timers_of};
use crate::operations::context::Operations;
use crate::operations::error::OperationError::{self, Incomplete, Invalid, NotFound, Refused};
use crate::operations::node_status::NodeStatus;
use crate::operations::route_survey::{CONCURRENCY, domain_under};

/// Shortest `take_over_after`: the time after which a witness agrees.
const TAKE_OVER_AFTER_MS_MIN: u64 = 15_000;
const ALONE_AFTER_MS_MIN: u64 = 1000;
/// Longest timer: a year.
const TIMER_MS_MAX: u64 = 365 * 86_400_000;
/// Time for clients to finish before a drain goes on. Idle sessions may stay much longer.
const SESSIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for open deliveries to end. A drain fails after it.
const DELIVERIES_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for the reports to catch up with the state that a command requires.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(8);

/// Most routes that a refusal to open names.
const ROUTES_NAMED_MAX: usize = 20;

/// A new value of a timer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Timer {
    /// It never runs out.
    Never,
    /// It runs out after so many milliseconds.
    Ms(u64),
}

/// The result of a change of one cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Changed {
    /// The cluster's name.
    pub name: String,
    /// Its state afterwards, as in `fleet status`.
    pub state: String,
    /// True if there was nothing left to do.
    pub unchanged: bool,
    /// True if nothing was done, and the rest says what would happen.
    pub dry_run: bool,
    /// The closed epoch, after a takeover or a drain.
    pub epoch: Option<u32>,
    /// The cluster that has adopted its mail.
    pub heir: Option<String>,
    /// The messages that the heir has adopted.
    pub adopted: Option<u64>,
    /// True if only one other cluster remains, which has no keeper without this one.
    pub leaves_one: bool,
    /// The living clusters that have not heard of the change yet.
    pub unaware: Vec<String>,
}

impl Changed {
    pub(super) fn new(name: &str, state: &str) -> Changed {
        Changed { name: name.into(), state: state.into(), ..Changed::default() }
    }
}

/// Lets delivery go on when it is dropped.
pub(super) struct DeliveryPause<'a>(pub(super) &'a DeliveryEngine);

impl Drop for DeliveryPause<'_> {
    fn drop(&mut self) {
        self.0.resume();
    }
}

impl Operations {
    /// Lets this cluster, which must be `name`, take mail.
    ///
    /// # Errors
    /// If it is new, and lacks the settings or a keeper. Without `force`, also if servers refuse only it.
    pub async fn open_cluster(&self, name: &str, force: bool) -> Result<Changed, OperationError> {
        let table = self.table_as(name)?;
        let own = table.own;
        let state = table.standing().state;
        if !table.cell().is_first()
            && (state == ClusterState::Joined || state != ClusterState::Open && !force)
        {
            self.wait_for_reports(&|| self.require_keeper(name)).await?;
        }
        if state == ClusterState::Joined {
            self.wait_for_reports(&|| {
                let status = self.fleet_status()?;
                // Without a way through another datacenter, the check of the routes would find nothing.
                let has_exit = !self.exits().0.is_empty();
                let can_compare = has_exit || lock(&self.queue).level() < feature_level::MERGES;
                let is_ready = status.cluster(name).is_some_and(ClusterLine::has_settings)
                    && (force || can_compare && status.others(name).any(ClusterLine::is_working));
                let text = "lacks the settings or its link to the others; see `holdfast fleet status`";
                if is_ready { Ok(()) } else { Err(Refused(format!("{name} {text}"))) }
            })
            .await?;
        }
        if state == ClusterState::Joined && !force {
            Box::pin(self.check_opening(name)).await?;
        }
        if state != ClusterState::Open {
            self.change_roster(&|roster| roster.set_state(own, ClusterState::Open)).await?;
        }
        let unaware = self.spread_standing(own).await?;
        Ok(Changed { unchanged: state == ClusterState::Open, unaware, ..Changed::new(name, "open") })
    }

    /// Fails if this cluster lacks a capability, or a route works only from another datacenter.
    async fn check_opening(&self, name: &str) -> Result<(), OperationError> {
        let facts = self.cluster_facts().await;
        if let Some(lost) = facts.unable.first() {
            return Err(Refused(format!(
                "{name} cannot {}; see `holdfast fleet status`, or say --force",
                lost.words()
            )));
        }
        let mut failed = Vec::new();
        for some in self.routes_by_mail().await.chunks(CONCURRENCY) {
            let mut refused =
                self.unreached_directly(some.iter().map(|it| domain_under(&it.0)).collect()).await;
            let reached = self.reached_elsewhere(&Vec::from_iter(refused.keys().cloned())).await;
            refused.retain(|domain, _| reached.contains_key(domain));
            failed.extend(
                some.iter()
                    .filter_map(|(route, _)| Some((route.clone(), refused.remove(&domain_under(route))?))),
            );
            if failed.len() >= ROUTES_NAMED_MAX {
                break;
            }
        }
        if failed.is_empty() {
            return Ok(());
        }
        let lines = String::from_iter(
            failed.iter().take(ROUTES_NAMED_MAX).map(|(domain, why)| format!("\n  {domain}: {why}")),
        );
        Err(Refused(format!(
            "{name} was not opened, because only other datacenters reach the servers of at least {}:{lines}\n\
             Have them admit {}. With --force, their mail leaves through another datacenter until then",
            counted(failed.len(), "domain"),
            facts.egress_in_words()
        )))
    }

    /// Makes this cluster, which must be `name`, refuse mail, and hands its mail to its heir.
    ///
    /// # Errors
    /// If no other cluster takes mail, or a keeper is away. A later failure leaves it draining.
    pub async fn drain_cluster(&self, name: &str, dry_run: bool) -> Result<Changed, OperationError> {
        let _turn = if dry_run { None } else { Some(self.drain_lock.lock().await) };
        let table = self.table_as(name)?;
        let own = table.own;
        let state = table.standing().state;
        let waiting = lock(&self.queue).own_count() as u64;
        match (self.is_last_of_further_cell(&table), waiting) {
            (true, 0) => return self.close_cluster(name, dry_run).await,
            (true, _) => {
                return Err(Refused(format!(
                    "no other cluster of cell {0} can take its {1}; open one, or let the cell run empty with \
                     `holdfast fleet drain --cell {0}`",
                    table.cell(),
                    counted(waiting, "message")
                )));
            }
            (false, _) => {}
        }
        let heir = table.roster.heir_of(own).map(|heir| table.roster.name_of(heir).into());
        let is_living = |keeper: &ClusterNumber| table.roster.standing(*keeper).state != ClusterState::Lost;
        let leaves_one = table.keepers().into_iter().filter(is_living).count() == 1;
        let planned =
            Changed { dry_run, heir, leaves_one, adopted: Some(waiting), ..Changed::new(name, "drained") };
        if state == ClusterState::Drained && waiting == 0 {
            return Ok(Changed { unchanged: true, ..planned });
        }
        self.wait_for_reports(&|| self.check_drain(name)).await?;
        if dry_run {
            return Ok(planned);
        }
        if state != ClusterState::Draining {
            self.change_roster(&|roster| roster.set_state(own, ClusterState::Draining)).await?;
        }
        let unfinished = |why: &str| {
            Incomplete(format!(
                "{why}. {name} takes no mail now; drain it again, or run `holdfast fleet open {name}`"
            ))
        };
        self.wait_for_sessions().await;
        let _pause = DeliveryPause(&self.delivery);
        if !self.delivery.drain(DELIVERIES_TIMEOUT).await {
            return Err(unfinished("its open deliveries did not end in time"));
        }
        let done = self.fleet().hand_over().await.map_err(|why| self.unless_deposed(unfinished(&why)))?;
        self.wait_for_primary(name).await;
        let unaware = self.spread_standing(own).await?;
        Ok(Changed {
            epoch: Some(done.epoch),
            heir: Some(done.heir),
            adopted: Some(done.adopted),
            unaware,
            ..planned
        })
    }

    /// Fails unless all keepers work, and one of them can do all that the cluster `name` does.
    pub(super) fn check_drain(&self, name: &str) -> Result<(), OperationError> {
        let status = self.fleet_status()?;
        // The others learn of a closed epoch only by asking.
        if self.fleet().is_unreached() {
            return Err(Refused(format!(
                "no other datacenter can call {name}, so none could adopt its mail. Repair the way to its \
                 [fleet] listen, or stop its nodes and run `holdfast fleet take-over {name}`"
            )));
        }
        if let Some(away) = status.others(name).find(|other| other.state != "lost" && !other.is_working()) {
            return Err(Refused(format!(
                "{}. A drain needs all backup datacenters; bring it back, or take it over",
                away.absence()
            )));
        } else if let Some((other, why)) = status
            .others(name)
            .filter(|it| it.is_working())
            .find_map(|it| Some((&it.name, it.why_no_copies.as_ref()?)))
        {
            return Err(Refused(format!("{other} takes no copies: {why}")));
        }
        let takes_over = |it: &&ClusterLine| it.state == "open" || it.state == "closed";
        let open = || status.others(name).filter(takes_over);
        let mut lost =
            open().flat_map(|it| &it.unable).filter(|lost| open().all(|it| it.unable.contains(lost)));
        if let Some(lost) =
            lost.find(|lost| status.cluster(name).is_some_and(|own| !own.unable.contains(lost)))
        {
            return Err(Refused(format!(
                "no cluster but {name} can {}; see `holdfast fleet status`",
                lost.words()
            )));
        }
        let within = if status.has_cells() { " in its cell" } else { "" };
        if open().next().is_some() {
            Ok(())
        } else {
            Err(Refused(format!("no cluster but {name} takes mail{within}; open another one first")))
        }
    }

    pub(super) async fn wait_for_sessions(&self) {
        let deadline = clock::after(SESSIONS_TIMEOUT);
        while clock::now() < deadline {
            tokio::time::sleep(4 * POLL_INTERVAL).await;
            let report = self.cluster.report().await;
            let mut activities =
                report.nodes.keys().filter_map(|id| NodeStatus::of_member(&report, *id)?.activity);
            if activities.all(|activity| activity.sessions == 0) {
                return;
            }
        }
    }

    /// Closes the epoch of the other cluster `name`, and returns when its heir has adopted its mail.
    /// A dry run counts the messages of `name` that this cluster holds.
    ///
    /// # Errors
    /// If the witness does not agree and there is no `force`, or the adoption does not finish in time.
    pub async fn take_over(&self, name: &str, force: bool, dry_run: bool) -> Result<Changed, OperationError> {
        let (FleetTable { own, roster, .. }, lost) = self.table_with(name)?;
        if roster.standing(lost).state == ClusterState::Invited {
            return Err(Refused(format!(
                "{name} has never joined, and has no mail; run `holdfast fleet remove {name}`"
            )));
        }
        if roster.cell_of(lost) != roster.cell_of(own) {
            return Err(Refused(format!(
                "only a cluster of cell {} has the mail of {name}; name one with --config, or set HOLDFAST_FLEET",
                roster.cell_of(lost)
            )));
        }
        let lost_now = Changed { dry_run, ..Changed::new(name, "lost") };
        if dry_run {
            let heir = if force { Some(own) } else { roster.heir_of(lost) };
            let heir = heir.map(|heir| roster.name_of(heir).into());
            return Ok(Changed { heir, adopted: Some(self.rows_of(lost)), ..lost_now });
        }
        let done =
            self.fleet().take_over(lost, force).await.map_err(|why| self.unless_deposed(Incomplete(why)))?;
        self.wait_for_primary(name).await;
        Ok(Changed {
            epoch: Some(done.epoch),
            heir: Some(done.heir),
            adopted: Some(done.adopted),
            ..lost_now
        })
    }

    /// Forgets the other cluster `name`, which must have no mail left. `force` gives up that of a silent cell.
    ///
    /// # Errors
    /// If its epoch is open, its mail is not adopted yet, or a remaining cluster is away.
    pub async fn remove_cluster(
        &self,
        name: &str,
        force: bool,
        dry_run: bool,
    ) -> Result<Changed, OperationError> {
        let roster = self.fleet_table()?.roster;
        let cell = roster.number_of(name).map(|it| roster.cell_of(it)).unwrap_or_default();
        let leaves_one =
            roster.in_cell(cell).filter(|(_, it)| it.name != name && it.is_keeper()).count() == 1;
        let removed = Changed { dry_run, leaves_one, ..Changed::new(name, "removed") };
        if roster.number_of(name).is_none() && roster.members.values().any(|member| member.name == name) {
            return Ok(Changed { unchanged: true, ..removed });
        }
        let (_, number) = self.table_with(name)?;
        let ends_cell = self.may_end_cell(&roster, number, force).await?;
        let removed = Changed { leaves_one: leaves_one && !ends_cell, ..removed };
        match roster.standing(number).state {
            _ if ends_cell => {}
            ClusterState::Invited | ClusterState::Drained | ClusterState::Lost => {
                self.wait_for_reports(&|| self.check_removal(name, number)).await?
            }
            _ => return self.check_removal(name, number).map(|()| removed),
        }
        if dry_run {
            return Ok(removed);
        }
        self.change_member(number, &|member| member.is_removed = true).await?;
        let unaware =
            self.spread(&|roster| roster.members.get(&number).is_some_and(|it| it.is_removed)).await;
        Ok(Changed { unaware, ..removed })
    }

    fn check_removal(&self, name: &str, number: ClusterNumber) -> Result<(), OperationError> {
        let status = self.fleet_status()?;
        let state = self.fleet_table()?.roster.standing(number).state;
        let line = status.cluster(name).cloned().unwrap_or_default();
        let verb = if line.is_working() { "drain" } else { "take-over" };
        let remedy = format!("run `holdfast fleet {verb} {name}` first");
        match state {
            ClusterState::Invited => return Ok(()),
            ClusterState::Drained | ClusterState::Lost => {}
            _ => {
                return Err(Refused(format!("{name} is {}, and may have mail; {remedy}", state_word(state))));
            }
        }
        let others = || status.others(name).filter(|other| other.state != "lost");
        if let Some(away) = others().find(|other| !other.is_working()) {
            return Err(Refused(format!(
                "{}, and may hold mail of {name}; bring it back, or take it over",
                away.absence()
            )));
        }
        let own_mail = line.waiting.max(line.uncopied).filter(|_| line.is_heard());
        let left =
            others().filter_map(|other| other.stranded).chain(own_mail).fold(self.rows_of(number), u64::max);
        if left > 0 {
            return Err(Refused(format!(
                "no successor has adopted {} yet; {remedy}",
                counted(left, "message")
            )));
        }
        if status.all_others(name).any(|other| other.primary) {
            Ok(())
        } else {
            Err(Refused("no other cluster has become the primary yet; see `holdfast fleet status`".into()))
        }
    }

    /// Changes the named timers, and returns both.
    ///
    /// # Errors
    /// If a timer is out of range.
    pub async fn set_timers(
        &self,
        alone_after: Option<Timer>,
        take_over_after: Option<Timer>,
    ) -> Result<(Timers, Vec<String>), OperationError> {
        self.require_leader()?;
        let old = self.fleet_table()?.roster.policy;
        let value = |option: &str, timer, min_ms: u64| match timer {
            None => Ok(None),
            Some(Timer::Never) => Ok(Some(None)),
            Some(Timer::Ms(ms)) if (min_ms..=TIMER_MS_MAX).contains(&ms) => Ok(Some(Some(ms))),
            Some(_) => Err(Invalid(format!("{option} must be from {}s to 365d, or `never`", min_ms / 1000))),
        };
        let policy = timers::changed(
            old,
            value("--alone-after", alone_after, ALONE_AFTER_MS_MIN)?,
            value("--take-over-after", take_over_after, TAKE_OVER_AFTER_MS_MIN)?,
            clock::unix_s(),
        );
        self.change_roster(&|roster| roster.policy = policy).await?;
        let unaware = self.spread(&|roster| roster.policy >= policy).await;
        Ok((timers_of(&self.fleet_table()?.roster), unaware))
    }

    /// Returns the leader's view, if this cluster is the member `name`.
    pub(super) fn table_as(&self, name: &str) -> Result<FleetTable, OperationError> {
        let (table, number) = self.table_and_number(name)?;
        if number == table.own {
            return Ok(table);
        }
        let own = &table.own_member().name;
        Err(Refused(format!(
            "this is {own}; name a configuration file of {name} with --config, or set HOLDFAST_FLEET"
        )))
    }

    /// Returns the leader's view and the number of `name`, if that is another member.
    fn table_with(&self, name: &str) -> Result<(FleetTable, ClusterNumber), OperationError> {
        let (table, number) = self.table_and_number(name)?;
        if number != table.own {
            return Ok((table, number));
        }
        Err(Refused(format!(
            "this is {name} itself; name a configuration file of another cluster with --config"
        )))
    }

    fn table_and_number(&self, name: &str) -> Result<(FleetTable, ClusterNumber), OperationError> {
        self.require_leader()?;
        let table = self.fleet_table()?;
        if table.own_member().is_removed {
            return Err(Refused(format!("{} was removed from its fleet", table.own_member().name)));
        }
        let number = table.roster.number_of(name).ok_or_else(|| {
            let names = Vec::from_iter(table.roster.present().map(|(_, member)| &*member.name)).join(", ");
            NotFound(format!("the fleet has no cluster `{}`, but {names}", name.escape_debug()))
        })?;
        Ok((table, number))
    }

    /// Returns `failure`, or the error that sends the request to the next leader.
    fn unless_deposed(&self, failure: OperationError) -> OperationError {
        self.require_leader().err().unwrap_or(failure)
    }

    /// Gives the settings a moment to follow the mail of `former`, so that the operator's next change works.
    async fn wait_for_primary(&self, former: &str) {
        let has_moved = || {
            let status = self.fleet_status()?;
            let mut living = status.others(former).filter(|other| other.is_working());
            let has_primary = status.all_others(former).any(|other| other.primary);
            let is_done = has_primary && living.all(ClusterLine::has_settings);
            if is_done { Ok(()) } else { Err(Incomplete("the fleet has no primary yet".into())) }
        };
        drop(self.wait_for_reports(&has_moved).await);
    }

    /// Counts the rows in this cluster whose home is `home`.
    fn rows_of(&self, home: ClusterNumber) -> u64 {
        lock(&self.queue)
            .holdings()
            .shared
            .range((home, 0)..=(home, u32::MAX))
            .map(|(_, rows)| *rows as u64)
            .sum()
    }

    pub(super) async fn spread_standing(&self, own: ClusterNumber) -> Result<Vec<String>, OperationError> {
        let standing = self.fleet_table()?.standing();
        Ok(self.spread(&|roster: &Roster| roster.standing(own) >= standing).await)
    }

    /// Repeats a failing `check` for a moment, because the reports that it reads lag by a second or two.
    pub(super) async fn wait_for_reports(
        &self,
        check: &(dyn Fn() -> Result<(), OperationError> + Sync),
    ) -> Result<(), OperationError> {
        let deadline = clock::after(REPORTS_TIMEOUT);
        while check().is_err() && clock::now() < deadline {
            tokio::time::sleep(4 * POLL_INTERVAL).await;
        }
        check()
    }
}

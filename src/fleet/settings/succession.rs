//! Moves the primary: the heir takes office after a closing, and a restored primary gives it up.
//!
//! A confirmed change is at the heir or at the witness, which confirm none after they have closed
//! the epoch. The later of their two positions therefore includes every confirmed change.
//!
//! The heir first fetches the changes that only the witness has, and takes office a few seconds
//! after the closing. Cookies and API keys stay valid. The former primary returns as a replica. A
//! restored primary that finds newer settings at a replica closes its own epoch.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Term;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable, Primacy};

use super::follower::Progress;
use super::messages::{Answer, Ask};
use super::settings_lease::{LEASE_MAX, SILENCE_MAX, knows_more};
use super::state::SharedSettings;
use super::{awaited, roles};

/// Time after which a primary that knows of no closing has lost its lease, with a margin.
const LEASE_OUTLASTED: Duration = LEASE_MAX.saturating_add(Duration::from_millis(500));
/// Time for a living former primary to give its unconfirmed changes.
const FORMER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a leader to confirm that it has all commits.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

impl SharedSettings {
    /// Makes this cluster the primary in the place of `fleet`'s, whose epoch is closed.
    pub(super) async fn succeed(&self, term: Term, fleet: &FleetTable) -> Result<(), String> {
        let former = fleet.roster.primary;
        let partners = roles::partners(fleet);
        let mut unaware = Vec::from_iter(fleet.keepers().into_iter().filter(|it| *it != former.cluster));
        for witness in partners.iter().copied().filter(|it| *it != former.cluster) {
            let fetched = self.fetch_final(term, witness, former, true).await;
            unaware.retain(|it| *it != witness || fetched.is_err());
            // A forced takeover needs no witness, whose changes are merged when it returns.
            if !fleet.is_forced {
                let name = fleet.roster.name_of(witness);
                fetched.map_err(|why| format!("{name} must give its last changes, but: {why}"))?;
            }
        }
        // A cluster without whole settings would overrule those of a former primary that returns.
        let is_gone = fleet.roster.members.get(&former.cluster).is_none_or(|member| member.is_removed);
        if lock(&self.queue).settings_journal().head().is_none() && !is_gone && former.cluster != fleet.own {
            let name = fleet.roster.name_of(former.cluster);
            self.fetch_final(term, former.cluster, former, true).await.map_err(|why| {
                format!("it has no full copy, and {name} gives none ({why}): start {name}, or remove it")
            })?;
        }
        // A former primary may have been restored, so its changes count only if they follow ours.
        let last_changes =
            tokio::time::timeout(FORMER_TIMEOUT, self.fetch_final(term, former.cluster, former, false));
        if former.cluster != fleet.own
            && !(partners.contains(&former.cluster) && last_changes.await == Ok(Ok(())))
        {
            tokio::time::sleep(LEASE_OUTLASTED).await;
        }
        // A third cluster refuses unknown recipients until it has missed this one for long enough.
        let last_heard = self.notes().into_iter().filter(|it| unaware.contains(&it.0)).map(|it| it.1.0).max();
        if let Some(at) = last_heard.filter(|_| fleet.is_forced) {
            tokio::time::sleep((at + SILENCE_MAX + LEASE_MAX).saturating_duration_since(clock::now())).await;
        }
        let own = fleet.own;
        let next = awaited::term_of_successor(&lock(&self.queue), former);
        self.fleet
            .change_roster(move |roster| {
                if let Some(member) = roster.members.get(&own).filter(|_| roster.primary == former) {
                    roster.primary = Primacy { term: next, cluster: own, epoch: member.standing.epoch };
                }
            })
            .await?;
        tracing::info!("this cluster is now the fleet's primary");
        Ok(())
    }

    /// Takes what `source` has beyond this cluster's position, once it has closed `former`'s epoch.
    async fn fetch_final(
        &self,
        term: Term,
        source: ClusterNumber,
        former: Primacy,
        may_copy: bool,
    ) -> Result<(), String> {
        let Answer::Head(theirs) = self.ask(source, None, &Ask::FinalHead(former)).await? else {
            return Err("it did not name its position".into());
        };
        loop {
            let own = lock(&self.queue).settings_journal().head();
            let progress = match own {
                _ if own >= theirs => return Ok(()),
                Some(own) => self.follow_once(term, source, own, false).await?,
                None => Progress::Apart(theirs),
            };
            match progress {
                Progress::Advanced => {}
                Progress::Current => return Err("a node that lags has answered".into()),
                Progress::Apart(_) if may_copy && self.take_copy(term, source).await? => {}
                // The new primary merges the rest.
                Progress::Apart(_) => return Ok(()),
            }
        }
    }

    /// Closes this primary's epoch if another cluster has changes of it that it lacks: it was restored.
    pub(super) async fn step_down_if_restored(&self, primacy: Primacy) -> Result<(), String> {
        let notes = self.notes();
        let is_behind = || {
            let queue = lock(&self.queue);
            let history = queue.settings_journal().history();
            let others = queue.fleet().map(roles::living).unwrap_or_default();
            queue.own_primacy() == Some(primacy)
                && others
                    .iter()
                    .filter_map(|it| notes.get(it))
                    .any(|(_, note)| note.primacy == Some(primacy) && knows_more(note, primacy, history))
        };
        if !is_behind() || !self.cluster.read_barrier(BARRIER_TIMEOUT).await || !is_behind() {
            return Ok(());
        }
        tracing::warn!(
            "another cluster has later settings, so this primary was restored: it closes its epoch"
        );
        self.fleet.change_roster(move |roster| roster.close(primacy.cluster, primacy.epoch, None)).await
    }
}

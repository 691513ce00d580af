//! The primary's leader packs the lists of senders that have changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::tables::recent_keys::SeenChanges;
use holdfast_fleet::settings::conflict::Conflict;
use holdfast_tenancy::ServiceResult;
use holdfast_tenancy::filter::packed_senders::{StoredLists, split_key};
use holdfast_tenancy::kind::Kind;

use super::context::Service;
use super::history::planned;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Service {
    /// Does that work whenever this node leads the primary. Never ends.
    pub(crate) async fn pack_senders(self: Arc<Self>, job: BackgroundJob) {
        let mut seen = SeenChanges::default();
        let mut due = BTreeSet::new();
        loop {
            job.rest(POLL_INTERVAL).await;
            if !job.leads() || self.view(|view| view.queue().level()) < feature_level::PACKED_SENDERS {
                (seen, due) = Default::default();
                continue;
            }
            match self.view(|view| view.changed(&mut seen, &[Kind::Sender])) {
                Some(names) => due.extend(
                    names.iter().filter_map(|name| Some(split_key(&Kind::Sender.key(name))?.0.to_owned())),
                ),
                None => self.walk(Kind::Sender, |walk, view| walk.find_single_senders(view, &mut due)).await,
            }
            // An operator can take a conflict's other value only while its record stays as it is.
            if self.view(|view| Conflict::count(view.queue())) > 0 {
                continue;
            }
            if let Err(why) = Box::pin(self.pack_lists(&job, &mut due)).await {
                tracing::debug!("lists of senders wait for the next round: {why}");
                job.note(&why);
            }
        }
    }

    /// Packs the lists that are `due`, and takes them out. After a lost race the rest wait for the next round.
    async fn pack_lists(&self, job: &BackgroundJob, due: &mut BTreeSet<String>) -> ServiceResult<()> {
        while !due.is_empty() {
            let mut stored = StoredLists::default();
            let mut count = 0;
            self.view(|view| {
                for list in due.iter() {
                    stored.add(view, list.clone());
                    count += 1;
                    if stored.is_full() {
                        break;
                    }
                }
            });
            let rewrite = planned(move || stored.plan()).await?;
            // So two sides of a divided fleet never both pack, and a merge still sees each entry's change.
            let is_done = rewrite.is_empty()
                || self.operations.shared_settings().are_everywhere().await
                    && self.rewrite(job, &rewrite).await?;
            if !is_done {
                return Ok(());
            }
            (0..count).for_each(|_| drop(due.pop_first()));
        }
        Ok(())
    }
}

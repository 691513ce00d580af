//! The primary's leader packs the activity, compresses past months, and keeps the history within
//! its bound.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, ROUND_MAX};
use holdfast_base::clock;
use holdfast_core::queue::feature_level;
use holdfast_tenancy::activity::RingId;
use holdfast_tenancy::counts::HOUR_S;
use holdfast_tenancy::history::{self, Blocks, SingleEntries, Walk};
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::packing::StoredRing;
use holdfast_tenancy::rewrite::Rewrite;
use holdfast_tenancy::{ServiceError, ServiceResult, View};

use super::context::Service;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Runs `work` on another thread, because compressing takes long.
pub(super) async fn planned<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> ServiceResult<T> {
    holdfast_cluster::blocking(work).await.map_err(|_| super::list_work::stopping())
}

impl Service {
    /// Does that work whenever this node leads the primary. Never ends.
    pub(crate) async fn keep_history(self: Arc<Self>, job: BackgroundJob) {
        let mut swept_hour = clock::unix_s() / HOUR_S;
        loop {
            job.rest(POLL_INTERVAL).await;
            if !job.leads() || self.view(|view| view.queue().level()) < feature_level::PARTITIONS {
                continue;
            }
            let hour = clock::unix_s() / HOUR_S;
            let is_new_hour = std::mem::replace(&mut swept_hour, hour) != hour;
            if let Err(why) = Box::pin(self.tidy_history(&job, is_new_hour)).await {
                tracing::debug!("the history waits for the next round: {why}");
                job.note(&why);
            }
        }
    }

    /// Packs what is due. A sweep also looks at all blocks and months.
    async fn tidy_history(&self, job: &BackgroundJob, sweeps: bool) -> ServiceResult<()> {
        let mut single = SingleEntries::default();
        let mut blocks = Blocks::default();
        self.walk(Kind::Activity, |walk, view| single.add(walk, view)).await;
        let (rings, age_us) = single.due(clock::wall().timestamp_micros());
        for ring in rings {
            self.rewrite_ring(job, &ring, age_us, 0).await?;
        }
        let excess_bytes = self.view(history::excess_bytes);
        if sweeps || excess_bytes > 0 {
            self.walk(Kind::ActivityBlock, |walk, view| blocks.add(walk, view)).await;
            for (ring, dropped) in planned(move || blocks.due(excess_bytes)).await? {
                self.rewrite_ring(job, &ring, age_us, dropped).await?;
            }
        }
        let mut walk = Walk::over(Kind::Counts);
        while sweeps && !walk.is_over() {
            let months = self.view(|view| walk.find_months(view));
            self.rewrite(job, &planned(move || months.plan()).await?).await?;
        }
        Ok(())
    }

    pub(super) async fn walk(&self, kind: Kind, mut step: impl FnMut(&mut Walk, &View<'_>)) {
        let mut walk = Walk::over(kind);
        while !walk.is_over() {
            self.view(|view| step(&mut walk, view));
            tokio::task::yield_now().await;
        }
    }

    async fn rewrite_ring(
        &self,
        job: &BackgroundJob,
        ring: &RingId,
        age_us: i64,
        mut dropped: usize,
    ) -> ServiceResult<()> {
        loop {
            let stored = self.read(|view| StoredRing::read(view, ring, age_us));
            let dropped = std::mem::take(&mut dropped);
            // One unreadable ring must not keep the others from being packed.
            let rewrite = planned(move || stored?.plan(dropped)).await?.inspect_err(|why| job.note(why));
            if !self.rewrite(job, &rewrite.unwrap_or_default()).await? {
                return Ok(());
            }
        }
    }

    /// Commits `rewrite`. Returns false if it is empty or outdated; a later round then plans anew.
    pub(super) async fn rewrite(&self, job: &BackgroundJob, rewrite: &Rewrite) -> ServiceResult<bool> {
        if rewrite.is_empty() || !job.leads() {
            return Ok(false);
        }
        match self.commit(|tx| rewrite.apply(tx)).await {
            Err(ServiceError::Changed) => Ok(false),
            committed => {
                // The first round after an upgrade packs all earlier entries, and may take long.
                job.begin_round(ROUND_MAX);
                committed.map(|_| true)
            }
        }
    }
}

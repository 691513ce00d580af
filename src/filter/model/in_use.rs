//! The model that this node has loaded. Each scan asks for it, so none uses one that was replaced.
//!
//! While the chosen model is not here, or is damaged, the node keeps its last one, or else the
//! seed.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, LogIndex};
use holdfast_core::queue::Queue;
use holdfast_core::queue::tables::models::ModelId;
use serde::{Deserialize, Serialize};

use super::choice::{self, Choice};
use super::weights::Model;

/// Pause between attempts to load a model.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Time for a model to arrive from another datacenter, after which its absence is a problem.
const ARRIVAL: Duration = Duration::from_secs(30);

/// A node's model, as it tells its peers. The field names are part of the peer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModelState {
    /// The version in use.
    pub version: String,
    /// The reason why that is not the chosen one.
    pub why_missing: Option<String>,
}

#[derive(Default)]
struct Loaded {
    /// `None` stands for the seed.
    learned: Option<(ModelId, Arc<Model>)>,
    /// The entry of the choice that it meets.
    choice: LogIndex,
    /// The first and the last failure to meet a later choice, and the reason.
    failure: Option<(Instant, Instant, &'static str)>,
}

/// The model in use.
#[derive(Default)]
pub struct ModelInUse {
    seed_bytes: OnceLock<&'static [u8]>,
    seed: OnceLock<Option<Arc<Model>>>,
    loaded: Mutex<Loaded>,
    loading: tokio::sync::Mutex<()>,
}

/// Reads a model from the log.
fn read(cluster: &Cluster, id: ModelId, bodies: &[LogIndex]) -> Option<Model> {
    let parts: Vec<_> = bodies.iter().map(|index| cluster.body(*index).ok()).collect::<Option<_>>()?;
    Model::decode(&Some(parts.concat()).filter(|bytes| choice::id_of(bytes) == id)?).ok()
}

impl ModelInUse {
    /// Sets the bytes of the shipped model.
    pub fn set_seed(&self, bytes: &'static [u8]) {
        self.seed_bytes.get_or_init(|| bytes);
    }

    /// Returns the model that counts; `None` in a program without a seed.
    pub async fn get(&self, cluster: &Cluster, queue: &Mutex<Queue>) -> Option<Arc<Model>> {
        self.follow(cluster, queue).await;
        let learned = lock(&self.loaded).learned.clone();
        let decode = || Model::decode(self.seed_bytes.get()?).ok().map(Arc::new);
        learned.map(|it| it.1).or_else(|| self.seed.get_or_init(decode).clone())
    }

    /// Loads the chosen model, unless that is done or has just failed.
    pub async fn follow(&self, cluster: &Cluster, queue: &Mutex<Queue>) {
        let is_due = || {
            let made_by = Choice::made_by(&lock(queue));
            let loaded = lock(&self.loaded);
            loaded.choice != made_by && loaded.failure.is_none_or(|it| clock::now() >= it.1 + RETRY_PAUSE)
        };
        if !is_due() {
            return;
        }
        let _turn = self.loading.lock().await;
        if !is_due() {
            return;
        }
        let (made_by, id, bodies) = {
            let queue = lock(queue);
            let choice = Choice::of(&queue);
            (Choice::made_by(&queue), choice.id(), choice.bodies(&queue))
        };
        let result = match (id, bodies) {
            (None, _) => Ok(None),
            (Some(_), None) => Err("this cluster does not have it"),
            (Some(id), Some(bodies)) => {
                let cluster = cluster.clone();
                let model = holdfast_cluster::blocking(move || read(&cluster, id, &bodies)).await;
                model.ok().flatten().map(|it| Some((id, Arc::new(it)))).ok_or("its copy is damaged")
            }
        };
        let (mut loaded, now) = (lock(&self.loaded), clock::now());
        match result {
            Ok(learned) => *loaded = Loaded { learned, choice: made_by, failure: None },
            Err(why) => loaded.failure = Some((loaded.failure.map_or(now, |it| it.0), now, why)),
        }
    }

    /// Describes it.
    pub fn state(&self) -> ModelState {
        let loaded = lock(&self.loaded);
        let failure = loaded.failure.filter(|it| clock::now() >= it.0 + ARRIVAL);
        ModelState {
            version: choice::version(loaded.learned.as_ref().map(|it| &it.0)),
            why_missing: failure.map(|it| it.2.into()),
        }
    }
}

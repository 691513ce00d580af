//! The parts of a node, beside cluster and queue, that receiving, delivery and operations share.

use std::sync::{Arc, Mutex};

use holdfast_base::health::Health;
use holdfast_cluster::Cluster;
use holdfast_core::queue::Queue;
use holdfast_filter::model::in_use::ModelInUse;
use holdfast_filter::scanners::Scanners;
use holdfast_fleet::Fleet;
use holdfast_fleet::settings::SharedSettings;

/// A node has one of each.
#[derive(Clone)]
pub struct Handles {
    /// Its part in a fleet.
    pub fleet: Fleet,
    /// Its part in the settings of a fleet.
    pub shared_settings: Arc<SharedSettings>,
    /// Its health.
    pub health: Arc<Health>,
    /// Its scanners.
    pub scanners: Arc<Scanners>,
    /// Its learned model, as it was last loaded.
    pub model: Arc<ModelInUse>,
}

impl Handles {
    /// Creates the other parts around `fleet`. It starts none of their jobs.
    pub fn new(cluster: &Cluster, queue: &Arc<Mutex<Queue>>, fleet: Fleet) -> Handles {
        Handles {
            shared_settings: SharedSettings::new(cluster.clone(), queue.clone(), fleet.clone()),
            health: fleet.health().clone(),
            fleet,
            scanners: Arc::default(),
            model: Arc::default(),
        }
    }
}

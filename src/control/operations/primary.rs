//! Finds the cluster that answers requests about a fleet's settings.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_fleet::settings::confirm::NotPrimary;
use holdfast_fleet::settings::roles;

use super::context::{LEASE_TIMEOUT, Operations};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The place at which a request about settings is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Primary {
    /// This cluster is the primary, or is in no fleet.
    Here,
    /// This cluster, with this name, is the primary and answers.
    At(ClusterNumber, String),
    /// No primary answers, for this reason.
    Away(String),
}

impl Operations {
    /// Finds the primary. While the fleet changes it, this waits a few seconds for the new one.
    pub async fn primary(&self) -> Primary {
        let deadline = clock::after(LEASE_TIMEOUT);
        loop {
            let found = match lock(&self.queue).fleet() {
                Some(fleet) if fleet.own_member().is_removed => {
                    return Primary::Away("this cluster was removed from its fleet".into());
                }
                Some(fleet) if !fleet.is_primary() => {
                    roles::ruling(fleet).map(|it| (it.cluster, fleet.roster.name_of(it.cluster).to_string()))
                }
                _ => return Primary::Here,
            };
            match found.map(|(number, name)| (number, self.fleet().why_silent(number), name)) {
                Some((number, None, name)) => return Primary::At(number, name),
                Some((_, Some(why), name)) => {
                    return Primary::Away(format!(
                        "the primary, {name}, does not answer ({why}); if it is lost, run `holdfast fleet take-over \
                         {name}`"
                    ));
                }
                None if clock::now() >= deadline => return Primary::Away(NotPrimary::Moving.to_string()),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

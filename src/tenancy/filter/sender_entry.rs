//! Pure. One allowed or blocked sender.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::{ServiceError, ServiceResult};
use crate::timestamp::Timestamp;

/// Most networks of one entry.
const NETWORKS_MAX: usize = 20;

/// What an entry does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SenderAction {
    /// Delivers its mail whatever the score, unless that has a virus.
    #[serde(alias = "allowed")]
    Allow,
    /// Refuses its mail.
    #[serde(alias = "blocked")]
    Block,
}

/// An allowed or blocked sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SenderEntry {
    /// An address, in which `*` stands for any text before the @; a domain with its subdomains; or a network.
    pub sender: String,
    /// What it does.
    pub action: SenderAction,
    /// The network from which an allowed sender needs neither SPF nor DKIM.
    pub network: Option<String>,
    /// The networks that were named before `network`, and count like it.
    #[serde(default)]
    pub further_networks: Vec<String>,
    /// The time of its last change.
    pub changed_at: Timestamp,
    /// True if the mailbox's user made it. It then counts only while the user has that right.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_user: Option<bool>,
}

impl SenderEntry {
    /// Makes an entry. An allowance keeps the networks of the `earlier` one, but an administrator's keeps no user's.
    pub fn new(
        sender: &str,
        action: SenderAction,
        network: Option<&str>,
        earlier: Option<SenderEntry>,
        changed_at: Timestamp,
        by_user: bool,
    ) -> ServiceResult<SenderEntry> {
        let earlier = earlier.filter(|it| by_user || it.by_user != Some(true));
        let kept = earlier.iter().filter(|_| action == SenderAction::Allow).flat_map(SenderEntry::networks);
        let mut all = Vec::from_iter(
            kept.map(String::as_str).filter(|it| Some(*it) != network).chain(network).map(String::from),
        );
        if all.len() > NETWORKS_MAX {
            return Err(ServiceError::Refused(format!(
                "A sender can have {NETWORKS_MAX} networks. Remove {sender}, and allow it again."
            )));
        }
        Ok(SenderEntry {
            sender: sender.into(),
            action,
            network: all.pop(),
            further_networks: all,
            changed_at,
            by_user: Some(by_user),
        })
    }

    /// True if it blocks.
    pub fn blocks(&self) -> bool {
        self.action == SenderAction::Block
    }

    /// Lists its networks, oldest first. An older version ends them all by clearing `network`.
    pub fn networks(&self) -> impl Iterator<Item = &String> {
        self.network.iter().flat_map(|last| self.further_networks.iter().chain([last]))
    }
}

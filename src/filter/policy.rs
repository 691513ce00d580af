//! Pure. Reads what a domain and its mailboxes want of the filter, and the room in its quarantine.
//!
//! The bound on a node includes its copies from other datacenters, and each cell has its own. A
//! message counts as at least 16 KiB, and 8 KiB for each recipient. It counts in full for each
//! domain that quarantines it.

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::quarantine::options::Profile;
use holdfast_core::queue::quarantine::protection::Treatment;
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::queue::{DomainSettings, Queue};
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::protected;
use holdfast_tenancy::filter::senders::{self, Origin};
use holdfast_tenancy::filter::settings::Exceptions;
use holdfast_tenancy::{CustomerId, ServiceResult, View, addresses, ownership};

use super::impersonation::Known;
use super::judge::Wishes;

/// A domain's share of the quarantine, and what each of its mailboxes adds.
const SHARE_BYTES: (u64, u64) = (1 << 30, 10 << 20);

/// Returns the name and the settings of a domain's route, if the domain is filtered.
pub fn filtered<'a>(queue: &'a Queue, domain: &str) -> Option<(&'a str, &'a DomainSettings)> {
    let (name, entry) = queue.route(domain).filter(|(name, _)| *name != "*")?;
    Some((name, entry.route.as_ref().filter(|route| route.filter)?))
}

/// Returns the bytes that a domain's quarantine may have by its mailboxes.
pub fn share_bytes(queue: &Queue, domain: &str) -> u64 {
    let mailboxes = queue.mailbox_lists().get(domain).map_or(0, |list| list.len());
    SHARE_BYTES.0 + SHARE_BYTES.1 * mailboxes as u64
}

/// The bounds on all quarantined mail of a node.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    /// The setting `[quarantine] max_bytes`.
    pub max_bytes: u64,
    /// The free bytes of the disk beyond twice its reserve.
    pub spare_bytes: u64,
}

impl Room {
    /// Returns the bound on the sum, of which `used_bytes` are taken. The queue keeps half of the disk's room.
    pub fn bound_bytes(self, used_bytes: u64) -> u64 {
        self.max_bytes.min(self.spare_bytes.saturating_add(used_bytes) / 2)
    }

    /// True if the owner may have `bytes` more: within its share, and half of what the others leave.
    pub fn takes(self, queue: &Queue, owner: &QuarantineOwner, bytes: u64) -> bool {
        let [own, all] = [Some(owner), None].map(|owner| queue.quarantine_usage(owner).bytes);
        own + bytes <= share_bytes(queue, &owner.domain).min(self.left_by_others(own, all))
    }

    /// True if `domain` may keep `bytes` more of rejected mail, which has the same bounds once more.
    pub fn takes_rejected(self, queue: &Queue, domain: &str, bytes: u64) -> bool {
        let [own, all] = [Some(domain), None].map(|domain| queue.rejected_usage(domain).bytes);
        own + bytes <= share_bytes(queue, domain).min(self.left_by_others(own, all))
    }

    fn left_by_others(self, own_bytes: u64, all_bytes: u64) -> u64 {
        self.bound_bytes(all_bytes).saturating_sub(all_bytes - own_bytes) / 2
    }
}

/// A filtered domain.
pub struct DomainPolicy {
    pub owner: QuarantineOwner,
    pub settings: DomainSettings,
}

impl DomainPolicy {
    /// Reads it; `None` if the domain is not filtered. A restricted customer always gets `local`.
    pub fn of(view: &View<'_>, domain: &str) -> ServiceResult<Option<DomainPolicy>> {
        let Some((name, settings)) = filtered(view.queue(), domain) else { return Ok(None) };
        let owner = ownership::owner(view, domain)?;
        let mut settings = settings.clone();
        if owner.as_ref().is_some_and(|owner| owner.restricted) {
            settings.filter_profile = Profile::Local;
        }
        // Strangers can invent subdomains, so those of one route have one share.
        let quarantine_owner = match owner {
            Some(owner) => QuarantineOwner { customer: owner.id.to_string(), domain: domain.into() },
            None => QuarantineOwner { customer: String::new(), domain: name.into() },
        };
        Ok(Some(DomainPolicy { owner: quarantine_owner, settings }))
    }

    /// True if one scan and one reply can serve both domains. Lists and thresholds are each recipient's own.
    pub fn is_like(&self, other: &DomainPolicy) -> bool {
        let shared = |it: &DomainSettings| {
            let dmarc = if it.dmarc == DmarcAction::Auto { DmarcAction::Record } else { it.dmarc };
            (it.filter_profile, it.quarantine, it.viruses, it.if_away, it.unchecked_header, dmarc, it.learned)
        };
        shared(&self.settings) == shared(&other.settings)
            && self.settings.banned_extensions == other.settings.banned_extensions
            // A judgement lists its causes for all recipients.
            && (self.owner.customer == other.owner.customer || !self.checks_poses() && !other.checks_poses())
    }

    /// True if it checks whether senders pose as somebody whom it knows.
    pub fn checks_poses(&self) -> bool {
        self.settings.impersonation != Treatment::Off || self.settings.protect_own_domains
    }

    /// False for a domain that has none of the protections of feature level 22, and so is judged as before.
    pub fn has_protection(&self) -> bool {
        let settings = &self.settings;
        settings.learned || settings.banned_extensions.is_some() || settings.needs_sender_checks()
    }

    /// Reads whom it knows, except the service. Its names and partners are still to be decoded.
    pub fn known(&self, view: &View<'_>) -> (Known, protected::Stored) {
        let own = match CustomerId::parse(&self.owner.customer) {
            Some(customer) => view.names(&Domain::prefix(&customer)),
            None => vec![self.owner.domain.trim_start_matches('.').into()],
        };
        let is_on = self.settings.impersonation != Treatment::Off;
        let protects_own = self.settings.protect_own_domains;
        (Known { is_on, protects_own, own, ..Known::default() }, protected::Stored::read(view, &self.owner))
    }

    /// Reads the settings of `recipient` for a message of `origin`.
    pub fn wishes(&self, view: &View<'_>, recipient: &Mailbox, origin: &Origin<'_>) -> ServiceResult<Wishes> {
        let mailbox = addresses::untagged(view.queue(), recipient);
        let matches = senders::matches(view, &self.owner, &mailbox, origin)?;
        let own =
            Exceptions::in_effect(view, &self.owner, &addresses::mailbox_of(view, &self.owner, &mailbox)?)?;
        Ok(Wishes {
            is_trap: false,
            is_blocked: matches.iter().any(|it| it.entry.blocks()),
            is_allowed: matches.iter().any(|it| !it.entry.blocks()),
            quarantine_at: own.quarantine_at.unwrap_or(self.settings.quarantine_at).0,
            refuse_at: own.refuse_at.unwrap_or(self.settings.refuse_at).0,
            pose: None,
            impersonation: self.settings.impersonation,
            bulk: own.bulk.unwrap_or(self.settings.bulk),
            mailbox,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_the_setting_and_the_disk_each_bound_a_domain() {
        for (max_bytes, spare_bytes, most) in
            [(u64::MAX, u64::MAX, 1 << 30), (1000, u64::MAX, 500), (u64::MAX, 1000, 250)]
        {
            let takes = |bytes| {
                Room { max_bytes, spare_bytes }.takes(&Queue::default(), &QuarantineOwner::default(), bytes)
            };
            assert_eq!([most, most + 1].map(takes), [true, false]);
        }
    }
}

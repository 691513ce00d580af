//! Lists, adds and removes allowed and blocked senders.

use holdfast_core::queue::named_setting::quoted;
use holdfast_relay::config::network::Network;
use holdfast_relay::tenancy::filter::senders::{self, LIST_MAX, SenderAction, SenderEntry};
use holdfast_relay::tenancy::{Page, PageRequest, Permission, ServiceError, ServiceResult};

use super::mailbox::Place;
use super::settings::require_level;
use crate::customers::caller::Caller;

/// The shortest prefixes of an entry's network, in IPv4 and in IPv6.
const PREFIX_BITS_MIN: (u32, u32) = (16, 32);

fn check_network(typed: &str, action: SenderAction) -> ServiceResult<String> {
    let is_narrow = |network: &Network| match network.prefix() {
        (first, bits) if first.is_ipv4() => bits >= PREFIX_BITS_MIN.0,
        (_, bits) => bits >= PREFIX_BITS_MIN.1,
    };
    let fault = match Network::parse(typed.trim()).filter(is_narrow) {
        _ if action == SenderAction::Block => "A block counts from every network. Leave this empty.",
        Some(network) => return Ok(network.cidr()),
        None => "Enter an IP address or a network such as 192.0.2.0/24, no wider than /16, or /32 in IPv6.",
    };
    Err(ServiceError::invalid("network", fault))
}

/// Begins the activity's words for new entries.
pub(in crate::customers) fn verb(action: SenderAction) -> &'static str {
    if action == SenderAction::Allow { "Allowed" } else { "Blocked" }
}

impl Caller {
    /// Returns a page of a list.
    pub async fn senders(&self, place: Place<'_>, request: &PageRequest) -> ServiceResult<Page<SenderEntry>> {
        // A list names correspondents, so support needs the same consent as for the quarantine.
        let only_looks = self.principal.mailbox.is_none() && !self.principal.has(Permission::SendersChange);
        let permission = if only_looks { Permission::QuarantineView } else { Permission::SendersChange };
        let scope = self.read(|view| self.scope(view, place, permission))?;
        self.look(scope.event("Looked at the senders of")).await?;
        let list = senders::list(&scope.holder, scope.mailbox.as_deref());
        self.read(|view| view.page(&list, request, &|entry| request.matches(&entry.sender)))
    }

    /// Adds senders to a list, or changes their entries.
    pub async fn add_senders(
        &self,
        place: Place<'_>,
        typed: &[&str],
        action: SenderAction,
        network: Option<&str>,
    ) -> ServiceResult<Vec<SenderEntry>> {
        self.read(|view| self.scope(view, place, Permission::SendersChange))?;
        if !(1..=LIST_MAX).contains(&typed.len()) {
            return Err(ServiceError::invalid(
                "sender",
                format!("Enter 1 to {LIST_MAX} addresses or domains."),
            ));
        }
        let read = |typed: &&str| {
            let fault = || {
                format!(
                    "{} is no address or domain. Write `news@example.org` or `example.org`.",
                    quoted(typed)
                )
            };
            senders::parse(typed).ok_or_else(|| ServiceError::invalid("sender", fault()))
        };
        let names = typed.iter().map(read).collect::<ServiceResult<Vec<String>>>()?;
        let network = network.map(|typed| check_network(typed, action)).transpose()?;
        self.change(|tx| {
            let scope = self.scope(tx, place, Permission::SendersChange)?;
            scope.access.require_owner().and(require_level(tx))?;
            let entry = |sender: &String| SenderEntry {
                sender: sender.clone(),
                action,
                network: network.clone(),
                changed_at: tx.now(),
            };
            let entries = Vec::from_iter(names.iter().map(entry));
            senders::put(tx, &scope.holder, scope.mailbox.as_deref(), &entries)?;
            let named = if names.len() <= 5 { names.join(", ") } else { format!("{} senders", names.len()) };
            Ok((entries, scope.event(&format!("{} {named} for", verb(action)))))
        })
        .await
    }

    /// Removes a sender from a list.
    pub async fn remove_sender(&self, place: Place<'_>, typed: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let scope = self.scope(tx, place, Permission::SendersChange)?;
            let list = senders::list(&scope.holder, scope.mailbox.as_deref());
            let found =
                tx.get(&list.key(typed))?.or(tx.get(&list.key(&senders::parse(typed).unwrap_or_default()))?);
            let SenderEntry { sender, .. } = found.ok_or(ServiceError::NotFound)?;
            tx.delete(&list.key(&sender));
            Ok(((), scope.event(&format!("Removed {sender} from the senders of"))))
        })
        .await
    }
}

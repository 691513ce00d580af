//! Lists, adds and removes allowed and blocked senders.
//!
//! Mailbox users may block a network, but neither allow one nor name one for a sender. A refused
//! line of the log offers the entry that its message needs, with the client's network if neither
//! SPF nor DKIM verifies the sender.

use holdfast_core::queue::named_setting::quoted;
use holdfast_core::queue::tables::mailboxes::MailboxList;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::filter::packed_senders;
use holdfast_tenancy::filter::senders::{self, LIST_MAX, Match, Origin, SenderAction, SenderEntry};
use holdfast_tenancy::{Page, PageRequest, Permission, ServiceError, ServiceResult};

use super::mailbox::Place;
use super::settings::require_level;
use crate::customers::caller::Caller;

/// Most entries of mailboxes that a domain's page lists.
pub const MAILBOX_ENTRIES_MAX: usize = 200;

/// Senders to add to a list.
pub struct NewSenders<'a> {
    /// The senders, as they were typed.
    pub typed: &'a [&'a str],
    /// True for the addresses of a message, such as `root@nas`, which are taken as they are.
    pub are_exact: bool,
    /// What their entries do.
    pub action: SenderAction,
    /// A further network of each.
    pub network: Option<&'a str>,
    /// True to drop the networks that they have.
    pub drops_networks: bool,
}

/// A refused message whose sender is being allowed.
pub struct RefusedMessage<'a> {
    /// Its recipient.
    pub to: &'a str,
    /// Its envelope sender and its author. Either may be empty.
    pub senders: [&'a str; 2],
    /// Its client's address.
    pub client: &'a str,
    /// True if a mailing list sent it.
    pub is_list: bool,
}

/// Reads senders as they were typed, or with `are_exact` as a message has them.
pub(in crate::customers) fn read_senders(typed: &[&str], are_exact: bool) -> ServiceResult<Vec<String>> {
    if !(1..=LIST_MAX).contains(&typed.len()) {
        return Err(ServiceError::invalid("sender", format!("Enter 1 to {LIST_MAX} addresses or domains.")));
    }
    let read = |typed: &&str| {
        let fault = || {
            format!(
                "{} is no address or domain. Write `news@example.org`, `news*@example.org`, `example.org`, \
                     or a network of at most /16, such as `192.0.2.0/24`.",
                quoted(typed)
            )
        };
        let parse = if are_exact { senders::exactly } else { senders::parse };
        parse(typed).ok_or_else(|| ServiceError::invalid("sender", fault()))
    };
    typed.iter().map(read).collect()
}

fn check_network(typed: &str, action: SenderAction) -> ServiceResult<String> {
    let fault = match senders::narrow_network(typed) {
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
        let list = senders::list(&scope.owner, scope.mailbox.as_deref());
        let all = self.read(|view| packed_senders::all(view, &list))?.into_iter();
        Page::of(
            all.filter(|it| request.matches(&it.sender)).map(|it| (it.sender.clone(), it)).collect(),
            request,
        )
    }

    /// Lists the entries of a domain's mailboxes, each with its mailbox. Blocks come first.
    pub fn mailboxes_senders(
        &self,
        place: Place<'_>,
        request: &PageRequest,
    ) -> ServiceResult<Vec<(String, SenderEntry)>> {
        let permission = if self.principal.has(Permission::SendersChange) {
            Permission::SendersChange
        } else {
            Permission::QuarantineView
        };
        let (owner, list) = self.read(|view| {
            let scope = self.scope(view, Place { mailbox: None, ..place }, permission)?;
            let list =
                view.queue().list_for(&scope.owner.domain).filter(|_| scope.access.is_owner()).cloned();
            Ok((scope.owner, list))
        })?;
        let entries =
            self.read(|view| senders::of_mailboxes(view, &owner, &request.matcher(), MAILBOX_ENTRIES_MAX))?;
        let list = list.filter(|_| !entries.is_empty());
        let names = list.iter().flat_map(MailboxList::names);
        Ok(senders::with_mailboxes(entries, names))
    }

    /// Adds senders to a list, or changes their entries.
    pub async fn add_senders(
        &self,
        place: Place<'_>,
        NewSenders { typed, are_exact, action, network, drops_networks }: NewSenders<'_>,
    ) -> ServiceResult<Vec<SenderEntry>> {
        self.read(|view| self.scope(view, place, Permission::SendersChange))?;
        let names = read_senders(typed, are_exact)?;
        if action == SenderAction::Allow
            && self.principal.mailbox.is_some()
            && names.iter().any(|it| senders::narrow_network(it).is_some())
        {
            return Err(ServiceError::invalid(
                "sender",
                "Only an administrator can allow all mail from an IP address.",
            ));
        }
        let network = network.map(|typed| check_network(typed, action)).transpose()?;
        self.change(|tx| {
            let scope = self.scope(tx, place, Permission::SendersChange)?;
            scope.access.require_owner().and(require_level(tx))?;
            let list = senders::list(&scope.owner, scope.mailbox.as_deref());
            let entry = |sender: &String| {
                let earlier = packed_senders::get(tx, &list.key(sender))?.filter(|_| !drops_networks);
                let by_user = self.principal.mailbox.is_some();
                SenderEntry::new(sender, action, network.as_deref(), earlier, tx.now(), by_user)
            };
            let entries = names.iter().map(entry).collect::<ServiceResult<Vec<_>>>()?;
            senders::put(tx, &scope.owner, scope.mailbox.as_deref(), &entries)?;
            let named = if names.len() <= 5 { names.join(", ") } else { format!("{} senders", names.len()) };
            Ok((entries, scope.event(&format!("{} {named} for", verb(action)))))
        })
        .await
    }

    /// Removes the blocks of a message's own addresses from all lists that the caller may change.
    ///
    /// Returns a sentence for each block that stays, because it is wider or in another list.
    pub async fn lift_blocks(
        &self,
        place: Place<'_>,
        message: &RefusedMessage<'_>,
    ) -> ServiceResult<Vec<String>> {
        let addresses = message.senders.map(|it| Mailbox::parse_international(it).ok());
        let [sender, author] = addresses.each_ref().map(Option::as_ref);
        let origin = Origin {
            sender,
            author,
            is_list: message.is_list,
            client: message.client.parse().ok(),
            ..Origin::default()
        };
        let to = Mailbox::parse_international(message.to).ok();
        let lifted = self.commit(|tx| {
            let here = self.scope(tx, place, Permission::SendersChange)?;
            let mut staying = Vec::new();
            let to = to.as_ref().filter(|it| it.domain() == here.owner.domain);
            let mailbox = here.mailbox.or(to.map(|it| tx.queue().mailbox_name(it))).unwrap_or_default();
            for Match { domain, is_of_mailbox, entry } in
                senders::matches(tx, &here.owner, &mailbox, &origin)?
            {
                let there = Place { domain: &domain, mailbox: is_of_mailbox.then_some(&*mailbox), ..place };
                let name = &entry.sender;
                match self.scope(tx, there, Permission::SendersChange) {
                    _ if !entry.blocks() => {}
                    Ok(scope) if addresses.iter().flatten().any(|it| senders::spelling(it) == *name) => {
                        packed_senders::remove(
                            tx,
                            senders::list(&scope.owner, there.mailbox).key(name).as_str(),
                        );
                        self.record(
                            tx,
                            ActivityKind::Change,
                            scope.event(&format!("Removed {name} from the senders of")),
                        );
                    }
                    Ok(_) if is_of_mailbox => {
                        staying.push(format!("Remove {name} from the senders of {mailbox}@{domain}."))
                    }
                    Ok(_) => staying.push(format!("Remove {name} from the senders of {domain}.")),
                    Err(_) => staying.push("Ask an administrator to remove their block.".into()),
                }
            }
            staying.dedup();
            Ok(staying)
        });
        Ok(lifted.await?.0)
    }

    /// Removes a sender from a list.
    pub async fn remove_sender(&self, place: Place<'_>, typed: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let scope = self.scope(tx, place, Permission::SendersChange)?;
            let list = senders::list(&scope.owner, scope.mailbox.as_deref());
            let get = |name: &str| packed_senders::get(tx, &list.key(name));
            let found = get(typed)?.or(get(&senders::parse(typed).unwrap_or_default())?);
            let SenderEntry { sender, .. } = found.ok_or(ServiceError::NotFound)?;
            packed_senders::remove(tx, list.key(&sender).as_str());
            Ok(((), scope.event(&format!("Removed {sender} from the senders of"))))
        })
        .await
    }
}

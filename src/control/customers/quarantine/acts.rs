//! Recovers, deletes and returns the quarantine's mail, and passes on a user's request for that.
//!
//! One change holds the check of rights, the decisions, any new senders and the activity. Of two
//! that race for an item, the second finds the first's decision.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_base::config::network::Network;
use holdfast_core::queue::quarantine::{ITEMS_MAX, ItemId, QuarantineAct};
use holdfast_core::smtp::address::Mailbox;
use holdfast_filter::reading::Heading;
use holdfast_tenancy::Realm;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::filter::decision::{Block, Decision, Request};
use holdfast_tenancy::filter::packed_senders;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::filter::senders::{self, SenderAction, SenderEntry};
use holdfast_tenancy::filter::settings::RecoverRight;
use holdfast_tenancy::unicode::readable;
use holdfast_tenancy::{
    CustomerId, Permission, ServiceError, ServiceResult, Transaction, View, addresses, outbox, redirection,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::access::{Found, activity_verb, decided, event};
use crate::customers::caller::Caller;
use crate::customers::filter::mailbox::{Place, Scope};
use crate::customers::filter::reports::{Label, REPORT_BYTES_MAX};
use crate::customers::filter::senders::verb;
use crate::operations::quarantine::{Fetched, Item};

/// The requests of one mailbox, each of which is a mail to its managers.
const REQUESTS: Allowance =
    Allowance { purpose: "recovery-requests", uses_max: 30, renewal: Renewal::AllAfter(86_400) };

const NOBODY_TO_ASK: &str = "Nobody was asked, because no administrator of your organization has a confirmed account \
                             with us. Tell the person who runs your mail, or ask the sender to write again.";
const DIVERTED: &str = "Our staff or your reseller have changed the destination server since this message came. So only somebody \
                        who may read the message can release it.";
const NO_RETURN: &str =
    "Only mail that your server has rejected can be returned, and only by an administrator.";
/// Why staff and resellers cannot end rejected mail.
pub(in crate::customers) const ONLY_THE_CUSTOMER: &str =
    "Only the customer can delete or return mail that its server has rejected. You can deliver it again.";
/// Why mail for a domain that the customer has lost stays where it is.
pub const FORMER_DOMAIN: &str =
    "Its domain is no longer yours, so it cannot be released. You can read or delete it.";

/// An act with what goes with it.
#[derive(Clone, Copy)]
pub struct Choice {
    /// The act.
    pub act: QuarantineAct,
    /// Also allows the sender of recovered mail, or blocks that of deleted mail, for the item's mailbox.
    pub lists_sender: bool,
    /// Also reports recovered mail as not spam, or deleted mail as spam. For single items only.
    pub reports: bool,
}

impl From<QuarantineAct> for Choice {
    fn from(act: QuarantineAct) -> Choice {
        Choice { act, lists_sender: false, reports: false }
    }
}

/// What is read for an act before its change begins.
struct Prepared {
    /// The items of other cells.
    fetched: Fetched,
    /// The customer's earlier decisions that other cells have carried out.
    carried_out: BTreeSet<ItemId>,
    headings: BTreeMap<ItemId, Heading>,
    /// Set if the content is kept as a report.
    label: Option<Label>,
}

/// The state of an item after an act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ItemState {
    /// It is being delivered.
    Recovered,
    /// It is being erased.
    Deleted,
    /// It is going back to its sender.
    Returned,
    /// It stays, because the caller may not do that with it.
    Forbidden,
    /// It is unknown, or its time is over.
    NotFound,
}

/// The result of an act on one item.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "QuarantineResult")]
pub struct Acted {
    /// The item's id.
    pub id: String,
    /// Its state.
    pub state: ItemState,
    /// True if this request made that so.
    pub changed: bool,
    /// What has happened, for people.
    pub detail: String,
}

impl From<QuarantineAct> for ItemState {
    fn from(act: QuarantineAct) -> ItemState {
        match act {
            QuarantineAct::Recover => ItemState::Recovered,
            QuarantineAct::Discard => ItemState::Deleted,
            QuarantineAct::Return => ItemState::Returned,
        }
    }
}

fn confirmation(act: QuarantineAct, item: &Item) -> &'static str {
    match act {
        QuarantineAct::Recover if item.is_rejected() => "We are delivering the message again.",
        QuarantineAct::Recover => "The message is released.",
        QuarantineAct::Discard if item.is_rejected() => "The message is deleted. Its sender is not told.",
        QuarantineAct::Discard => "The message is deleted.",
        QuarantineAct::Return
            if item.row.envelope.sender.0.is_none()
                || !item.row.envelope.dsn(item.id.recipient).wants_failure() =>
        {
            "The message is erased. Its sender has asked for no notice."
        }
        QuarantineAct::Return => "The message is going back to its sender.",
    }
}

impl Caller {
    /// Returns the caller's decision about `item`.
    pub(super) fn decision(&self, view: &View<'_>, item: &Item, act: QuarantineAct) -> (ItemId, Decision) {
        let domain = item.quarantine_owner().domain.clone();
        let mailbox = item.judged().mailbox.clone();
        (
            item.id,
            Decision {
                act,
                by: self.principal.actor.name.clone(),
                at: view.now(),
                domain,
                mailbox,
                block: None,
                rejections: item.rejections(),
            },
        )
    }

    /// Acts on one item. Repeating an act changes nothing.
    ///
    /// # Errors
    /// Also if the item is unknown, may not be recovered, or was decided the other way.
    pub async fn act_on(&self, customer: &str, id: &str, choice: Choice) -> ServiceResult<Acted> {
        let acted =
            self.act_on_all(customer, &[id.into()], choice).await?.pop().ok_or(ServiceError::NotFound)?;
        match acted.state {
            ItemState::NotFound => Err(ServiceError::NotFound),
            ItemState::Forbidden => Err(ServiceError::Forbidden(acted.detail)),
            state if state != choice.act.into() => Err(ServiceError::Refused(acted.detail)),
            _ => Ok(acted),
        }
    }

    /// Acts on up to [`ITEMS_MAX`] items, and tells the result for each.
    pub async fn act_on_all(
        &self,
        customer: &str,
        ids: &[String],
        choice: Choice,
    ) -> ServiceResult<Vec<Acted>> {
        let authorise = |view: &View<'_>| {
            let id = self.principal.customer(view, customer, Permission::QuarantineRecover)?.id;
            if choice.lists_sender {
                self.principal.require(Permission::SendersChange).map(|()| id)
            } else {
                Ok(id)
            }
        };
        let id = self.read(authorise)?;
        let mut items = Vec::new();
        if !(1..=ITEMS_MAX).contains(&ids.len()) {
            return Err(ServiceError::invalid("ids", format!("Choose 1 to {ITEMS_MAX} messages.")));
        }
        let fetched = self.fetch(&id, ids).await?;
        // The content is read first, because it may be erased as soon as the decision counts.
        for item in ids.iter().filter(|_| choice.lists_sender || choice.reports) {
            if let Found::Quarantined(item) = self.read(|view| self.find_item(view, &id, (item, &fetched)))? {
                items.push(item);
            }
        }
        let report = match &items[..] {
            [item] if choice.reports => {
                self.content_to_report(item).await?.map(|content| (item.quarantine_owner().clone(), content))
            }
            _ => None,
        };
        let label = if choice.act == QuarantineAct::Recover { Label::Ham } else { Label::Spam };
        let headings = self.service.operations.with_headings(items).await?;
        let headings = BTreeMap::from_iter(headings.into_iter().map(|(item, heading)| (item.id, heading)));
        let carried_out = self.service.operations.carried_out_elsewhere(id.as_str()).await;
        let prepared = Prepared { fetched, carried_out, headings, label: report.as_ref().map(|_| label) };
        let step = |tx: &mut Transaction<'_>| self.decide(tx, &authorise(tx)?, ids, choice, &prepared);
        let mut results = self.commit(step).await?.0;
        if let Some(acted) = results.iter_mut().find(|acted| acted.changed && choice.reports) {
            let is_kept = match report {
                Some((owner, content)) => self.service.keep_report(&owner, label, content).await,
                None => false,
            };
            acted.detail +=
                if is_kept { " Thank you for the report." } else { " No copy was kept as a report." };
        }
        Ok(results)
    }

    async fn content_to_report(&self, item: &Item) -> ServiceResult<Option<Vec<u8>>> {
        let fits = item.row.size <= REPORT_BYTES_MAX as u64
            && !item.judged().class.is_dangerous()
            && !item.is_rejected();
        // Staff read reports, so they must not make one.
        if fits
            && self.speaks_for_customer()
            && self.read(|view| self.service.takes_reports(view, item.quarantine_owner()))?
        {
            Ok(self.service.operations.content_of(&item.stored(), REPORT_BYTES_MAX).await.ok())
        } else {
            Ok(None)
        }
    }

    fn decide(
        &self,
        tx: &mut Transaction<'_>,
        customer: &CustomerId,
        ids: &[String],
        choice: Choice,
        Prepared { fetched, carried_out, headings, label }: &Prepared,
    ) -> ServiceResult<Vec<Acted>> {
        let mut results = Vec::new();
        let mut decisions = Vec::new();
        let mut seen = BTreeSet::new();
        let is_recovery = choice.act == QuarantineAct::Recover;
        for id in ids.iter().filter(|id| ItemId::parse(id).is_none_or(|id| seen.insert(id))) {
            let (state, changed, detail) = match self.find_item(tx, customer, (id, fetched))? {
                Found::Nothing => {
                    (ItemState::NotFound, false, "This message is not in the quarantine.".into())
                }
                Found::Decided(decision) => (decision.act.into(), false, decided(&decision)),
                Found::Quarantined(item) => match self.right_to_recover(tx, &item)? {
                    _ if is_recovery && place::is_lost(tx, item.quarantine_owner())? => {
                        (ItemState::Forbidden, false, FORMER_DOMAIN.into())
                    }
                    _ if !is_recovery && !self.may_delete(&item) => {
                        (ItemState::Forbidden, false, ONLY_THE_CUSTOMER.into())
                    }
                    _ if choice.act == QuarantineAct::Return && !self.may_return(&item) => {
                        (ItemState::Forbidden, false, NO_RETURN.into())
                    }
                    RecoverRight::No if is_recovery && self.could_divert(tx, &item)? => {
                        (ItemState::Forbidden, false, DIVERTED.into())
                    }
                    RecoverRight::No if is_recovery => (
                        ItemState::Forbidden,
                        false,
                        "Only an administrator can release this message.".into(),
                    ),
                    RecoverRight::Ask if is_recovery => (
                        ItemState::Forbidden,
                        false,
                        "You have to request the release of this message.".into(),
                    ),
                    _ => {
                        let verb = activity_verb(choice.act);
                        let verb =
                            label.map_or(verb.into(), |it| format!("{verb} and reported as {}", it.words()));
                        self.record(tx, ActivityKind::Change, event(customer, &item, &verb));
                        if is_recovery && self.acts_unread(tx, &item)? {
                            redirection::note_unread_recovery(tx, item.quarantine_owner())?;
                        }
                        self.answer_request(tx, customer, &item, choice.act)?;
                        let (id, mut decision) = self.decision(tx, &item, choice.act);
                        let mut detail = String::from(confirmation(choice.act, &item));
                        if let Some(heading) = headings.get(&item.id).filter(|_| choice.lists_sender) {
                            detail += &self.list_sender(tx, customer, (&item, heading), &mut decision)?;
                        }
                        decisions.push((id, decision));
                        (choice.act.into(), true, detail)
                    }
                },
            };
            results.push(Acted { id: id.clone(), state, changed, detail });
        }
        Decision::save_all(tx, customer.as_str(), &decisions, carried_out)?;
        Ok(results)
    }

    /// Tells the one who has requested the release of `item` what was decided.
    fn answer_request(
        &self,
        tx: &mut Transaction<'_>,
        customer: &CustomerId,
        item: &Item,
        act: QuarantineAct,
    ) -> ServiceResult<()> {
        let Some(Request { at, by: Some(by) }) = tx.get(&Request::key(item.quarantine_owner(), item.id))?
        else {
            return Ok(());
        };
        let to = Mailbox::parse(&by).ok().filter(|_| by != self.principal.actor.name);
        let (subject, result) = match act {
            QuarantineAct::Recover => {
                ("The message that you asked for was released", "It is on its way to your mailbox.")
            }
            QuarantineAct::Return => {
                ("The message that you asked for was returned", "It has gone back to its sender instead.")
            }
            _ => (
                "The message that you asked for was not released",
                "Somebody who looks after your mail has deleted it instead. If you need it, ask your administrator, or the sender.",
            ),
        };
        let text = format!(
            "On {at} you requested the release of a message that had arrived on {}.\n\n{result}\n",
            item.received_at()
        );
        outbox::tell(tx, &Realm::Customer(customer.clone()), to.as_slice(), subject, &text)
    }

    /// Allows or blocks the author of `item` for its mailbox. Returns a further sentence for the result.
    fn list_sender(
        &self,
        tx: &mut Transaction<'_>,
        customer: &CustomerId,
        (item, heading): (&Item, &Heading),
        decision: &mut Decision,
    ) -> ServiceResult<String> {
        let allows = decision.act == QuarantineAct::Recover;
        let choices = self.describe_item(tx, item, heading)?.choices;
        let main = place::followed(tx, item.quarantine_owner());
        // A person has one list, unless the caller's limits end at the alias.
        let owner = if self.principal.covers(&main.domain) { &main } else { item.quarantine_owner() };
        let mailbox = &addresses::mailbox_of(tx, owner, &item.judged().mailbox)?;
        let (action, is_offered) =
            if allows { (SenderAction::Allow, choices.allow) } else { (SenderAction::Block, choices.block) };
        let Some(author) = heading.names.author.as_ref().filter(|_| is_offered) else {
            return Ok(" Its sender may be forged, so no list was changed.".into());
        };
        let client = item
            .row
            .envelope
            .extensions
            .submitter
            .as_ref()
            .filter(|_| allows && !item.judgement().is_authenticated);
        let sender = senders::spelling(author);
        let network = client.map(|client| Network::around(client.address).cidr());
        let place =
            network.as_ref().map(|it| format!(", for mail from the network {it}")).unwrap_or_default();
        let earlier = packed_senders::get(tx, &senders::list(owner, Some(mailbox)).key(&sender))?;
        let by_user = self.principal.mailbox.is_some();
        let entry = SenderEntry::new(&sender, action, network.as_deref(), earlier.clone(), tx.now(), by_user);
        match entry.and_then(|entry| senders::put(tx, owner, Some(mailbox), &[entry])) {
            // A full list must not keep anybody from their mail.
            Err(ServiceError::Refused(why)) => return Ok(format!(" Its sender was not added. {why}")),
            other => other?,
        }
        self.record(
            tx,
            ActivityKind::Change,
            event(customer, item, &format!("{} {sender} because of", verb(action))),
        );
        if !allows && !earlier.as_ref().is_some_and(SenderEntry::blocks) {
            let domain = owner.domain.clone();
            let mailbox = mailbox.clone();
            decision.block = Some(Box::new(Block { domain, mailbox, sender, replaced: earlier }));
        }
        let envelope = &item.row.envelope;
        let origin = heading
            .names
            .origin(envelope.sender.0.as_ref(), envelope.extensions.submitter.as_ref().map(|it| it.address));
        let is_overruled = allows
            && senders::matches(tx, item.quarantine_owner(), mailbox, &origin)?
                .iter()
                .any(|it| it.entry.blocks());
        Ok(match (allows, is_overruled) {
            (true, true) => " Its sender stays blocked by another entry, which an administrator finds under Allow and block.".into(),
            (true, false) => format!(" Its sender is allowed from now on{place}."),
            (false, _) => " Its sender is blocked from now on.".into(),
        })
    }

    /// Finds the list in which the block of `decision` still stands, if the caller may change it.
    fn standing_block<'d>(
        &self,
        view: &View<'_>,
        customer: &str,
        decision: &'d Decision,
    ) -> ServiceResult<(Scope, &'d Block)> {
        let block = decision.block.as_deref().ok_or(ServiceError::NotFound)?;
        let place = Place { customer, domain: &block.domain, mailbox: Some(&block.mailbox) };
        let scope = self.scope(view, place, Permission::SendersChange)?;
        let entry = packed_senders::get(
            view,
            &senders::list(&scope.owner, scope.mailbox.as_deref()).key(&block.sender),
        )?;
        entry
            .filter(|it| it.blocks() && it.changed_at == decision.at)
            .map(|_| (scope, block))
            .ok_or(ServiceError::NotFound)
    }

    /// True if the caller can take back a block that went with `decision`.
    pub fn can_unblock(&self, customer: &str, decision: &Decision) -> bool {
        self.read(|view| self.standing_block(view, customer, decision).map(drop)).is_ok()
    }

    /// Takes that block back, and restores any entry that it has replaced. The message stays deleted.
    pub async fn unblock(&self, customer: &str, decision: &Decision) -> ServiceResult<()> {
        self.change(|tx| {
            let (scope, Block { sender, replaced, .. }) = self.standing_block(tx, customer, decision)?;
            let mailbox = scope.mailbox.as_deref();
            match replaced {
                Some(entry) => senders::put(tx, &scope.owner, mailbox, std::slice::from_ref(entry))?,
                None => packed_senders::remove(tx, senders::list(&scope.owner, mailbox).key(sender).as_str()),
            }
            Ok(((), scope.event(&format!("Removed the block of {sender} from the senders of"))))
        })
        .await
    }

    /// Asks the domain's quarantine managers to recover an item. Asking again changes nothing.
    pub async fn ask_for(&self, customer: &str, id: &str) -> ServiceResult<()> {
        let owner =
            self.read(|view| self.principal.customer(view, customer, Permission::QuarantineRecover))?;
        let fetched = self.fetch(&owner.id, &[id]).await?;
        let asked = self.commit(|tx| {
            let customer = self.principal.customer(tx, customer, Permission::QuarantineRecover)?;
            let item = match self.find_item(tx, &customer.id, (id, &fetched))? {
                Found::Quarantined(item) => item,
                Found::Decided(decision) => return Err(ServiceError::Refused(decided(&decision))),
                Found::Nothing => return Err(ServiceError::NotFound),
            };
            let quarantine_owner = item.quarantine_owner();
            if tx.get(&Request::key(quarantine_owner, item.id))?.is_some() {
                return Ok(());
            }
            let managers = if item.has_banned_file() {
                outbox::administrators(tx, &customer, &quarantine_owner.domain)?
            } else {
                outbox::managers(tx, &customer, &quarantine_owner.domain)?
            };
            if managers.is_empty() {
                return Err(ServiceError::Refused(NOBODY_TO_ASK.into()));
            }
            REQUESTS.spend(
                tx,
                &format!("{}/{}@{}", customer.id, item.judged().mailbox, quarantine_owner.domain),
            )?;
            let end = self.service.operations.end_of(&item);
            let by = self.principal.key.is_none().then(|| self.principal.actor.name.clone());
            Request::save(tx, quarantine_owner, item.id, by, end)?;
            self.record(tx, ActivityKind::Change, event(&customer.id, &item, "Requested the release of"));
            let name = readable(&self.principal.actor.name);
            let url = &self.service.settings().site.url;
            let text = format!(
                "{name} asks you to release a message that is in quarantine.\nThe reason: {}.\n\n\
                 Review it, and release or delete it:\n{url}/customers/{}/quarantine/{}\n\n\
                 If you do nothing, it is {} on {end}.\n",
                item.listed_class().label().to_lowercase(),
                customer.id,
                item.id,
                if item.is_rejected() { "returned to its sender" } else { "erased" },
            );
            outbox::tell(
                tx,
                &Realm::Customer(customer.id),
                &managers,
                &format!("{name} requests the release of a message"),
                &text,
            )
        });
        asked.await.map(drop)
    }
}

//! Decides who sees a quarantined item and what they may do with it, and describes it for them.
//!
//! | class | a mailbox's user | a quarantine manager | an administrator |
//! | --- | --- | --- | --- |
//! | `virus`, `unscannable` | sees nothing | deletes | recovers |
//! | a file that the domain bans | must ask | deletes | recovers |
//! | `spoofed`, `impersonation` | must ask | recovers | recovers |
//! | any other | as the mailbox's rights say | recovers | recovers |
//!
//! Mail that the customer's server has rejected keeps the rights of the class that the filter gave
//! it. All but a mailbox's user can also return it to its sender.

use holdfast_core::queue::quarantine::{Cause, Class, ItemId, QuarantineAct, Score, Unchecked};
use holdfast_core::queue::tables::mailboxes;
use holdfast_events::maillog::sanitize;
use holdfast_filter::reading::{Heading, one_line};
use holdfast_tenancy::activity::Topic;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::filter::decision::{Decision, Request};
use holdfast_tenancy::filter::settings::RecoverRight;
use holdfast_tenancy::filter::{place, senders};
use holdfast_tenancy::redirection;
use holdfast_tenancy::{CustomerId, Event, Permission, ServiceResult, Timestamp, View, beginnings};
use schemars::JsonSchema;
use serde::Serialize;

use crate::customers::caller::Caller;
use crate::operations::quarantine::{Fetched, Item};

/// Most characters of an address (RFC 5321 §4.5.3.1).
const ADDRESS_CHARS_MAX: usize = 320;

/// One recipient of one quarantined message.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct QuarantineItem {
    /// The id: the queue id, a hyphen, and the recipient's number.
    pub id: String,
    /// The recipient.
    pub to: String,
    /// The address in From; the envelope sender if From has no clear one.
    pub from: String,
    /// The name in From, which anybody can choose.
    pub from_name: String,
    /// The envelope sender; empty for the null sender.
    pub sender: String,
    /// True if SPF or DKIM passes for the domain in From.
    pub authenticated: bool,
    /// The subject, as one line of up to 200 characters.
    pub subject: String,
    /// The reason for the quarantine. It is `rejected` for mail that the domain's server did not take.
    pub class: Class,
    /// That server's reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply: Option<String>,
    /// That reason in plain words, if one of our own checks has found something.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<&'static str>,
    /// The score.
    pub score: Option<f64>,
    /// The name of any virus, and of the rules that added most.
    pub rules: Vec<String>,
    /// The reason why the scanners have not seen all of it: `encrypted`, `filter away` or `unscannable`.
    pub unchecked: Option<&'static str>,
    /// The size in bytes.
    pub size: u64,
    /// The time of its arrival.
    pub received_at: Timestamp,
    /// The time from which it is erased, or returned to its sender if it is `rejected`.
    pub expires_at: Timestamp,
    /// The time at which somebody requested its release.
    pub asked_at: Option<Timestamp>,
    /// True if its address has changed hands since it came, so that a release would reach somebody else.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub for_former_holder: bool,
    /// True if its domain is no longer the customer's. It can be read and deleted, but not released.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub of_former_domain: bool,
    /// The caller's right to release it.
    pub recover: RecoverRight,
    /// The caller's other choices.
    #[serde(skip)]
    pub choices: Choices,
}

/// What a caller can do with an item besides recovering it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choices {
    /// Delete it.
    pub delete: bool,
    /// Allow its sender.
    pub allow: bool,
    /// Block its sender, unless that may be a forged colleague or is known to be forged.
    pub block: bool,
    /// Report it.
    pub report: bool,
    /// Return it to its sender.
    pub send_back: bool,
}

/// What a caller finds under an item's id.
pub enum Found<T> {
    /// The item.
    Quarantined(T),
    /// The decision about it.
    Decided(Decision),
    /// Nothing that the caller may know of.
    Nothing,
}

/// Words a decision for somebody who comes after it.
pub fn decided(decision: &Decision) -> String {
    format!("This message was {} by {} at {}.", participle(decision), decision.by, decision.at)
}

/// Names what a decision has done, for people.
pub fn participle(decision: &Decision) -> &'static str {
    match decision.act {
        QuarantineAct::Recover if decision.rejections > 0 => "sent to your server again",
        QuarantineAct::Recover => "released",
        QuarantineAct::Discard => "deleted",
        QuarantineAct::Return => "returned to its sender",
    }
}

/// Returns the verb of an act in the activity.
pub(super) fn activity_verb(act: QuarantineAct) -> &'static str {
    match act {
        QuarantineAct::Recover => "Recovered",
        QuarantineAct::Discard => "Deleted",
        QuarantineAct::Return => "Returned",
    }
}

/// Returns a decision as the mailbox's user reads it. A link gets forwarded, so it names nobody else.
pub(super) fn for_user(decision: Decision, own: Option<&str>) -> Decision {
    if Some(&*decision.by) == own || decision.by == mailboxes::address(&decision.mailbox, &decision.domain) {
        decision
    } else {
        Decision { by: "somebody who looks after your mail".into(), ..decision }
    }
}

/// Returns the address in From, or else the envelope sender.
pub(super) fn from_of(item: &Item, heading: &Heading) -> String {
    let address = heading.names.author.as_ref().or(item.row.envelope.sender.0.as_ref());
    one_line(&address.map(ToString::to_string).unwrap_or_default(), ADDRESS_CHARS_MAX)
}

/// Describes an act on `item` for the activity, which names no subject because it is not erased.
pub(super) fn event(customer: &CustomerId, item: &Item, verb: &str) -> Event {
    let domain = &item.quarantine_owner().domain;
    let judged = item.judged();
    let text = format!(
        "{verb} {} ({}) to {} from <{}>",
        item.id,
        item.listed_class().word(),
        item.to(),
        item.row.envelope.sender
    );
    Event::customer(customer, text)
        .in_domain(domain)
        .about(&mailboxes::address(&judged.mailbox, domain))
        .under(Topic::Quarantine)
}

impl Caller {
    /// True if the caller sees items of `class` at all.
    pub fn sees_class(&self, class: Class) -> bool {
        self.principal.mailbox.is_none() || !class.is_dangerous()
    }

    /// Fetches those of a customer's items that lie in other cells, for [`Caller::find_item`].
    pub(super) async fn fetch(
        &self,
        customer: &CustomerId,
        ids: &[impl AsRef<str>],
    ) -> ServiceResult<Fetched> {
        let ids = Vec::from_iter(ids.iter().filter_map(|id| ItemId::parse(id.as_ref())));
        Ok(self.service.operations.fetch_items(customer.as_str(), ids).await?)
    }

    /// Finds an item of a customer that the caller sees. Checks no permission.
    pub(super) fn find_item(
        &self,
        view: &View<'_>,
        customer: &CustomerId,
        (id, fetched): (&str, &Fetched),
    ) -> ServiceResult<Found<Item>> {
        let Some(id) = ItemId::parse(id) else { return Ok(Found::Nothing) };
        // Read in any case, so that a change commits only if nobody else has decided meanwhile.
        let decision = view.get(&Decision::key(customer.as_str(), id))?;
        let item =
            fetched.find(view.queue(), id).filter(|it| it.quarantine_owner().customer == customer.as_str());
        let me = &self.principal;
        Ok(match (item, decision) {
            (Some(item), _) if self.sees_item(view, &item)? => Found::Quarantined(item),
            (None, Some(decision))
                if me.covers_mailbox(&decision.domain, Some(&decision.mailbox))
                    && me.beginning(view, &decision.domain, &decision.mailbox)?.time()
                        <= Some(decision.at) =>
            {
                Found::Decided(if me.mailbox.is_some() {
                    for_user(decision, Some(&me.actor.name))
                } else {
                    decision
                })
            }
            _ => Found::Nothing,
        })
    }

    /// True if the caller may delete an item. Rejected mail may be good, and its sender is not told.
    pub(super) fn may_delete(&self, item: &Item) -> bool {
        self.principal.has(Permission::QuarantineRecover)
            && (!item.is_rejected() || self.speaks_for_customer())
    }

    /// True if the caller may have rejected mail bounced. Some senders take no notice, so that may erase it unseen.
    pub(super) fn may_return(&self, item: &Item) -> bool {
        item.is_rejected() && self.principal.mailbox.is_none() && self.may_delete(item)
    }

    /// True if the caller's limits include an item of their customer.
    pub(super) fn sees_item(&self, view: &View<'_>, item: &Item) -> ServiceResult<bool> {
        let me = &self.principal;
        let domain = &item.quarantine_owner().domain;
        let judged = item.judged();
        Ok(me.covers_mailbox(domain, Some(&judged.mailbox))
            && self.sees_class(judged.class)
            && !me.beginning(view, domain, &judged.mailbox)?.follows(view, &item.row))
    }

    /// True if the caller is staff or an unconfirmed account, and may not read `item`.
    pub(super) fn acts_unread(&self, view: &View<'_>, item: &Item) -> ServiceResult<bool> {
        let Some(id) = CustomerId::parse(&item.quarantine_owner().customer) else { return Ok(false) };
        let may_read = |it: Customer| self.principal.may(view, &it, Permission::QuarantineRead);
        Ok(!(self.speaks_for_customer() || Customer::load(view, &id)?.is_some_and(may_read)))
    }

    /// True if such a caller's recovery would send `item` to a server that staff have chosen.
    pub(super) fn could_divert(&self, view: &View<'_>, item: &Item) -> ServiceResult<bool> {
        Ok(self.acts_unread(view, item)?
            && redirection::of(view, item.quarantine_owner())?.is_some_and(|it| it.follows(view, &item.row)))
    }

    /// Returns the caller's right to recover `item`.
    pub(super) fn right_to_recover(&self, view: &View<'_>, item: &Item) -> ServiceResult<RecoverRight> {
        let me = &self.principal;
        let class = item.judged().class;
        Ok(match &me.mailbox {
            _ if !me.has(Permission::QuarantineRecover) || place::is_lost(view, item.quarantine_owner())? => {
                RecoverRight::No
            }
            _ if class.is_dangerous() && !me.has(Permission::VirusRecover) => RecoverRight::No,
            _ if self.could_divert(view, item)? => RecoverRight::No,
            Some(user) if item.has_banned_file() => user.rights.recover.min(RecoverRight::Ask),
            _ if item.has_banned_file() && !me.has(Permission::VirusRecover) => RecoverRight::No,
            Some(_) if item.is_kept_as_posing() => RecoverRight::Ask,
            Some(user) => user.rights.recover,
            None => RecoverRight::Yes,
        })
    }

    /// Describes an item that the caller sees.
    pub(super) fn describe_item(
        &self,
        view: &View<'_>,
        item: &Item,
        heading: &Heading,
    ) -> ServiceResult<QuarantineItem> {
        let judgement = item.judgement();
        let class = item.judged().class;
        let recover = self.right_to_recover(view, item)?;
        let delete = self.may_delete(item);
        let of_former_domain = place::is_lost(view, item.quarantine_owner())?;
        let for_former_holder =
            beginnings::before(view, item.quarantine_owner(), &item.judged().mailbox, None)?
                .follows(view, &item.row);
        let lists = delete
            && !item.is_rejected()
            && !of_former_domain
            && !for_former_holder
            && self.principal.has(Permission::SendersChange)
            && heading.names.author.as_ref().is_some_and(|it| senders::exactly(&it.to_string()).is_some());
        let owner = heading
            .names
            .author
            .as_ref()
            .map(|author| view.peek(&Owner::key(author.domain())))
            .transpose()?;
        let is_colleague =
            owner.flatten().is_some_and(|it| it.customer.as_str() == item.quarantine_owner().customer);
        let choices = Choices {
            delete,
            allow: lists
                && recover == RecoverRight::Yes
                && !class.is_dangerous()
                && !item.has_banned_file()
                && (self.principal.mailbox.is_none()
                    || judgement.causes().next().is_none() && (judgement.is_authenticated || !is_colleague)),
            block: lists
                && !judgement.causes().any(Cause::is_forgery)
                && class != Class::Spoofed
                && (judgement.is_authenticated || !is_colleague),
            send_back: self.may_return(item),
            report: delete
                && !item.is_rejected()
                && self.speaks_for_customer()
                && !class.is_dangerous()
                && self.service.takes_reports(view, item.quarantine_owner())?,
        };
        Ok(QuarantineItem {
            id: item.id.to_string(),
            to: one_line(&item.to().to_string(), ADDRESS_CHARS_MAX),
            from: from_of(item, heading),
            from_name: heading.name.clone(),
            sender: one_line(&item.row.envelope.sender.to_string(), ADDRESS_CHARS_MAX),
            authenticated: judgement.is_authenticated,
            subject: heading.subject.clone(),
            class: item.listed_class(),
            reply: item
                .is_rejected()
                .then(|| sanitize(&item.row.envelope.recipients[usize::from(item.id.recipient)].last_reply)),
            warning: item.warning(),
            score: judgement.score.map(Score::points),
            rules: judgement.rules.clone(),
            unchecked: judgement.unchecked.map(Unchecked::words),
            size: item.row.size,
            received_at: item.received_at(),
            expires_at: self.service.operations.end_of(item),
            asked_at: view.peek(&Request::key(item.quarantine_owner(), item.id))?.map(|request| request.at),
            for_former_holder,
            of_former_domain,
            recover,
            choices,
        })
    }

    /// Reads the headings of `items`, and describes them.
    pub(super) async fn describe_all(&self, items: Vec<Item>) -> ServiceResult<Vec<QuarantineItem>> {
        let items = self.service.operations.with_headings(items).await?;
        // One lock for each, because Raft waits for the queue.
        items
            .iter()
            .map(|(item, heading)| self.service.read(|view| self.describe_item(view, item, heading)))
            .collect()
    }
}

//! Lets a customer's own people read its waiting mail, if the domain has opted in.
//!
//! | who | reads | downloads attachments |
//! | --- | --- | --- |
//! | a mailbox's user | the mail to their addresses, since each became theirs | unless their server has rejected it |
//! | whoever may read the quarantine | all mail of their domains | yes |
//! | staff, resellers, their keys, unconfirmed accounts | nothing, whatever the customer allows | no |
//!
//! Nobody downloads from a message that the filter took for harmful. Each reading is in the
//! activity. It changes nothing in the queue: the mail is delivered and erased as any other.

use std::collections::BTreeSet;

use holdfast_core::queue::MessageId;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::mailboxes;
use holdfast_events::maillog::address_for_log;
use holdfast_filter::reading::{Attachment, Heading, Reading};
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::mailbox_user::MailboxUser;
use holdfast_tenancy::{
    CustomerId, DomainAccess, Event, Permission, ServiceError, ServiceResult, Timestamp, View, addresses,
    beginnings, input, login_link,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::quarantine::list::parse_to;
use crate::operations::error::read_interrupted;
use crate::operations::stored_message::StoredMessage;
use crate::operations::waiting::{WaitingItem, is_opted_in, is_readable};

/// Most recipients on a page.
const PAGE_SIZE: usize = 200;
/// Most domains of one list. Each costs a scan in every cluster.
const DOMAINS_MAX: usize = 10;

/// The refusal for staff, resellers and unconfirmed accounts.
pub const NOT_FOR_PROVIDERS: &str =
    "Only the customer's own people can read waiting mail, from a confirmed account.";
const NOT_OPTED_IN: &str = "This domain does not let its waiting mail be read. An administrator can allow that \
                            under Domain settings.";

/// A waiting message, for one of its recipients.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ReadableItem {
    /// Its envelope and state.
    #[serde(flatten)]
    pub waiting: WaitingItem,
    /// The recipient's domain.
    pub domain: String,
    /// The address in From, which anybody can choose; empty if there is no clear one.
    pub author: String,
    /// The name in From.
    pub author_name: String,
    /// True if SPF or DKIM is known to pass for the domain in From.
    pub authenticated: bool,
    /// True if the filter has scanned all of it.
    pub scanned: bool,
    /// The subject, as one line of up to 200 characters.
    pub subject: String,
    /// The reason why the caller cannot download its attachments, if there is one.
    pub why_no_download: Option<&'static str>,
}

/// A waiting message with its text.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WaitingText {
    /// The message.
    #[serde(flatten)]
    pub item: ReadableItem,
    /// Its content.
    #[serde(flatten)]
    pub reading: Reading,
}

/// The part of the readable mail to list.
#[derive(Clone, Debug, Default)]
pub struct ReadableQuery {
    /// Only this domain.
    pub domain: Option<String>,
    /// Only this mailbox, by its whole address.
    pub to: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// A page of the readable mail. Later pages have newer mail.
#[derive(Default)]
pub struct ReadablePage {
    /// The messages, newest first.
    pub items: Vec<ReadableItem>,
    /// The `after` of the next page.
    pub next: Option<String>,
    /// True if a datacenter gave no answer, or the caller has more domains than one list takes.
    pub is_incomplete: bool,
}

/// The request for a login link.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLoginLink {
    /// A listed address of the domain.
    #[schemars(example = &"ann@example.org")]
    pub address: String,
}

/// A link that logs a mailbox's user in.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct HandedLink {
    /// The user's main address.
    pub address: String,
    /// The link. It works once.
    pub url: String,
    /// The time at which it stops working.
    pub expires_at: Timestamp,
}

impl Caller {
    /// Returns the customer, if the caller is one of those who can read its waiting mail.
    fn as_reader(&self, view: &View<'_>, customer: &str) -> ServiceResult<CustomerId> {
        let id = self.principal.visible_customer(view, customer)?.id;
        if !self.speaks_for_customer() {
            return Err(ServiceError::Forbidden(NOT_FOR_PROVIDERS.into()));
        }
        if self.principal.mailbox.is_none() {
            self.principal.customer(view, customer, Permission::QuarantineRead)?;
        }
        Ok(id)
    }

    /// Returns the name of a domain whose waiting mail the caller can read, and its customer.
    fn readable_domain(
        &self,
        view: &View<'_>,
        customer: &str,
        typed: &str,
    ) -> ServiceResult<(CustomerId, String)> {
        let id = self.principal.visible_customer(view, customer)?.id;
        let name = input::domain("domain", typed).ok().filter(|name| self.principal.covers(name));
        let claim = view
            .get(&Domain::key(&id, &name.ok_or(ServiceError::NotFound)?))?
            .ok_or(ServiceError::NotFound)?;
        self.as_reader(view, customer)?;
        if claim.proven_at.is_none() || !is_opted_in(view.queue(), &claim.name) {
            return Err(ServiceError::Forbidden(NOT_OPTED_IN.into()));
        }
        Ok((id, claim.name))
    }

    /// True if the caller can read the waiting mail of `domain`.
    pub fn reads_waiting_of(&self, customer: &str, domain: &str) -> bool {
        self.read(|view| self.readable_domain(view, customer, domain)).is_ok()
    }

    /// Lists the domains whose waiting mail the caller can read, each with whether any is known to wait.
    pub fn readable_domains(&self, customer: &str) -> ServiceResult<Vec<(String, bool)>> {
        self.read(|view| {
            let id = self.as_reader(view, customer)?;
            let mut names = match &self.principal.domains {
                Some(own) => Vec::from_iter(own.iter().cloned()),
                None => view.names(&Domain::prefix(&id)),
            };
            let is_proven = |name: &str| view.peek(&Domain::key(&id, name)).ok().flatten()?.proven_at;
            names.retain(|name| is_proven(name).is_some() && is_opted_in(view.queue(), name));
            let has_mail = |name: &str| view.waiting(name).is_some() || view.rejected(name).recipients > 0;
            Ok(names.iter().map(|name| (name.clone(), has_mail(name))).collect())
        })
    }

    /// Returns the first recipient of `message` in `domain` that the caller can read it for.
    fn recipient_to_read(
        &self,
        view: &View<'_>,
        (customer, domain): (&CustomerId, &str),
        message: &StoredMessage,
        only: Option<&str>,
    ) -> ServiceResult<Option<u16>> {
        let row = &message.row;
        let owner = QuarantineOwner { customer: customer.to_string(), domain: domain.into() };
        for number in row.pending_at(Some(domain)).filter(|n| is_readable(view.queue(), row, *n)) {
            let to = &row.envelope.recipients[usize::from(number)].address;
            let name = addresses::untagged(view.queue(), to);
            let is_own = || {
                let beginning = beginnings::of_subaddress(view, &owner, &name, &mailboxes::name(to.local()))?;
                let is_seen = row.envelope.judged(number).is_none_or(|it| self.sees_class(it.class));
                Ok::<_, ServiceError>(is_seen && !beginning.follows(view, row))
            };
            if only.is_none_or(|only| only == address_for_log(to))
                && self.principal.covers_mailbox(domain, Some(&name))
                && (self.principal.mailbox.is_none() || is_own()?)
            {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    fn describe_readable(
        &self,
        view: &View<'_>,
        message: &StoredMessage,
        number: u16,
        heading: Heading,
    ) -> ReadableItem {
        let envelope = &message.row.envelope;
        let judgement = envelope.judgement();
        let may_harm =
            judgement.zip(envelope.judged(number)).is_some_and(|(all, own)| own.class.may_harm(&all.rules));
        let why_no_download = if may_harm {
            Some("Our filter took this message for harmful, so its attachments cannot be downloaded.")
        } else if self.principal.mailbox.is_some() && envelope.rejection_count(number) > 0 {
            Some(
                "Your mail server has rejected this message, so only an administrator can download its attachments.",
            )
        } else {
            None
        };
        ReadableItem {
            waiting: self.service.operations.waiting_item(view.queue(), &message.row, number),
            domain: envelope.recipients[usize::from(number)].address.domain().into(),
            author: heading.names.author.as_ref().map(address_for_log).unwrap_or_default(),
            author_name: heading.name,
            authenticated: judgement.is_some_and(|it| it.is_authenticated),
            scanned: judgement.is_some_and(|it| it.unchecked.is_none()),
            subject: heading.subject,
            why_no_download,
        }
    }

    /// Returns the domains and the mailboxes' names that `query` can match; no names stand for all.
    fn readable_scope(
        &self,
        customer: &str,
        query: &ReadableQuery,
    ) -> ServiceResult<(Vec<String>, Vec<String>)> {
        let mut all = self.readable_domains(customer)?;
        if all.is_empty() {
            return Err(ServiceError::Forbidden(NOT_OPTED_IN.into()));
        }
        all.sort_by_key(|(_, has_mail)| !has_mail);
        let mut domains = Vec::from_iter(all.into_iter().map(|(name, _)| name));
        domains.retain(|name| query.domain.as_ref().is_none_or(|only| only == name));
        if let Some(user) = &self.principal.mailbox {
            return Ok((domains, user.names.clone()));
        }
        let Some(to) = query.to.as_deref().map(parse_to).transpose()? else {
            return Ok((domains, Vec::new()));
        };
        if !domains.iter().any(|name| name == to.domain()) {
            return Ok(Default::default());
        }
        self.read(|view| {
            let here = QuarantineOwner { customer: customer.into(), domain: to.domain().into() };
            let family = place::family(view, &place::followed(view, &here));
            domains.retain(|name| family.iter().any(|it| it.domain == *name));
            let mailbox = addresses::mailbox_of(view, &here, &addresses::untagged(view.queue(), &to))?;
            Ok((domains, addresses::names_of(view, &here, &mailbox)?))
        })
    }

    /// Lists the waiting mail that the caller can read.
    pub async fn readable_mail(&self, customer: &str, query: &ReadableQuery) -> ServiceResult<ReadablePage> {
        let id = self.read(|view| self.as_reader(view, customer))?;
        let (mut domains, names) = self.readable_scope(id.as_str(), query)?;
        let invalid = || ServiceError::invalid("after", "Pass `next` of the previous page unchanged.");
        let after = query.after.as_deref().map(|id| MessageId::parse(id).ok_or_else(invalid)).transpose()?;
        let look =
            Event::customer(&id, "Looked at the subjects of the waiting mail").under(Topic::Quarantine);
        self.look(if let [only] = &domains[..] { look.in_domain(only) } else { look }).await?;
        let left_out = domains.split_off(domains.len().min(DOMAINS_MAX));
        let operations = &self.service.operations;
        let (part, missing) = Box::pin(operations.readable_mail(&domains, &names, (after, PAGE_SIZE))).await;
        let ids = BTreeSet::from_iter(part.items.iter().filter_map(|it| MessageId::parse(&it.id)));
        let stored = Box::pin(operations.stored_messages(ids)).await?;
        let mut seen = Vec::new();
        for item in part.items.iter().rev() {
            let Some(message) = MessageId::parse(&item.id).and_then(|id| stored.get(&id)) else { continue };
            for domain in &domains {
                let found = self
                    .service
                    .read(|view| self.recipient_to_read(view, (&id, domain), message, Some(&item.to)))?;
                seen.extend(found.map(|number| (message.clone(), number)));
            }
        }
        let headings = operations.headings_of(seen.iter().map(|it| it.0.clone()).collect()).await?;
        let describe = |((message, number), heading): (&(StoredMessage, u16), Heading)| {
            self.service.view(|view| self.describe_readable(view, message, *number, heading))
        };
        let has_mail = |name: &String| self.service.view(|view| view.waiting(name).is_some());
        Ok(ReadablePage {
            items: seen.iter().zip(headings).map(describe).collect(),
            next: part.last,
            is_incomplete: !missing.is_empty() || left_out.iter().any(has_mail),
        })
    }

    /// Finds a message that the caller can read. Also returns the activity's entry for an act that begins with `verb`.
    async fn open_waiting(
        &self,
        (customer, domain): (&str, &str),
        id: &str,
        verb: &str,
    ) -> ServiceResult<(StoredMessage, ReadableItem, Event)> {
        let (customer, domain) = self.read(|view| self.readable_domain(view, customer, domain))?;
        let id = MessageId::parse(id).ok_or(ServiceError::NotFound)?;
        let operations = &self.service.operations;
        let message = Box::pin(operations.stored_messages([id].into()))
            .await?
            .remove(&id)
            .ok_or(ServiceError::NotFound)?;
        let found = self.read(|view| self.recipient_to_read(view, (&customer, &domain), &message, None))?;
        let number = found.ok_or(ServiceError::NotFound)?;
        let heading = operations.headings_of(vec![message.clone()]).await?.pop().unwrap_or_default();
        self.read(|view| {
            let item = self.describe_readable(view, &message, number, heading);
            let to = &message.row.envelope.recipients[usize::from(number)].address;
            let text =
                format!("{verb} the waiting message {id} to {to} from <{}>", message.row.envelope.sender);
            let mailbox = mailboxes::address(&addresses::untagged(view.queue(), to), &domain);
            let event =
                Event::customer(&customer, text).in_domain(&domain).about(&mailbox).under(Topic::Quarantine);
            Ok((message.clone(), item, event))
        })
    }

    /// Reads a waiting message as text.
    pub async fn waiting_text(&self, place: (&str, &str), id: &str) -> ServiceResult<WaitingText> {
        let (message, item, reading) = self.open_waiting(place, id, "Read").await?;
        self.required_look(reading).await?;
        Ok(WaitingText { item, reading: self.service.operations.text_of(&message).await? })
    }

    /// Returns the attachment that has this `number`, from 1, in a waiting message's text.
    pub async fn waiting_attachment(
        &self,
        place: (&str, &str),
        id: &str,
        number: &str,
    ) -> ServiceResult<Attachment> {
        let index = number.parse::<u16>().ok().and_then(|it| it.checked_sub(1));
        let verb = format!("Downloaded attachment {} of", index.map_or(0, |it| it + 1));
        let (message, item, download) = self.open_waiting(place, id, &verb).await?;
        let index = usize::from(index.ok_or(ServiceError::NotFound)?);
        if let Some(why) = item.why_no_download {
            return Err(ServiceError::Forbidden(why.into()));
        }
        // One at a time, because the whole message is in memory.
        let _turn = self.service.heavy_work.lock().await;
        let content = self.service.operations.content_of(&message, usize::MAX).await?;
        let found = holdfast_cluster::blocking(move || Attachment::of(&content, index))
            .await
            .map_err(read_interrupted)?;
        let attachment = found.ok_or(ServiceError::NotFound)?;
        self.required_look(download).await.map(|()| attachment)
    }

    /// True if the caller can make login links. They could use one, so they must be able to read what it opens.
    pub fn may_hand_links(&self, customer: &str) -> bool {
        self.read(|view| self.require_may_hand_links(view, customer)).is_ok()
    }

    fn require_may_hand_links(&self, view: &View<'_>, customer: &str) -> ServiceResult<()> {
        self.as_reader(view, customer)?;
        let shown = [Permission::LogsView, Permission::QuarantineRecover, Permission::SendersChange];
        shown.into_iter().chain([Permission::MailboxesChange]).try_for_each(|it| self.principal.require(it))
    }

    fn access_for_links(
        &self,
        view: &View<'_>,
        (customer, domain): (&str, &str),
    ) -> ServiceResult<DomainAccess> {
        let access = self.principal.domain(view, customer, domain, Permission::MailboxesChange)?;
        self.require_may_hand_links(view, customer).and(access.require_owner()).map(|()| access)
    }

    /// Returns the name of a domain for whose users the caller can make login links.
    pub fn domain_for_links(&self, place: (&str, &str)) -> ServiceResult<String> {
        self.read(|view| Ok(self.access_for_links(view, place)?.domain.name))
    }

    /// Makes a login link that the caller passes on, because a mailed one would wait too.
    pub async fn hand_login_link(
        &self,
        place: (&str, &str),
        new: &NewLoginLink,
    ) -> ServiceResult<HandedLink> {
        let settings = self.service.settings();
        let made = self.commit(|tx| {
            let access = self.access_for_links(tx, place)?;
            let name = &access.domain.name;
            let typed = parse_to(&new.address).ok().filter(|to| to.domain() == name);
            let user = typed.map(|to| MailboxUser::find(tx, &access.customer.id, &to.to_string(), true).map(|it| it.zip(Some(to))));
            let Some((user, to)) = user.transpose()?.flatten() else {
                let remedy = format!(
                    "Enter an address at {name} that may log in. It must be in the recipient list and no group, and \
                     Domain settings must let mailbox users log in."
                );
                return Err(ServiceError::invalid("address", remedy));
            };
            if let Some(other) = user.domains.iter().find(|it| !self.principal.covers(it)) {
                return Err(ServiceError::Forbidden(format!("This user also has mail at {other}, which is not yours.")));
            }
            let typed = mailboxes::address(&mailboxes::name(to.local()), name);
            let (url, expires_at) = login_link::hand_over(tx, &access.customer.id, &typed, &settings.site)?;
            let address = user.address();
            let event = access.event(format!("Made a login link for {address}")).about(&address);
            self.record(tx, ActivityKind::Change, event.under(Topic::Access));
            Ok(HandedLink { address, url, expires_at })
        });
        Ok(made.await?.0)
    }
}

//! The filter's part in a transaction: a check at RCPT, and the judgement before the 250.
//!
//! Settings are read at the message's end, so no scanner gets mail of a domain that is a
//! pass-through by then. Clients that may relay are not filtered.

use std::net::IpAddr;

use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::{Envelope, RecipientState};
use holdfast_core::queue::quarantine::options::IfAway;
use holdfast_core::queue::quarantine::{Class, Judged, Judgement, Unchecked, charge};
use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_core::smtp::reply::Reply;

use super::client::Client;
use super::context::ListenerContext;
use super::examination::Examined;
use super::findings::Findings;
use super::policy::recipient_policy::RejectReason;
use super::reject_replies::filter_away;
use super::transaction::Transaction;
use crate::clock;
use crate::filter::judge::{Action, Case, Scans, Wishes};
use crate::filter::policy::{self, DomainPolicy, Origin};
use crate::filter::scanners::Order;
use crate::filter::source::Source;
use crate::filter::{reading, rspamd};
use crate::mail_event::{FilterResult, MailEvent};
use crate::maillog::Batch;
use crate::tenancy::sending::grant::domain_of;
use crate::tenancy::{ServiceResult, View};

fn read<T>(context: &ListenerContext, read: impl FnOnce(&View<'_>) -> ServiceResult<T>) -> Option<T> {
    read(&View::new(&context.intake.queue(), clock::wall())).ok()
}

/// Checks a recipient of a client that may not relay.
pub(super) fn check_recipient(
    context: &ListenerContext,
    sender: &ReversePath,
    mailbox: &Mailbox,
) -> Result<(), RejectReason> {
    let found = read(context, |view| {
        let Some(policy) = DomainPolicy::of(view, mailbox.domain())? else { return Ok(None) };
        let wishes =
            policy.wishes(view, mailbox, &Origin { sender: sender.0.as_ref(), ..Origin::default() })?;
        Ok(Some((policy.settings, wishes)))
    });
    let Some((settings, wishes)) = found.ok_or(RejectReason::FilterAway)? else { return Ok(()) };
    if wishes.is_blocked && wishes.mailbox != "postmaster" {
        return Err(RejectReason::SenderBlocked);
    }
    let waits =
        settings.if_away == IfAway::Wait && context.intake.scanners().is_away(settings.filter_profile);
    // Without an inspector a forged field of ours would pass.
    if waits || context.inspector.is_none() { Err(RejectReason::FilterAway) } else { Ok(()) }
}

/// A whole message that awaits its judgement.
pub(super) struct Filtering<'a> {
    context: &'a ListenerContext,
    transaction: &'a Transaction,
    examined: Option<&'a Examined>,
    policy: DomainPolicy,
    client: Option<IpAddr>,
}

/// A judged message.
pub(super) struct Filtered {
    judgement: Judgement,
    actions: Vec<Action>,
    is_outgoing: bool,
    took_s: f64,
    /// Set if the message is refused.
    pub(super) refusal: Option<Reply>,
}

impl<'a> Filtering<'a> {
    /// Returns `None` if the message is not to be filtered.
    ///
    /// # Errors
    /// The deferral of a message whose settings cannot be applied now.
    pub(super) fn begin(
        context: &'a ListenerContext,
        client: &Client,
        transaction: &'a Transaction,
        examined: Option<&'a Examined>,
    ) -> Result<Option<Box<Filtering<'a>>>, Reply> {
        let domains = || transaction.recipients.iter().map(|to| to.mailbox.domain());
        let domain = match examined {
            Some(Examined::Outgoing(submitted)) => domain_of(&submitted.outgoing.account.sender),
            _ if client.may_relay(context) || transaction.user.is_some() => return Ok(None),
            _ => {
                let queue = context.intake.queue();
                let Some(domain) = domains().find(|it| policy::filtered(&queue, it).is_some()) else {
                    return Ok(None);
                };
                // The filter was turned on after RCPT.
                if domains().any(|other| other != domain) || context.inspector.is_none() {
                    return Err(filter_away());
                }
                domain
            }
        };
        let policy = read(context, |view| DomainPolicy::of(view, domain)).ok_or_else(filter_away)?;
        let client = transaction.forwarded_for.or(client.applicant(None).address).map(|it| it.to_canonical());
        Ok(policy.map(|policy| Box::new(Filtering { context, transaction, examined, policy, client })))
    }

    fn findings(&self) -> Option<&'a Findings> {
        if let Some(Examined::Incoming(inspected)) = self.examined { Some(&inspected.findings) } else { None }
    }

    fn facts(&self, id: MessageId, host: Option<&str>) -> rspamd::Facts {
        let Transaction { helo, sender, recipients, forwarded_for, .. } = self.transaction;
        let mut facts =
            vec![("Queue-Id", id.to_string()), ("Helo", helo.0.clone()), ("From", format!("<{sender}>"))];
        facts.extend(recipients.iter().map(|to| ("Rcpt", format!("<{}>", to.mailbox))));
        // rspamd gives points for an address in UTF-8, or without a domain.
        facts.retain(|(_, it)| it.is_ascii() && (!it.starts_with('<') || it.contains('@') || it == "<>"));
        facts.extend(self.client.map(|client| ("IP", client.to_string())));
        facts.extend(host.filter(|_| forwarded_for.is_none()).map(|host| ("Hostname", host.into())));
        facts.extend(self.examined.map(|examined| match examined {
            Examined::Incoming(inspected) => ("Holdfast-Auth", inspected.findings.for_scanner()),
            Examined::Outgoing(submitted) => ("User", submitted.outgoing.account.credential.clone()),
        }));
        facts
    }

    /// Scans and judges message `id`. `host` is the client's confirmed name.
    ///
    /// # Errors
    /// The deferral of a message that cannot be judged now.
    pub(super) async fn finish(
        &self,
        id: MessageId,
        host: Option<&str>,
        source: &Source,
    ) -> Result<Filtered, Reply> {
        let (&Filtering { context, client, .. }, DomainPolicy { holder, settings }) = (self, &self.policy);
        let order = Order {
            profile: settings.filter_profile,
            domain: &holder.domain,
            client,
            facts: self.facts(id, host),
            source,
        };
        let began = clock::now();
        let scans = context.intake.scanners().scan(order).await;
        let took_s = clock::now().duration_since(began).as_secs_f64();
        context.counters.scan_seconds.observe(took_s);
        let scans = scans
            .ok_or_else(|| Reply::new(451, "4.7.1", "Error: the content filter is busy, try again later"))?;
        if scans.is_away() && settings.if_away == IfAway::Wait {
            return Err(filter_away());
        }
        let is_outgoing = matches!(self.examined, Some(Examined::Outgoing(_)));
        let wishes = self.wishes(source).ok_or_else(filter_away)?;
        let (room, bytes) = (
            context.intake.quarantine_room(context.quarantine_bytes_max),
            charge(source.size(), wishes.len()),
        );
        let has_room = room.takes(&context.intake.queue(), holder, bytes);
        let case = Case {
            scans: &scans,
            settings,
            failed_policy: self.findings().and_then(Findings::failed_policy),
            has_room,
        };
        let judged =
            if is_outgoing { vec![case.judge_outgoing(); wishes.len()] } else { case.judge(&wishes) };
        let is_full = !is_outgoing && judged != Case { has_room: true, ..case }.judge(&wishes);
        if is_full {
            context.counters.quarantine_full.inc();
        }
        let refusal = judged.first().filter(|(_, action)| *action == Action::Refuse);
        let recipient = |(wishes, (class, _)): (Wishes, &(Class, Action))| Judged {
            class: *class,
            mailbox: wishes.mailbox,
            recovered_after_ms: None,
        };
        let judgement = Judgement {
            holder: holder.clone(),
            score: scans.score(),
            rules: scans.rules(),
            unchecked: scans.unchecked(),
            marks_encrypted: settings.unchecked_header.0,
            is_authenticated: self.findings().is_some_and(Findings::is_authenticated),
            recipients: wishes.into_iter().zip(&judged).map(recipient).collect(),
        };
        let refusal = refusal.map(|(class, _)| self.refusal(id, *class, &scans, is_full));
        Ok(Filtered {
            judgement,
            actions: judged.iter().map(|(_, action)| *action).collect(),
            is_outgoing,
            took_s,
            refusal,
        })
    }

    fn wishes(&self, source: &Source) -> Option<Vec<Wishes>> {
        let author = reading::author(&source.parts().next()?.ok()?);
        let origin = Origin {
            sender: self.transaction.sender.0.as_ref(),
            author: author.as_ref(),
            is_authenticated: self.findings().is_some_and(Findings::is_authenticated),
            client: self.client,
        };
        // One lock for each recipient, because Raft waits for the queue.
        let recipients = self.transaction.recipients.iter();
        recipients
            .map(|to| read(self.context, |view| self.policy.wishes(view, &to.mailbox, &origin)))
            .collect()
    }

    fn refusal(&self, id: MessageId, class: Class, scans: &Scans, is_full: bool) -> Reply {
        if let Some(by_dmarc) =
            self.findings().and_then(Findings::refusal).filter(|_| class == Class::Spoofed && !is_full)
        {
            return by_dmarc;
        }
        let virus = scans.virus().map(|name| format!(" {name}")).unwrap_or_default();
        let (reason, full) =
            (class.label().to_lowercase(), if is_full { ", and the quarantine is full" } else { "" });
        Reply::filter_refusal(&format!("{reason}{virus}{full}; id={id}"))
    }
}

impl Filtered {
    /// Puts the judgement of incoming mail into `envelope`.
    pub(super) fn mark(&self, envelope: &mut Envelope) {
        if self.is_outgoing {
            return;
        }
        for (recipient, action) in envelope.recipients.iter_mut().zip(&self.actions) {
            if *action == Action::Quarantine {
                recipient.state = RecipientState::Quarantined;
            }
        }
        envelope.extensions.tagged.judgement = Some(Box::new(self.judgement.clone()));
    }

    /// Logs and counts the result for each recipient.
    pub(super) fn log(
        &self,
        context: &ListenerContext,
        batch: &mut Batch<'_>,
        transaction: &Transaction,
        (id, message_id, size_bytes): (MessageId, &str, u64),
    ) {
        let Judgement { score, rules, recipients, unchecked, .. } = &self.judgement;
        let score = &score.map_or("none".into(), |score| score.to_string());
        let rules = &if rules.is_empty() { "none".into() } else { rules.join("+") };
        for ((to, judged), action) in transaction.recipients.iter().zip(recipients).zip(&self.actions) {
            let (class, action, took_s) = (judged.class.word(), action.word(), self.took_s);
            let (sender, recipient) = ((&transaction.sender).into(), (&to.mailbox).into());
            let result = FilterResult {
                class,
                score,
                rules,
                action,
                took_s,
                sender,
                recipient,
                message_id,
                size_bytes,
                unchecked: unchecked.map(Unchecked::words),
            };
            batch.add(&MailEvent::Judged { id, result });
            context.counters.judgements.with_label_values(&[class, action]).inc();
        }
    }
}

//! The filter's part in a transaction: a check at RCPT, and the judgement before the 250.
//!
//! Settings are read at the message's end, so no scanner gets mail of a domain that is a
//! pass-through by then. Clients that may relay are not filtered.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_authentication::dmarc::Policy;
use holdfast_authentication::verdict::Verdict;
use holdfast_base::clock;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::{Envelope, HOLDERS_TAG, RecipientState};
use holdfast_core::queue::quarantine::protection::Treatment;
use holdfast_core::queue::quarantine::{Cause, Class, Judged, Judgement, QuarantineOwner, Unchecked, charge};
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::{FilterResult, MailEvent};
use holdfast_events::maillog::Batch;
use holdfast_filter::impersonation::Known;
use holdfast_filter::judge::{Action, Case, Scans, Wishes};
use holdfast_filter::named_domains::named_domains;
use holdfast_filter::policy::{self, DomainPolicy};
use holdfast_filter::scanners::Order;
use holdfast_filter::source::Source;
use holdfast_filter::{reading, rspamd, traps};
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::filter::senders::{Origin, Remedy};
use holdfast_tenancy::sending::grant::domain_of;
use holdfast_tenancy::{ServiceResult, View};

use super::client::Client;
use super::content_checks::CheckedContent;
use super::context::ListenerContext;
use super::findings::Findings;
use super::policy::recipient_policy::RejectReason;
use super::reject_replies::filter_away;
use super::transaction::Transaction;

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
    let scanners = &context.intake.handles.scanners;
    let profile = settings.filter_profile;
    let waits = scanners.is_waited_for(profile, settings.if_away) && scanners.is_away(profile);
    // Without checks of senders a forged field of ours would pass.
    if waits || context.sender_checker.service_domain().is_none() {
        Err(RejectReason::FilterAway)
    } else {
        Ok(())
    }
}

/// True if the reply to a message cannot depend on which of the two `domains` it is for.
pub(super) fn answer_alike(context: &ListenerContext, domains: [&str; 2]) -> bool {
    let room = context.intake.quarantine_room(context.quarantine_bytes_max);
    let alike = read(context, |view| {
        let queue = view.queue();
        Ok(match (DomainPolicy::of(view, domains[0])?, DomainPolicy::of(view, domains[1])?) {
            (None, None) => {
                let [first, second] =
                    domains.map(|it| context.sender_checker.action_of(queue, it) == DmarcAction::Follow);
                first == second
            }
            (Some(first), Some(second)) => {
                // One domain's full quarantine must not decide about another's mail.
                let has_room =
                    |it: &DomainPolicy| room.takes(queue, &it.owner, context.settings.message_bytes_max);
                // Without a quarantine, a message that one domain takes would pass the other's block.
                let is_one = place::followed(view, &first.owner) == place::followed(view, &second.owner);
                first.is_like(&second)
                    && (first.settings.quarantine.0 || is_one)
                    && queue.tags().contains(&HOLDERS_TAG)
                    && has_room(&first)
                    && has_room(&second)
            }
            _ => false,
        })
    });
    alike == Some(true)
}

/// A whole message that awaits its judgement.
pub(super) struct Filtering<'a> {
    context: &'a ListenerContext,
    transaction: &'a Transaction,
    content: Option<&'a CheckedContent>,
    /// That of the first recipient, or of the sender of outgoing mail.
    policy: DomainPolicy,
    /// Those of the other recipients' domains, which are like it.
    others: BTreeMap<&'a str, DomainPolicy>,
    client: Option<IpAddr>,
}

/// How a message's sender poses as somebody whom its recipients' domains know.
#[derive(Default)]
struct Poses<'a> {
    causes: BTreeMap<&'a QuarantineOwner, Cause>,
    /// True if From claims one of their own domains without proof.
    claims_own: bool,
    /// Set if it may be kept back only because DNS has failed.
    deferral: Option<Reply>,
}

/// A judged message.
pub(super) struct Filtered {
    owners: BTreeMap<String, QuarantineOwner>,
    pub(super) remedy: Remedy,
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
        content: Option<&'a CheckedContent>,
    ) -> Result<Option<Box<Filtering<'a>>>, Reply> {
        let domains = || transaction.recipients.iter().map(|to| to.mailbox.domain());
        let policy_of = |domain| read(context, |view| DomainPolicy::of(view, domain)).ok_or_else(filter_away);
        let (first, further) = match content {
            Some(CheckedContent::Outgoing(submitted)) => {
                (domain_of(&submitted.outgoing.account.sender), BTreeSet::new())
            }
            _ if client.may_relay(context) || transaction.user.is_some() => return Ok(None),
            _ => {
                let queue = context.intake.queue();
                let Some(first) = domains().find(|it| policy::filtered(&queue, it).is_some()) else {
                    return Ok(None);
                };
                context.sender_checker.service_domain().ok_or_else(filter_away)?;
                (first, domains().filter(|other| *other != first).collect())
            }
        };
        let policy = policy_of(first)?;
        let mut others = BTreeMap::new();
        for domain in further {
            // The settings may have changed since RCPT.
            let other =
                policy_of(domain)?.filter(|other| policy.as_ref().is_some_and(|it| it.is_like(other)));
            others.insert(domain, other.ok_or_else(filter_away)?);
        }
        let has_moved = |domain, owner: &String| {
            others.get(domain).or(policy.as_ref()).is_some_and(|it| it.owner.customer != *owner)
        };
        // The quarantine of a domain's next owner gets no mail of the last.
        if transaction
            .recipients
            .iter()
            .any(|to| to.owner.as_ref().is_some_and(|it| has_moved(to.mailbox.domain(), it)))
        {
            // Cause: The domain changed its owner while the message arrived. Remedy: None. The
            // sender retries.
            return Err(Reply::new(451, "4.3.0", "Error: the domain has just moved, try again later"));
        }
        let client = transaction.forwarded_for.or(client.applicant(None).address).map(|it| it.to_canonical());
        Ok(policy.map(|policy| Box::new(Filtering { context, transaction, content, policy, others, client })))
    }

    fn findings(&self) -> Option<&'a Findings> {
        if let Some(CheckedContent::Incoming(sender)) = self.content { Some(&sender.findings) } else { None }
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
        facts.extend(self.content.and_then(|content| match content {
            CheckedContent::Incoming(sender) => Some(("Holdfast-Auth", sender.findings.for_scanner())),
            CheckedContent::Outgoing(submitted) => {
                Some(("User", submitted.outgoing.account.credential.clone()))
            }
            CheckedContent::Signed(_) => None,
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
        let &Filtering { context, client, .. } = self;
        let DomainPolicy { owner, settings } = &self.policy;
        let is_outgoing = matches!(self.content, Some(CheckedContent::Outgoing(_)));
        let order = Order {
            model: if settings.learned && !is_outgoing { context.intake.current_model().await } else { None },
            banned: settings.banned_extensions.clone().filter(|_| !is_outgoing),
            profile: settings.filter_profile,
            domain: &owner.domain,
            client,
            facts: self.facts(id, host),
            source,
        };
        // Asked first, because a scanner may come up right after it has missed this message.
        let waits = context.intake.handles.scanners.is_waited_for(settings.filter_profile, settings.if_away);
        let began = clock::now();
        let scans = context.intake.handles.scanners.scan(order).await;
        let took_s = clock::now().duration_since(began).as_secs_f64();
        context.counters.scan_seconds.observe(took_s);
        let mut scans = scans
            // Cause: The scanners are overloaded. Remedy: Check their load, and look for a flood in
            // the mail log.
            .ok_or_else(|| Reply::new(451, "4.7.1", "Error: the content filter is busy, try again later"))?;
        if scans.is_away() && waits {
            return Err(filter_away());
        }
        let (wishes, remedy) = self.wishes(source)?;
        if wishes.iter().all(|it| it.pose.is_some()) {
            scans.discount_pose();
        }
        if wishes.iter().all(|it| it.is_trap) && scans.virus().is_none() {
            self.keep_trapped(source);
        }
        let owners = BTreeMap::from_iter(
            self.others.iter().map(|(domain, it)| (domain.to_string(), it.owner.clone())),
        );
        let room = context.intake.quarantine_room(context.quarantine_bytes_max);
        let bytes = charge(source.size(), wishes.len());
        let has_room =
            owners.values().chain([owner]).all(|it| room.takes(&context.intake.queue(), it, bytes));
        let case = Case {
            scans: &scans,
            settings,
            failed_policy: self.findings().and_then(Findings::failed_policy),
            has_room,
        };
        let is_bounce = self.transaction.sender.0.is_none() && wishes.len() == 1;
        let judged = if is_outgoing {
            vec![case.judge_outgoing(is_bounce); wishes.len()]
        } else {
            case.judge(&wishes)
        };
        let is_full = !is_outgoing && judged != Case { has_room: true, ..case }.judge(&wishes);
        if is_full {
            context.counters.quarantine_full.inc();
        }
        let refusal = judged.first().filter(|(_, action)| *action == Action::Refuse);
        // While a datacenter is away, mail that should have expired may take the room.
        if is_full && refusal.is_some() && !context.intake.handles.shared_settings.hears_all() {
            // Cause: The quarantine has no room, and nothing in it expires while a datacenter is
            // unreachable. Remedy: Bring that datacenter back, or remove it.
            return Err(Reply::new(451, "4.3.1", "Error: the quarantine is full, try again later"));
        }
        let recipient = |(wishes, (class, _)): (Wishes, &(Class, Action))| Judged {
            class: *class,
            mailbox: wishes.mailbox,
            recovered_after_ms: None,
        };
        let poses = wishes.iter().filter_map(|it| it.pose);
        let rules = scans.rules(poses.chain(self.is_forged().then_some(Cause::Forged)));
        let judgement = Judgement {
            owner: owner.clone(),
            score: scans.score(),
            rules,
            unchecked: scans.unchecked(),
            marks_encrypted: settings.unchecked_header.0,
            is_authenticated: self.findings().is_some_and(Findings::is_authenticated),
            recipients: wishes.into_iter().zip(&judged).map(recipient).collect(),
        };
        let refusal = refusal.map(|(class, _)| self.refusal(id, *class, &scans, is_full));
        Ok(Filtered {
            owners,
            remedy: if is_outgoing
                || scans.virus().is_some()
                || scans.is_unscannable()
                || scans.has_banned_file
            {
                Remedy::None
            } else {
                remedy
            },
            judgement,
            actions: judged.iter().map(|(_, action)| *action).collect(),
            is_outgoing,
            took_s,
            refusal,
        })
    }

    /// True if envelope or header suggest that a customer has sent the same message, or gets it too.
    fn may_be_customers(&self, source: &Source) -> bool {
        let Some(Ok(start)) = source.parts().next() else { return true };
        let is_owned = |domain: String| {
            self.context.intake.queue().records().get(Owner::key(&domain).as_str()).is_some()
        };
        let sender = self.transaction.sender.0.as_ref().map(ToString::to_string).unwrap_or_default();
        self.transaction.is_partial
            || named_domains(&start, &sender).is_none_or(|all| all.into_iter().any(is_owned))
    }

    /// Keeps the features of a message that only traps get. A bounce may quote wanted mail, so it is left out.
    fn keep_trapped(&self, source: &Source) {
        let intake = &self.context.intake;
        // The corpus may share its disk with the queue.
        let is_kept =
            self.transaction.sender.0.is_some() && intake.quarantine_room(0).spare_bytes > traps::BYTES_MAX;
        let section = intake.handles.scanners.section();
        if let Some((corpus, client)) =
            section.corpus().zip(self.client).filter(|_| is_kept && !self.may_be_customers(source))
        {
            intake.handles.scanners.traps.keep(corpus, intake.handles.scanners.keys.get(), client, source);
        }
    }

    /// True if the message fails DMARC under an enforcing policy.
    fn is_forged(&self) -> bool {
        self.findings().and_then(Findings::failed_policy) > Some(Policy::None)
    }

    /// Finds, for each domain, how the sender of incoming mail poses as somebody whom it knows.
    fn poses(&self, start: &[u8], names: &reading::Names) -> Option<Poses<'_>> {
        let mut poses = Poses::default();
        let Some((findings, service)) = self.findings().zip(self.context.sender_checker.service_domain())
        else {
            return Some(poses);
        };
        for policy in self.others.values().chain([&self.policy]).filter(|it| it.checks_poses()) {
            let (known, stored) = read(self.context, |view| Ok(policy.known(view)))?;
            let protected = stored.decode().ok()?;
            let known = Known { service: service.into(), protected, ..known };
            let cause = known.check(start, names, findings.is_authenticated());
            // A mere mark is not worth a delay.
            let keeps = |it: Cause| it.is_forgery() || policy.settings.impersonation == Treatment::Quarantine;
            if cause.is_some_and(keeps) && cause != known.check(start, names, true) {
                poses.deferral = findings.why_undecided();
            }
            poses.causes.extend(cause.map(|cause| (&policy.owner, cause)));
            poses.claims_own |=
                !findings.is_authenticated() && names.author.iter().any(|it| known.is_own(it));
        }
        Some(poses)
    }

    /// Reads each recipient's settings. Also returns the allowance that would cover the message.
    fn wishes(&self, source: &Source) -> Result<(Vec<Wishes>, Remedy), Reply> {
        let start = source.parts().next().and_then(Result::ok).ok_or_else(filter_away)?;
        let names = reading::Names::of(&start);
        let findings = self.findings();
        let Poses { causes: poses, claims_own, deferral } =
            self.poses(&start, &names).ok_or_else(filter_away)?;
        let sender = self.transaction.sender.0.as_ref();
        let origin = Origin {
            passes_spf: sender.is_some() && findings.is_some_and(|it| it.verdicts()[0] == Verdict::Pass),
            is_authenticated: findings.is_some_and(Findings::is_authenticated),
            is_forged: self.is_forged() || claims_own || poses.values().any(|it| it.is_forgery()),
            ..names.origin(sender, self.client)
        };
        let section = self.context.intake.handles.scanners.section();
        // One lock for each recipient, because Raft waits for the queue.
        let wishes = self.transaction.recipients.iter().map(|to| {
            let policy = self.others.get(to.mailbox.domain()).unwrap_or(&self.policy);
            let pose = poses.get(&policy.owner).copied();
            let is_forged = origin.is_forged && policy.has_protection();
            let origin = Origin { is_impostor: pose.is_some(), is_forged, ..origin };
            let own = read(self.context, |view| policy.wishes(view, &to.mailbox, &origin))?;
            let bulk = if names.is_bulk && origin.is_authenticated { own.bulk } else { Treatment::Off };
            // No setting of the operator's makes a customer's mail a lesson.
            let is_trap = policy.owner.customer.is_empty() && section.is_trap(&to.mailbox);
            Some(Wishes { pose, bulk, is_trap, ..own })
        });
        let wishes: Vec<Wishes> = wishes.collect::<Option<_>>().ok_or_else(filter_away)?;
        if let Some(deferral) =
            deferral.filter(|_| wishes.iter().any(|it| it.pose.is_some() && !it.is_allowed))
        {
            return Err(deferral);
        }
        let remedy = match origin {
            // The journal keeps only one of the addresses, so no button could find the block.
            Origin { named, author, .. }
                if named.iter().any(|it| Some(it) != author) && wishes.iter().any(|it| it.is_blocked) =>
            {
                Remedy::None
            }
            _ if !poses.is_empty() && origin.is_authenticated => Remedy::None,
            Origin { is_authenticated: true, .. } => Remedy::Author,
            Origin { sender: Some(sender), passes_spf: true, .. } if names.has_list_of(sender) => {
                Remedy::List
            }
            // The journal has the proxy's address.
            _ if self.transaction.forwarded_for.is_some() => Remedy::None,
            Origin { is_forged: true, .. } => Remedy::Forged,
            _ => Remedy::Network,
        };
        Ok((wishes, remedy))
    }

    fn refusal(&self, id: MessageId, class: Class, scans: &Scans, is_full: bool) -> Reply {
        if let Some(by_dmarc) =
            self.findings().and_then(Findings::refusal).filter(|_| class == Class::Spoofed && !is_full)
        {
            return by_dmarc;
        }
        let virus = scans.virus().map(|name| format!(" {name}")).unwrap_or_default();
        let reason = class.label().to_lowercase();
        let full = if is_full { ", and the quarantine is full" } else { "" };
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
        envelope.extensions.tagged.quarantine_owners.clone_from(&self.owners);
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
            let class = judged.class.word();
            let action = action.word();
            let took_s = self.took_s;
            let sender = (&transaction.sender).into();
            let recipient = (&to.mailbox).into();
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
            batch.add_for(to.owner.as_deref().as_slice(), &MailEvent::Judged { id, result });
            context.counters.judgements.with_label_values(&[class, action]).inc();
        }
    }
}

//! Asks a host, as far as RCPT, whether it takes mail at all. Sends no DATA.
//!
//! The probe ends at the first recipient that is accepted. It tries several senders, because a host
//! may block one sender, and may say so only at RCPT.
//!
//! The senders are the message's own, our postmaster and the null sender. The recipients are up to
//! three that the host took before, one from the domain's list, and `postmaster`. Without a
//! postmaster, deleting the only mailboxes that got mail looks like an outage, until mail for
//! another arrives or they leave the list.

use std::time::Instant;

use holdfast_base::clock;
use holdfast_core::smtp::address::Mailbox;
use holdfast_core::smtp::reply::ReceivedReply;
use holdfast_tenancy::last_results::without_addresses;

use super::connection::{Connection, ConnectionError};
use super::reply_policy::mentions;
use crate::deliver::diagnostic::{Diagnostic, DiagnosticCode, EnhancedStatus};

/// Recipients that each sender after the first tries. Hosts slow down or close after many errors.
const REPEATED_MAX: usize = 2;
/// Words in which hosts say that a mailbox does not exist.
const UNKNOWN_MAILBOX: &[&str] = &[
    " no such user ",
    " no such mailbox ",
    " no such recipient ",
    " no such address ",
    " unknown user ",
    " user unknown ",
    " unknown recipient ",
    " recipient unknown ",
    " user not found ",
    " user does not exist ",
    " mailbox does not exist ",
    " recipient does not exist ",
    " account does not exist ",
];
/// Words that hosts use for a mailbox, but also for a domain or for the client's name.
const UNKNOWN_ANYTHING: &[&str] = &[" no such ", " does not exist ", " unrouteable "];

/// The addresses to try.
pub struct ProbePlan<'a> {
    /// The senders, in order; an empty one is the null reverse-path.
    pub senders: &'a [&'a str],
    /// The recipients, in order.
    pub recipients: &'a [Mailbox],
    /// The last resort. Hosts exempt it from their policies, so it is skipped after a policy's refusal.
    pub postmaster: Option<&'a Mailbox>,
}

/// The reason why a probe that met no sure obstacle is no proof that mail would go.
#[derive(Clone, Debug)]
pub enum Doubt {
    /// The probe ended before RCPT.
    NoRecipientTried,
    /// The host does not know the recipient, by this reply.
    UnknownRecipient(String),
    /// The host refused or deferred the probe with this reply, but may take other mail.
    Declined(String),
}

impl Doubt {
    /// Returns the host's reply, if it did not accept the probe.
    pub fn into_reply(self) -> Option<String> {
        match self {
            Doubt::NoRecipientTried => None,
            Doubt::UnknownRecipient(reply) | Doubt::Declined(reply) => Some(reply),
        }
    }
}

/// A host's answers to a [`ProbePlan`].
#[derive(Clone, Debug, Default)]
pub struct ProbeResult {
    /// The recipient that was accepted.
    pub taken: Option<Mailbox>,
    /// True if some sender got only permanent refusals.
    pub is_refused: bool,
    /// The number of such senders.
    pub refused_senders: usize,
    /// What the answers to the first sender leave in doubt. Hosts may exempt the null sender.
    pub doubt: Option<Doubt>,
    /// The first permanent refusal.
    pub refusal: Option<String>,
    /// True if some refusal was for a policy, not for an unknown mailbox.
    pub is_by_policy: bool,
    /// True if some refusal says that this client may not send to the domain.
    pub denies_client: bool,
    /// The first temporary reply that says so, without addresses.
    pub temporary_denial: Option<Diagnostic>,
    /// The first reply that demands TLS or a login, without addresses.
    pub security_demand: Option<Diagnostic>,
    /// True if some reply to RCPT says that a recipient or its domain does not exist.
    pub has_unknown_recipient: bool,
    /// The first refusal, deferral or lost connection that no unknown mailbox explains.
    pub objection: Option<String>,
    /// True if some reply to MAIL was temporary, or blamed the sender's address.
    pub may_take_other_sender: bool,
    /// True if some sender was accepted.
    pub took_sender: bool,
    /// The first temporary reply, or the reason why the connection ended.
    pub failure: Option<String>,
    /// True if the connection is no longer usable.
    pub is_cut: bool,
}

impl ProbeResult {
    /// Returns the reply that kept all recipients from being accepted, without addresses.
    pub fn obstacle(&self) -> Option<String> {
        let reply = if self.is_refused { &self.refusal } else { &self.failure };
        reply.as_deref().filter(|_| self.taken.is_none()).map(without_addresses)
    }

    /// Judges the answers so far. The postmaster proves nothing if the plan has other recipients.
    fn doubt_about(&self, plan: &ProbePlan<'_>) -> Option<Doubt> {
        if self.taken.as_ref().is_some_and(|taken| Some(taken) != plan.postmaster) {
            return None;
        }
        if let Some(reply) = &self.objection {
            return Some(Doubt::Declined(without_addresses(reply)));
        }
        match self.refusal.as_deref().or(self.failure.as_deref()).map(without_addresses) {
            Some(reply) => Some(Doubt::UnknownRecipient(reply)),
            None => self.taken.is_none().then_some(Doubt::NoRecipientTried),
        }
    }

    /// Returns the error if the host takes no mail over `connection`, for want of TLS or a login.
    ///
    /// After failed TLS, the host must accept a recipient or call it unknown.
    /// Otherwise only an express demand counts, or a permanent refusal of more than one sender.
    pub fn weak_session(&self, connection: &Connection) -> Option<ConnectionError> {
        if self.taken.is_some() || self.has_unknown_recipient {
            return None;
        }
        let refuses_senders = self.refused_senders > 1 && !self.took_sender && !self.may_take_other_sender;
        let is_doubtful = refuses_senders || connection.why_clear.is_some();
        let doubt = || self.obstacle().filter(|_| is_doubtful).map(Diagnostic::parse);
        let reply = self.security_demand.clone().or_else(doubt)?;
        let cause = connection
            .why_clear
            .as_ref()
            .map(|why| format!("; this answers a test in the clear, as TLS failed: {why}"));
        let text = reply.text + &cause.unwrap_or_default();
        // As in a delivery, a 530 defers mail if an operator or another handshake may mend it.
        let may_be_mended = connection.host.is_of_route || connection.why_clear.is_some();
        Some(ConnectionError(match reply.code {
            DiagnosticCode::Reply(530) if may_be_mended => {
                Diagnostic::local(EnhancedStatus::BLOCKED, &format!("it wants TLS or a login: {text}"))
            }
            code => Diagnostic { code, text },
        }))
    }
}

/// Runs `plan` over a connection that is ready for MAIL, until `deadline` at most.
pub async fn probe(connection: &mut Connection, plan: &ProbePlan<'_>, deadline: Instant) -> ProbeResult {
    let mut probe = Probe { connection, deadline, result: ProbeResult::default(), round: Round::default() };
    let mut recipients: Vec<&Mailbox> =
        plan.recipients.iter().filter(|it| Some(*it) != plan.postmaster).collect();
    for (n, sender) in plan.senders.iter().enumerate() {
        probe.try_sender(sender, &recipients, plan.postmaster).await;
        if n == 0 {
            probe.result.doubt = probe.result.doubt_about(plan);
        }
        recipients.truncate(REPEATED_MAX);
        let Round { refusals, deferrals, .. } = std::mem::take(&mut probe.round);
        if !probe.result.is_cut {
            probe.reset().await;
        }
        let result = &mut probe.result;
        result.refused_senders += usize::from(refusals > 0 && deferrals == 0);
        result.is_refused = result.refused_senders > 0;
        if result.taken.is_some() || result.is_cut {
            break;
        }
    }
    ProbeResult { is_refused: probe.result.is_refused && probe.result.taken.is_none(), ..probe.result }
}

/// The replies for one sender.
#[derive(Default)]
struct Round {
    refusals: usize,
    refusals_by_policy: usize,
    deferrals: usize,
}

struct Probe<'a> {
    connection: &'a mut Connection,
    deadline: Instant,
    result: ProbeResult,
    round: Round,
}

impl Probe<'_> {
    async fn try_sender(&mut self, sender: &str, recipients: &[&Mailbox], postmaster: Option<&Mailbox>) {
        if !self.is_accepted(&format!("MAIL FROM:<{sender}>")).await {
            return;
        }
        self.result.took_sender = true;
        for (n, recipient) in recipients.iter().copied().chain(postmaster).enumerate() {
            if self.result.is_cut || n > 0 && n == recipients.len() && self.round.refusals_by_policy == n {
                return;
            }
            if self.is_accepted(&format!("RCPT TO:<{recipient}>")).await {
                self.result.taken = Some(recipient.clone());
                return;
            }
        }
    }

    /// Sends MAIL or RCPT, and notes any reply but an acceptance.
    async fn is_accepted(&mut self, command: &str) -> bool {
        let Some(reply) = self.ask(command).await else { return false };
        if (200..=299).contains(&reply.code) {
            return true;
        }
        let is_rcpt = command.starts_with("RCPT");
        if !(is_rcpt && blames_only_mailbox(&reply)) {
            self.result.objection.get_or_insert_with(|| reply.one_line());
        }
        if is_rcpt {
            self.result.has_unknown_recipient |= knows_no_recipient(&reply);
        } else if reply.code < 500 || EnhancedStatus::of_reply(&reply).1 == 1 {
            self.result.may_take_other_sender = true;
        }
        if demands_login(&reply) || self.connection.tls.is_none() && demands_tls(&reply) {
            let text = without_addresses(&reply.one_line());
            self.result.security_demand.get_or_insert(Diagnostic { text, ..Diagnostic::of_reply(&reply) });
        }
        match reply.code {
            500..=599 => {
                let is_by_policy = denies_relay(&reply) || EnhancedStatus::of_reply(&reply).1 == 7;
                self.result.denies_client |= denies_client(&reply.one_line());
                self.round.refusals += 1;
                self.round.refusals_by_policy += usize::from(is_by_policy);
                self.result.is_by_policy |= is_by_policy;
                self.result.refusal.get_or_insert_with(|| reply.one_line());
            }
            code => {
                // A host that closes after its refusals takes none of them back.
                self.round.deferrals += usize::from(code != 421);
                self.result.is_cut |= code == 421;
                if denies_client(&reply.one_line()) {
                    let why =
                        format!("it defers mail from this address: {}", without_addresses(&reply.one_line()));
                    self.result
                        .temporary_denial
                        .get_or_insert(Diagnostic::local(EnhancedStatus::BLOCKED, &why));
                }
                self.result.failure.get_or_insert_with(|| reply.one_line());
            }
        }
        false
    }

    async fn reset(&mut self) {
        self.result.is_cut |= self.ask("RSET").await.is_none_or(|reply| reply.code != 250);
    }

    async fn ask(&mut self, command: &str) -> Option<ReceivedReply> {
        let time_left = self.deadline.saturating_duration_since(clock::now());
        let replied = match self.connection.send(format!("{command}\r\n").as_bytes()).await {
            Ok(()) => self.connection.reply(time_left).await,
            Err(error) => Err(error),
        };
        if let Err(error) = &replied {
            self.result.is_cut = true;
            self.result.failure.get_or_insert_with(|| error.0.text.clone());
            self.result.objection.get_or_insert_with(|| error.0.text.clone());
        }
        replied.ok().map(ReceivedReply::shortened)
    }
}

/// True if a reply asks for a login (RFC 4954 §6). RFC 3207 §4 uses the same code for TLS.
fn demands_login(reply: &ReceivedReply) -> bool {
    let phrases = [
        " authentication required ",
        " authentication is required ",
        " must authenticate ",
        " not authenticated ",
        " smtp auth",
        " not logged in ",
        " log in ",
        " login required ",
    ];
    reply.code == 530 || mentions(reply, &phrases)
}

fn demands_tls(reply: &ReceivedReply) -> bool {
    mentions(reply, &[" tls", " ssl ", " starttls ", " encrypt"])
}

/// True if a reply to RCPT may say that the mailbox or its domain does not exist.
fn knows_no_recipient(reply: &ReceivedReply) -> bool {
    let has_code = matches!(EnhancedStatus::of_reply(reply), EnhancedStatus(_, 1, 1 | 2 | 10));
    let has_words = mentions(reply, UNKNOWN_MAILBOX) || mentions(reply, UNKNOWN_ANYTHING);
    (has_code || has_words) && !mentions(reply, &[" sender "])
}

/// True if a reply to RCPT leaves no doubt that it concerns only this mailbox.
fn blames_only_mailbox(reply: &ReceivedReply) -> bool {
    let others = [" domain ", " host", " client ", " helo ", " ehlo ", " ip ", " ptr ", " rdns ", " dns "];
    knows_no_recipient(reply)
        && match EnhancedStatus::of_reply(reply) {
            _ if mentions(reply, UNKNOWN_MAILBOX) => true,
            // A Postfix gateway says 4.1.1 while the server behind it is down.
            _ if reply.code < 500 => false,
            EnhancedStatus(_, 1, 1) => true,
            // Exchange means the mailbox, and RFC 7505 a domain that takes no mail.
            EnhancedStatus(_, 1, 10) => reply.code != 556 && !mentions(reply, &[" mx ", " nullmx "]),
            EnhancedStatus(_, 7, _) | EnhancedStatus(_, 1, 2) => false,
            _ => !mentions(reply, &others),
        }
}

/// True if the reply with this `code` and whole `text` leaves no doubt that the mailbox does not exist.
pub(crate) fn names_unknown_recipient(code: u16, text: &str) -> bool {
    blames_only_mailbox(&ReceivedReply { code, lines: vec![text.get(4..).unwrap_or_default().into()] })
}

fn denies_relay(reply: &ReceivedReply) -> bool {
    // Postfix words an unknown mailbox as "unknown in relay recipient table".
    mentions(reply, &[" relay"]) && !mentions(reply, &["recipient table"])
}

/// True if the text of a refusal says that this client may not send to the domain.
pub(crate) fn denies_client(text: &str) -> bool {
    let reply = ReceivedReply { code: 550, lines: vec![text.into()] };
    denies_relay(&reply) || mentions(&reply, &["client host", "attribution"])
}

#[test]
fn only_a_reply_about_the_mailbox_spares_other_mail() {
    for (line, is_about_mailbox) in [
        ("550 5.1.1 The account does not exist on this host", true),
        ("550 5.1.10 RESOLVER.ADR.RecipientNotFound", true),
        ("550 5.7.1 No such user!", true),
        ("550 Unrouteable address", true),
        ("550 No such person here", true),
        ("550 No such address at this domain", true),
        ("450 4.1.1 Recipient address rejected: User unknown in relay recipient table", true),
        ("450 4.1.1 Recipient address rejected: unverified address: Connection refused", false),
        ("556 5.1.10 Domain a.example does not accept mail (nullMX)", false),
        ("550 5.7.25 The PTR record for your address does not exist", false),
        ("550 5.7.1 This name does not exist", false),
        ("550 HELO rejected: no such host", false),
        ("550 5.1.2 Not served here", false),
        ("550 No such domain", false),
        ("550 5.1.1 Sender address rejected: User unknown", false),
    ] {
        let reply = ReceivedReply { code: line[..3].parse().unwrap(), lines: vec![line[4..].into()] };
        assert_eq!(blames_only_mailbox(&reply), is_about_mailbox, "{line}");
    }
}

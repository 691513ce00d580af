//! Tells a host that refuses us altogether from one that rejects a recipient or a sender.
//!
//! After a transaction in which no recipient was accepted, the host is asked for addresses that it
//! took before.
//!
//! | the probe | the rejected mail |
//! | --- | --- |
//! | a recipient is accepted | has failed |
//! | there is no address to ask for, and a sender is accepted | has failed |
//! | all are refused | waits; the host is refusing |
//! | a temporary reply, or none | waits, and is judged at its next attempt |
//!
//! A host may be repaired between the rejection and the probe. So before a failure it is asked for
//! the rejected addresses too. Unless it refuses them all again, the mail is sent once more.
//! [`Repeated`] bounds that. It also grants further tries after a denial of our address, which is
//! no verdict on the mail, whatever the probe shows.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::{Message, MessageId};
use holdfast_core::smtp::address::Mailbox;

use super::connection::Connection;
use super::recipient_probe::{ProbePlan, ProbeResult, denies_client, probe};
use super::reply_policy::text_mentions;
use crate::deliver::attempt::AttemptResult;
use crate::deliver::config::DeliveryConfig;
use crate::deliver::diagnostic::DiagnosticCode;
use crate::deliver::host::next_hop::NextHop;

/// Time for the probe on one connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// Rejected addresses to ask for again. Hosts slow down or close after many errors.
const ASKED_AGAIN_MAX: usize = 3;
/// Entries of [`Repeated`]. The oldest gives way.
const REPEATED_MAX: usize = 10_000;

/// Unconfirmed rejections of a recipient from which it bounces.
const UNCONFIRMED_MAX: u8 = 5;

/// The meaning of a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The rejection concerns this mail.
    Rejected,
    /// The host refuses all mail.
    Refusing,
    /// The probe got no clear answer.
    Unknown,
    /// The host may take this mail now.
    Outdated,
}

/// Counts the rejections that no probe has confirmed, under the first recipient of each transaction.
///
/// A probe lacks what may have caused a rejection, such as the size, so the rejection must stand in
/// the end. But a host may also refuse us on and off, so the later tries wait for the usual pauses.
#[derive(Default)]
pub(crate) struct Repeated(Mutex<VecDeque<((MessageId, u16), u8)>>);

impl Repeated {
    /// Defers those `rejections` that do not stand yet. Returns the recipients to send again at once.
    pub(crate) fn defer(
        &self,
        verdict: Verdict,
        message: MessageId,
        rejections: Vec<&mut AttemptResult>,
    ) -> Vec<u16> {
        let Some(key) = rejections.first().map(|first| (message, first.recipient)) else { return Vec::new() };
        let mut all = lock(&self.0);
        let at = all.iter().position(|it| it.0 == key).filter(|_| verdict != Verdict::Unknown);
        let count = at.and_then(|at| all.remove(at)).map_or(0, |it| it.1) + 1;
        let mut unconfirmed = Vec::new();
        for rejection in rejections {
            let is_unconfirmed = match verdict {
                Verdict::Refusing | Verdict::Unknown => {
                    rejection.status = DeliveryStatus::Deferred;
                    continue;
                }
                Verdict::Rejected => is_denial(rejection),
                Verdict::Outdated => count == 1 || !blames_the_mail(rejection),
            };
            if is_unconfirmed && count < UNCONFIRMED_MAX {
                rejection.status = DeliveryStatus::Deferred;
                unconfirmed.push(rejection.recipient);
            }
        }
        if !unconfirmed.is_empty() {
            if all.len() >= REPEATED_MAX {
                all.pop_front();
            }
            all.push_back((key, count));
        }
        if count == 1 { unconfirmed } else { Vec::new() }
    }
}

/// True if a rejection denies our address, and says nothing against the mail.
pub(crate) fn is_denial(rejection: &AttemptResult) -> bool {
    denies_client(&rejection.diagnostic.text) && !blames_the_mail(rejection)
}

/// True if a provider's reply blames the account through which we send: its quota, or its standing.
///
/// Other wording makes the mail wait as rejected, so a miss loses nothing.
pub(crate) fn refuses_account(reply: &str) -> bool {
    let of_sending = [
        " sending limit",
        " sending quota",
        " sending paused",
        " sending is paused",
        " sending disabled",
        " sending suspended",
        " sent too much ",
        " sent too many ",
        " relay limit",
        " daily limit",
        " daily quota",
        " message quota ",
        " submissionquota",
        " bad outbound sender ",
        " credits ",
    ];
    let of_standing = [
        " suspended ",
        " disabled ",
        " locked ",
        " blocked ",
        " paused ",
        " under review ",
        " quota ",
        " limit",
    ];
    let of_recipient = [" recipient", " mailbox ", " inbox ", " reach "];
    let status = reply.split([' ', '-']).nth(1).unwrap_or_default();
    let names_account =
        text_mentions(reply, &[" account ", " quota "]) && !["5.1.1", "5.2.1", "5.2.2"].contains(&status);
    text_mentions(reply, &of_sending)
        || names_account && text_mentions(reply, &of_standing) && !text_mentions(reply, &of_recipient)
}

/// True if a rejection names an address, a mailbox, the size, a parameter or the content (RFC 3463 §3).
fn blames_the_mail(rejection: &AttemptResult) -> bool {
    let status = rejection.reported_status();
    matches!(rejection.diagnostic.code, DiagnosticCode::Reply(501 | 552 | 555))
        || ["5.1.", "5.2.", "5.3.4", "5.6."].iter().any(|it| status.starts_with(it))
}

/// A rejection to examine.
pub(crate) struct Rejection<'a> {
    pub(crate) config: &'a DeliveryConfig,
    pub(crate) next_hop: &'a NextHop,
    pub(crate) message: &'a Message,
    /// The message's recipients that the host has rejected.
    pub(crate) rejected: &'a [Mailbox],
    /// Addresses that the host took before, then others that it should know. Empty if it took none.
    pub(crate) recipients: &'a [Mailbox],
    pub(crate) postmaster: Option<&'a Mailbox>,
    /// True if the host passed a probe in this session before the rejection, and so needed no repair.
    pub(crate) was_proven: bool,
}

impl Rejection<'_> {
    /// Probes the host of `connection`. A connection that is or becomes unusable is replaced once.
    ///
    /// Also returns the address that the host has accepted.
    pub(crate) async fn judge(
        &self,
        connection: &mut Connection,
        is_usable: bool,
    ) -> (Verdict, Option<Mailbox>) {
        let sender = &self.message.envelope.sender;
        let theirs = sender.to_string();
        let ours = self.config.settings.postmaster.as_str();
        let senders = [theirs.as_str(), ours, ""];
        let plan = |senders| ProbePlan { senders, recipients: self.recipients, postmaster: self.postmaster };
        let mut result = ProbeResult { is_cut: true, ..ProbeResult::default() };
        if is_usable {
            let first = usize::from(theirs.is_empty() || !sender.is_ascii());
            result = probe(connection, &plan(&senders[first..]), clock::after(PROBE_TIMEOUT)).await;
            connection.needs_new_connection |= result.is_cut;
            if !self.was_proven && self.is_outdated(connection, &result).await {
                return (Verdict::Outdated, result.taken);
            }
        }
        if result.is_cut && result.taken.is_none() {
            // The message's sender may be why the host closed.
            result = ProbeResult::default();
            let dialer = self.config.dialer_for(self.next_hop);
            if let Ok(mut fresh) = dialer.open(&connection.host, self.next_hop.tls_min, PROBE_TIMEOUT).await {
                result = probe(&mut fresh, &plan(&senders[1..]), clock::after(PROBE_TIMEOUT)).await;
                let is_outdated = self.is_outdated(&mut fresh, &result).await;
                fresh.quit().await;
                if is_outdated {
                    return (Verdict::Outdated, result.taken);
                }
            }
        }
        let has_no_proof = self.recipients.is_empty() && (result.took_sender || !result.is_refused);
        let verdict = match result {
            _ if has_no_proof => Verdict::Rejected,
            ProbeResult { taken: Some(_), .. } => Verdict::Rejected,
            ProbeResult { is_refused: true, .. } => Verdict::Refusing,
            _ => Verdict::Unknown,
        };
        (verdict, result.taken)
    }

    /// True if the host passed the probe, and does not repeat its rejections after it.
    async fn is_outdated(&self, connection: &mut Connection, passed: &ProbeResult) -> bool {
        if passed.taken.is_none() && !(self.recipients.is_empty() && passed.took_sender) {
            return false;
        }
        let sender = &self.message.envelope.sender;
        let is_ascii = sender.is_ascii() && self.rejected.iter().all(|it| it.to_string().is_ascii());
        if passed.is_cut || !is_ascii || self.rejected.len() > ASKED_AGAIN_MAX {
            // Only the mail itself can ask.
            return true;
        }
        let sender = sender.to_string();
        let plan = ProbePlan { senders: &[&sender], recipients: self.rejected, postmaster: None };
        let again = probe(connection, &plan, clock::after(PROBE_TIMEOUT)).await;
        connection.needs_new_connection |= again.is_cut;
        !again.is_refused || (again.is_cut && self.rejected.len() > 1)
    }
}

#[test]
fn a_host_that_refuses_on_and_off_gets_further_tries_after_pauses() {
    use Verdict::{Outdated, Refusing, Rejected, Unknown};
    // For each try and reply: `n` goes again now, `l` later, and `b` bounces.
    let fates = |replies: &[&str], verdicts: &[Verdict]| {
        let repeated = Repeated::default();
        let one_try = |verdict: &Verdict| {
            let mut results = Vec::from_iter((0..).zip(replies).map(|(recipient, reply)| AttemptResult {
                recipient,
                status: DeliveryStatus::Failed,
                diagnostic: crate::deliver::diagnostic::Diagnostic::parse(reply.to_string()),
            }));
            let now = repeated.defer(*verdict, MessageId(1), results.iter_mut().collect());
            String::from_iter(results.iter().map(|it| match it.is_deferred() {
                true if now.contains(&it.recipient) => 'n',
                true => 'l',
                false => 'b',
            }))
        };
        Vec::from_iter(verdicts.iter().map(one_try)).join(" ")
    };
    let denied = "550 relay not permitted";
    let unknown = "550 5.1.1 unknown at relay.example";
    for reply in ["554 5.7.1 Access denied", denied] {
        assert_eq!(fates(&[reply], &[Outdated; 5]), "n l l l b");
        assert_eq!(fates(&[reply], &[Outdated, Refusing, Outdated, Unknown, Outdated]), "n l n l l");
    }
    for reply in ["552 too large", unknown] {
        assert_eq!(fates(&[reply], &[Outdated; 2]), "n b");
    }
    assert_eq!(fates(&[denied], &[Rejected; 5]), "n l l l b");
    assert_eq!(fates(&[unknown, denied, "550 5.7.1 sender blocked"], &[Rejected]), "bnb");
    assert_eq!(fates(&[unknown, denied], &[Outdated; 2]), "nn bl");
}

#[test]
fn a_refusal_of_the_account_is_told_from_one_of_a_sender_or_a_recipient() {
    for (reply, is_of_account) in [
        ("550 5.4.5 This account has sent too much today", true),
        ("550-5.4.5 Daily user sending limit exceeded.", true),
        ("554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException", true),
        ("550 5.1.8 Access denied, bad outbound sender", true),
        ("554 Message rejected: Sending paused for this account.", true),
        ("550 5.7.1 Your account is suspended", true),
        ("554 5.2.252 SendAsDenied; the login may not send as root@web1.clinic.example", false),
        ("550 5.2.1 The email account that you tried to reach is disabled.", false),
        ("552 5.2.2 This account is over quota", false),
        ("550 5.7.1 <account.suspended@a.example>: not wanted", false),
    ] {
        assert_eq!(refuses_account(reply), is_of_account, "{reply}");
    }
}

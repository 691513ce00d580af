//! Gives the cluster the waiting mail that only a history which gave way has.

use std::sync::Arc;

use anyhow::{bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use holdfast_cluster::{Bytes, LogIndex, blocking};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::content::digest;
use holdfast_core::queue::fleet::{FleetCommand, SharedRow, Verdict};
use holdfast_core::queue::message::Envelope;
use holdfast_core::queue::origin::Origin;
use holdfast_core::queue::pieces::PieceRef;
use holdfast_core::queue::tables::forks::ForkReport;
use holdfast_core::queue::{Command, Message, MessageId};
use holdfast_events::mail_event::MailEvent;
use holdfast_tenancy::tls_partner;

use super::Merge;
use super::lost_changes::has_lost_route;
use super::shared::Shared;
use crate::stopped_log::inventory::{self, Finding, Mail};
use crate::stopped_log::survivor::Survivor;

/// Messages of one body on their way to the cluster. Larger ones go one at a time, because their
/// pieces share a bound with those of the clients.
const MESSAGES_IN_FLIGHT_MAX: usize = 64;

/// The old history's mail from after the fork.
#[derive(Default)]
struct Found {
    own: Vec<Message>,
    copies: Vec<Message>,
    damaged: u64,
}

fn find(survivor: &Survivor, shared: LogIndex) -> anyhow::Result<Found> {
    let mut found = Found { damaged: survivor.extent().damaged_places as u64, ..Found::default() };
    for (mail, whole) in [(Mail::Own, &mut found.own), (Mail::Copies(None), &mut found.copies)] {
        inventory::each(survivor, mail, &mut |finding| {
            match finding {
                Finding::Whole(message) | Finding::Damaged(message, _) if message.accepted.1 <= shared => {}
                Finding::Whole(message) => whole.push(message.clone()),
                Finding::Damaged(..) => found.damaged += 1,
                // Both inventories name these.
                Finding::Fragment(..) | Finding::Unreadable(_) => {
                    found.damaged += u64::from(mail == Mail::Own)
                }
                Finding::Settled(_) => {}
            }
            Ok(())
        })?;
    }
    Ok(found)
}

/// Returns the envelope under which `message` is saved. Its lifetime begins anew.
fn saved_envelope(message: &Message, digests: Vec<u32>) -> Envelope {
    let mut envelope = message.envelope.clone();
    envelope.extensions.hold.iter_mut().for_each(|hold| hold.released_at = None);
    // Its bounce is saved under another id.
    message.bouncing().for_each(|recipient| envelope.bounce_again(recipient));
    let tagged = &mut envelope.extensions.tagged;
    tagged.rejected_after_ms.clear();
    tagged.origin = Some(Origin::of(message).into());
    tagged.digests = digests;
    tagged.custody = None;
    tagged.notice_of = None;
    let judged = tagged.judgement.iter_mut().flat_map(|it| &mut it.recipients);
    judged.filter_map(|it| it.recovered_after_ms.as_mut()).for_each(|after_ms| *after_ms = 0);
    envelope
}

impl Merge {
    /// Gives the cluster the waiting mail from after the fork, and counts it in `report`.
    /// Returns the number of those messages that the cluster or its keepers may deliver too.
    pub(super) async fn save_mail(
        &self,
        survivor: &Arc<Survivor>,
        shared: Shared,
        report: &mut ForkReport,
    ) -> anyhow::Result<u64> {
        let old = survivor.clone();
        let Found { own, copies, damaged } = blocking(move || find(&old, shared.proven)).await??;
        report.damaged = damaged;
        // Mail that an earlier merge has saved has the time of its first arrival.
        let is_new =
            |it: &&Message| it.accepted.1 > shared.likely && it.envelope.extensions.tagged.origin.is_none();
        let arrivals = own.iter().filter(is_new).map(|it| it.envelope.arrival_unix_s);
        report.parted_by_unix_s = arrivals.fold(report.parted_by_unix_s, u64::min);
        let all = own.into_iter().map(|it| (it, false)).chain(copies.into_iter().map(|it| (it, true)));
        let offer = |(mut message, is_copy): (Message, bool)| async move {
            // A copy that the cluster cannot keep is delivered from here, because its home may be gone.
            let is_kept = is_copy && self.keep_copy(survivor, &message).await?;
            let is_held = !is_kept && self.hold_lost_routes(survivor, shared, &mut message.envelope);
            let is_saved = !is_kept && self.save(survivor, &message).await?;
            let is_known = message.custody().is_some() || message.accepted.1 <= shared.likely;
            anyhow::Ok((is_saved, is_saved && is_held, is_saved && is_known))
        };
        let (small, large): (Vec<_>, Vec<_>) = all.partition(|(message, _)| message.bodies.len() == 1);
        let small = stream::iter(small).map(offer).buffer_unordered(MESSAGES_IN_FLIGHT_MAX);
        let mut offers = small.chain(stream::iter(large).then(offer)).boxed();
        let mut doubled = 0;
        while let Some((is_saved, is_held, is_doubled)) = offers.try_next().await? {
            report.held += u64::from(is_held);
            report.saved += u64::from(is_saved);
            doubled += u64::from(is_doubled);
        }
        Ok(doubled)
    }

    /// Holds the recipients whose route or TLS partner was lost. Returns true if there are any.
    fn hold_lost_routes(&self, survivor: &Survivor, shared: Shared, envelope: &mut Envelope) -> bool {
        let queue = self.intake.queue();
        let is_lost = |domain: &str| has_lost_route(&survivor.queue, &queue, domain, shared);
        let is_at_risk = |number: &u16| {
            let to = &envelope.recipients[usize::from(*number)];
            let domain = to.address.domain();
            let is_partner = |it| tls_partner::of_outgoing(it, envelope, domain).is_some();
            let has_lost_partner = to.relay_allowed && is_partner(&survivor.queue) && !is_partner(&queue);
            // A customer's outgoing mail follows `*`, whatever route its domain has.
            let is_lost =
                has_lost_partner || is_lost(domain) || envelope.outgoing().is_some() && is_lost("*");
            envelope.is_pending(*number) && !envelope.is_on_hold(*number) && is_lost
        };
        let held = Vec::from_iter((0..envelope.recipients.len() as u16).filter(is_at_risk));
        for number in &held {
            envelope.extensions.hold.get_or_insert_default().recipients.insert(*number);
        }
        !held.is_empty()
    }

    /// Has the cluster accept `message` under a new id. Returns false if it has it under its first.
    async fn save(&self, survivor: &Arc<Survivor>, message: &Message) -> anyhow::Result<bool> {
        let origin = Origin::of(message);
        if self.intake.queue().message(origin.id()).is_some_and(|own| Origin::of(&own) == origin) {
            return Ok(false);
        }
        if self.intake.queue().forks().is_saved(origin) {
            return Ok(true);
        }
        let id = self.intake.new_id();
        let piece = |seq, piece| Command::Piece { id, seq, piece };
        let sent = self.send_pieces(survivor, message, piece).await;
        if sent.is_err() {
            // If that fails too, the pieces expire.
            drop(self.propose(Command::WithdrawOwn { id, origin: None }, Bytes::new()).await);
        }
        let (body, pieces) = sent?;
        let digests =
            if pieces.is_empty() { vec![digest(&body)] } else { pieces.iter().map(|it| it.digest).collect() };
        let envelope = saved_envelope(message, digests);
        match self.propose(Command::Accept { id, envelope, size: message.size, pieces }, body).await? {
            CommandResult::Accepted | CommandResult::Shared(_) => self.log_saved(message, id),
            // Another node has just saved it.
            CommandResult::Done => {}
            refusal => bail!("the cluster has not taken message {}: {refusal:?}", message.id),
        }
        Ok(true)
    }

    /// Stores another cluster's message as its home would. Returns false if the cluster refuses it.
    async fn keep_copy(&self, survivor: &Arc<Survivor>, message: &Message) -> anyhow::Result<bool> {
        if self.intake.queue().fleet().is_none() {
            return Ok(false);
        }
        let piece =
            |seq, piece| Command::Fleet { change: FleetCommand::Piece { id: message.id, seq, piece } };
        let (body, pieces) = self.send_pieces(survivor, message, piece).await?;
        let row = SharedRow::of(message, survivor.queue.now()).into();
        let change = FleetCommand::Copy { row, notices: Vec::new(), pieces };
        match self.propose(Command::Fleet { change }, body).await? {
            CommandResult::Kept(verdicts) if verdicts == [Verdict::Done] => Ok(true),
            CommandResult::Kept(verdicts) if matches!(verdicts[..], [Verdict::Clash | Verdict::Refused]) => {
                Ok(false)
            }
            refusal => bail!("the cluster has not taken the copy of {}: {refusal:?}", message.id),
        }
    }

    /// Returns the content of a message of one body. Any other is sent in pieces, which are returned.
    async fn send_pieces(
        &self,
        survivor: &Arc<Survivor>,
        message: &Message,
        command: impl Fn(u32, PieceRef) -> Command,
    ) -> anyhow::Result<(Bytes, Vec<PieceRef>)> {
        let mut pieces = Vec::new();
        for (seq, index) in (0..).zip(message.bodies.clone()) {
            let old = survivor.clone();
            let read = blocking(move || old.log.body(index)).await?;
            let body = message.read_body(seq as usize, |_| read)?;
            if message.bodies.len() == 1 {
                return Ok((body, pieces));
            }
            let piece = PieceRef { bytes: body.len() as u32, digest: digest(&body) };
            let result = self.propose(command(seq, piece), body).await?;
            let is_taken =
                result == CommandResult::Done || result == CommandResult::Kept(vec![Verdict::Done]);
            ensure!(is_taken, "the cluster has not taken a piece of message {}: {result:?}", message.id);
            pieces.push(piece);
        }
        Ok((Bytes::new(), pieces))
    }

    /// Logs both ids, so that a trace of either leads to the other.
    fn log_saved(&self, message: &Message, id: MessageId) {
        let mut batch = self.log.batch(0);
        batch.sent_by(message.envelope.outgoing());
        let former = message.id;
        batch.add(&MailEvent::Other { id: former, text: &format!("its history gave way; saved as {id}") });
        batch.add(&MailEvent::Other {
            id,
            text: &format!("saved from a history that gave way, formerly {former}"),
        });
        batch.describe(id, &message.envelope, message.size);
        batch.write();
    }
}

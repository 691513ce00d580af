//! Repairs a node that lost part of its log.
//!
//! | loss | action | needs |
//! | --- | --- | --- |
//! | a body, its record intact | fetch it, then serve and campaign | a node with the body |
//! | a body, while running | fetch it and continue | a node with the body |
//! | other records, tail intact | keep bodies, void the rest, get a snapshot | a quorum (1) |
//! | other records and the tail | the same, but the newest vote may be lost | all others (2) |
//! | possibly the last write (ambiguous tail) | keep the log | all others (2) |
//! | acknowledged entries (old copy restored) | keep the log | all others (2) |
//!
//! 1. Counting this node. One peer must have all entries that remain here.
//! 2. The voters of the newest membership that any node reports. They are heard first.
//!
//! Until its log covers all that it may have acknowledged, the node neither campaigns nor votes for
//! a shorter log (Raft §5.4.1). If its vote may be lost, it assumes a vote in the highest term of
//! any peer (protocol-aware recovery, Alagappan et al., FAST'18). After a crash at any point the
//! same procedure runs again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_storage::codec::{SalvageReset, Vote};
use holdfast_storage::{BodySet, Bytes, Damage, Entry as StoredEntry, LogIndex, LogPosition, LostBody};
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::oneshot;

use crate::blocking::blocking;
use crate::clock;
use crate::cluster::Cluster;
use crate::limits::REQUEST_TIMEOUT;
use crate::peer::client::Peer;
use crate::peer::frame::{PeerRequest, PeerResponse, PeerView};
use crate::raft::codec::entry_from_stored;
use crate::raft::state_machine_adapter::Raft;
use crate::raft::types::{position, stored_vote};
use crate::recovery::recovery_peers::{QUERY_TIMEOUT, RecoveryPeers, ask};
use crate::sync::lock;

/// Pause between rounds of questions.
const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// Pause between looks for damage while the node runs.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// What nobody can mend is said again this much later.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// What this node tells a peer that asks.
pub(crate) fn peer_view(cluster: &Cluster, raft: &Raft, asker: u64) -> PeerView {
    let (has, lost) = cluster.inner.log.last_durable_and_lost();
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let leads = cluster.leading().is_some();
    let data = raft.data_metrics();
    let data = data.borrow_watched();
    let progress = data.replication.as_ref().filter(|_| leads);
    PeerView {
        vote: Some(stored_vote(&metrics.vote)),
        leads,
        committed: metrics.local_committed.as_ref().map(position),
        has,
        lost,
        // What it may have had counts as what it has: its own doubt is not to be forgotten by asking it.
        last: cluster.inner.log.last().max(cluster.inner.log.doubt()),
        matched: progress.and_then(|p| p.get(&asker)).and_then(|at| at.as_ref()).map(position),
    }
}

/// What it tells before it takes part: what is left of its log. So two nodes that forgot something do not wait for each other.
pub(crate) fn peer_view_before_raft(cluster: &Cluster) -> PeerView {
    let log = &cluster.inner.log;
    let last = log.last().max(cluster.inner.state_machine.position());
    let (has, lost) = log.last_durable_and_lost();
    PeerView {
        vote: log.vote(),
        committed: log.committed(),
        has,
        lost,
        last: last.max(log.doubt()),
        ..PeerView::default()
    }
}

/// The vote of a node that may have forgotten its own: it has voted in the highest term that anybody knows, for nobody that could
/// be elected by it.
fn conservative_vote(own: u64, known: Option<Vote>, answers: &BTreeMap<u64, PeerView>) -> Option<Vote> {
    let highest = answers.values().filter_map(|seen| seen.vote).map(|vote| vote.term).max();
    let highest = highest.max(known.map(|vote| vote.term))?;
    match known.filter(|vote| vote.term == highest && vote.committed) {
        Some(vote) => Some(vote),
        None => Some(Vote { term: highest, node: own, committed: false }),
    }
}

/// Up to where a leader among them saw this node acknowledge entries.
fn acknowledged(answers: &BTreeMap<u64, PeerView>) -> Option<LogPosition> {
    answers.values().filter_map(|seen| seen.matched).max()
}

/// Up to where entries may have been committed with this node's help, all others being heard: at least one of them has each.
fn longest(answers: &BTreeMap<u64, PeerView>) -> Option<LogPosition> {
    answers.values().filter_map(|seen| seen.last).max().max(acknowledged(answers))
}

/// What a node begins with that cannot tell by itself what it promised, once all others are heard.
fn all_heard(
    own: u64,
    answers: &BTreeMap<u64, PeerView>,
    vote: Option<Vote>,
    last: Option<LogPosition>,
    void_but: Option<LogIndex>,
) -> SalvageReset {
    SalvageReset { vote: conservative_vote(own, vote, answers), last: last.max(longest(answers)), void_but }
}

/// With what a damaged log begins anew. Waits for as many peers as it takes.
pub(crate) async fn reset(mut others: RecoveryPeers, damage: &Damage) -> SalvageReset {
    let own = others.own();
    let void_but = damage.committed.map(|at| at.index);
    let mut answers = others.ask().await;
    let mut ends_well = damage.end_is_whole;
    let mut logged = None;
    loop {
        // Also of whoever answers late.
        ends_well &= !peer_remembers_more(own, &answers, damage.vote, damage.last);
        let waits_for =
            what_is_missing(ends_well, answers.len() == others.count(), (damage.last, void_but), &answers);
        let Some(waits_for) = waits_for else {
            return if ends_well {
                SalvageReset { vote: damage.vote, last: damage.last, void_but }
            } else {
                all_heard(own, &answers, damage.vote, damage.last, void_but)
            };
        };
        if logged.is_none_or(|(before, at)| before != waits_for || clock::now() >= at + LOG_REPEAT_INTERVAL) {
            logged = Some((waits_for, clock::now()));
            tracing::error!(%damage, last = ?damage.last, heard = ?answers.keys(), "{waits_for}");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        answers = others.ask().await;
    }
}

/// For what a node waits before it voids what is left of its log; nothing if it need not. Its own entries may be the only ones left of
/// what was acknowledged: they stay until somebody who takes part has as many.
fn what_is_missing(
    ends_well: bool,
    all_are_heard: bool,
    (last, void_but): (Option<LogPosition>, Option<LogIndex>),
    answers: &BTreeMap<u64, PeerView>,
) -> Option<&'static str> {
    if !ends_well && !all_are_heard {
        return Some("what was written last is damaged: waiting for all other nodes, as a vote may be lost");
    }
    // Bodies up to `void_but` are not given up here: that somebody lacks one of those is no matter.
    let is_there = last.is_none() || answers.values().any(|seen| seen.has >= last && seen.lost <= void_but);
    (!is_there).then_some(
        "older records are damaged, and no node that answers has all entries that stand behind them here: nothing is given up, waiting for one \
         that has them",
    )
}

/// Whether a peer remembers more of this node's promises than the node itself: a leader saw it acknowledge more, or somebody follows
/// it in a term of which it knows nothing.
fn peer_remembers_more(
    own: u64,
    answers: &BTreeMap<u64, PeerView>,
    vote: Option<Vote>,
    last: Option<LogPosition>,
) -> bool {
    let voted = |seen: &PeerView| seen.vote.filter(|vote| vote.node == own).map(|vote| vote.term);
    acknowledged(answers) > last || answers.values().filter_map(voted).max() > vote.map(|vote| vote.term)
}

/// Whether this node may have promised what its log does not tell: it was cut where it is ambiguous whether somebody was told of what
/// stood there, or a leader saw this node acknowledge more than it has, so that its files are an old copy. Then all others are heard,
/// and what may be lost is noted, durably, before this node takes part.
///
/// # Errors
/// If it cannot be noted.
pub(crate) async fn detect_lost_writes(
    cluster: &Cluster,
    mut others: RecoveryPeers,
    ambiguous: bool,
) -> Result<(), String> {
    let log = &cluster.inner.log;
    let own = others.own();
    let mut answers = others.ask().await;
    // A doubt that was noted before is no news, nor is a snapshot whose floor was not written any more.
    let known = log.last().max(log.doubt()).max(cluster.inner.state_machine.position());
    if !ambiguous && !peer_remembers_more(own, &answers, log.vote(), known) {
        return Ok(());
    }
    if ambiguous {
        tracing::warn!(
            "the log's tail is ambiguous: hearing all other nodes, as this one may have promised more"
        )
    } else {
        tracing::error!(
            acknowledged = %acknowledged(&answers).unwrap_or_default(),
            found = %log.last().unwrap_or_default(),
            "the log is shorter than what this node acknowledged: an old copy, or damage; hearing all other nodes"
        )
    }
    while answers.len() < others.count() {
        tokio::time::sleep(RETRY_PAUSE).await;
        answers = others.ask().await;
    }
    let reset = all_heard(own, &answers, log.vote(), known, None);
    let (tell, told) = oneshot::channel();
    log.record_reset(reset, Box::new(move |result| drop(tell.send(result))));
    told.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    log.end_ambiguity().map_err(|e| format!("superblock: {e}"))
}

/// Waits until this node has what it may have acknowledged, and has applied what its leader knows to be committed.
pub(crate) async fn catch_up(cluster: &Cluster) {
    tracing::warn!("this node holds back until it has from its leader what it lost");
    let mut target = None;
    loop {
        if target.is_none() {
            let answers = ask(&cluster.peers()).await;
            // The newest, if an old one does not yet know that it is over.
            let leader =
                answers.into_values().filter(|seen| seen.leads).max_by_key(|seen| seen.vote.map(|v| v.term));
            target = leader.map(|seen| seen.committed.map_or(0, |at| at.index.0 + 1));
        }
        let applied = *cluster.inner.applied.borrow();
        if target.is_some_and(|target| applied >= target) && cluster.inner.log.doubt().is_none() {
            tracing::info!(applied, "this node has what it lost, and holds back no more");
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Fetches the bodies that entries of the log lack, before anybody reads these. An entry that is not known to be committed may be one
/// that no other node has: if nobody can help, it and what follows are given up, as if they were lost in a crash that the node
/// remembers.
///
/// # Errors
/// The reason, if every other node has answered, none has the body of a committed entry, and that is to be said loudly.
pub(crate) async fn repair_entry_bodies(cluster: &Cluster) -> Result<(), String> {
    let log = &cluster.inner.log;
    let lost = log.lost().into_iter().filter(|lost| log.term_of(lost.index).is_some());
    let lost: Vec<LostBody> = lost.collect();
    if lost.is_empty() {
        return Ok(());
    }
    let mut holders = Holders::now(cluster).await;
    for lost in lost {
        let LostBody { index, .. } = lost;
        if let Err(why) = repair_body(cluster, &mut holders, lost).await {
            if is_committed(*cluster.inner.applied.borrow(), log.committed(), index) {
                return Err(why);
            }
            let reset = SalvageReset { vote: log.vote(), last: log.last(), void_but: None };
            tracing::warn!(from = %index, "entries that were not known to be committed are given up: {why}");
            let (tell, told) = oneshot::channel();
            log.record_reset(reset, Box::new(move |result| drop(tell.send(result))));
            told.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
            log.truncate_from(index);
            cluster.inner.local.history().truncate_from(index);
            return Ok(());
        }
    }
    Ok(())
}

/// Fetches the bodies that the state needs and this node lacks. Those that it does not need are erased.
///
/// # Errors
/// The reason, if every other node has answered and none has one that is needed.
pub(crate) async fn repair_state_bodies(
    cluster: &Cluster,
    applied: Option<LogPosition>,
    needed: BodySet,
) -> Result<(), String> {
    let log = &cluster.inner.log;
    let mut wanted = Vec::new();
    for lost in log.lost() {
        match applied.is_some_and(|at| lost.index <= at.index) && !needed.contains_key(&lost.index) {
            true => log.erase(lost.index),
            false if may_be_needed(cluster, lost.index) => wanted.push(lost),
            false => {}
        }
    }
    // Behind damage that was dealt with before there may have been more: what the state needs and the log does not have.
    let known: BTreeSet<LogIndex> = wanted.iter().map(|lost| lost.index).collect();
    let stored = log.clone();
    let missing = blocking(move || {
        let needed = needed.iter().map(|(index, ())| index);
        Vec::from_iter(needed.filter(|index| !known.contains(index) && !stored.has_body(*index)))
    });
    let missing = missing.await.map_err(|e| e.to_string())?;
    wanted.extend(missing.into_iter().map(|index| LostBody { index, bytes: 0, crc: None }));
    let mut holders = Holders::now(cluster).await;
    for lost in wanted {
        repair_body(cluster, &mut holders, lost).await?;
    }
    Ok(())
}

/// Who may have what this node lacks.
struct Holders {
    peers: BTreeMap<u64, Peer>,
    /// Of them, who must have been heard before it is said that nobody has it.
    needed: BTreeSet<u64>,
}

impl Holders {
    /// Before consensus runs the log's own membership may be an old one: the others are asked for the newest, whose voters count. Whoever
    /// was a member before may have it all the same.
    async fn now(cluster: &Cluster) -> Holders {
        let inner = &cluster.inner;
        let mut peers = cluster.peers();
        if inner.raft.get().is_some() {
            let needed = peers.keys().copied().collect();
            return Holders { peers, needed };
        }
        let mut others =
            RecoveryPeers::new(inner.local.clone(), inner.startup_members.clone(), peers.clone());
        others.ask().await;
        let newest = others.peers();
        let needed = newest.keys().copied().collect();
        peers.extend(newest);
        Holders { peers, needed }
    }
}

/// Fetches what is found damaged while the node runs. Ends with the node.
pub(crate) async fn watch(cluster: Cluster) {
    let log = &cluster.inner.log;
    let mut logged = None;
    loop {
        cluster.inner.grid.sleep(POLL_INTERVAL).await;
        for lost in log.lost().into_iter().filter(|lost| may_be_needed(&cluster, lost.index)) {
            let fetched = fetch(&cluster, &Holders::now(&cluster).await, lost).await;
            if is_settled(&cluster, lost.index) {
                log.erase(lost.index);
                continue;
            }
            // Its message waits: it is not handed off without its octets, and not taken for erased.
            let now = clock::now();
            if let Err(why) = fetched
                && logged.is_none_or(|logged| now > logged + LOG_REPEAT_INTERVAL)
            {
                logged = Some(now);
                tracing::error!("{why}");
            }
        }
    }
}

/// Whether an entry of the log or the state as it is can need a body. One that is neither came with a snapshot which was not completed, and
/// comes again with the next.
fn may_be_needed(cluster: &Cluster, index: LogIndex) -> bool {
    *cluster.inner.applied.borrow() > index.0 || cluster.inner.log.term_of(index).is_some()
}

/// Whether the entry was applied here and the state does not need its body any more.
fn is_settled(cluster: &Cluster, index: LogIndex) -> bool {
    *cluster.inner.applied.borrow() > index.0 && !cluster.inner.is_needed(index)
}

/// Whether an entry is known to be committed, when the state has applied all before `next` and the log knows this position to be: the state
/// may be ahead, since it came by snapshot.
fn is_committed(next: u64, known: Option<LogPosition>, index: LogIndex) -> bool {
    index.0 < next || known.is_some_and(|known| index <= known.index)
}

async fn repair_body(cluster: &Cluster, holders: &mut Holders, lost: LostBody) -> Result<(), String> {
    let LostBody { index, .. } = lost;
    let mut logged = false;
    // It may be settled, or become so meanwhile.
    while !is_settled(cluster, index) {
        match fetch(cluster, holders, lost).await {
            Ok(Fetched::Done) => break,
            Ok(Fetched::NotYet) => {}
            Err(_) if is_settled(cluster, index) => break,
            Err(why) => return Err(why),
        }
        if !logged {
            let place = cluster.inner.log.lost_place(index).unwrap_or_default();
            tracing::error!(%index, place, "the damage to a body is still to be mended: not all nodes can be asked for it yet");
            logged = true;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        *holders = Holders::now(cluster).await;
    }
    if is_settled(cluster, index) {
        cluster.inner.log.erase(index);
    }
    Ok(())
}

/// What came of asking for a body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fetched {
    /// It is here again, or need not be.
    Done,
    /// Somebody who may have it does not answer.
    NotYet,
}

/// Gets one body from whoever has it. One that was erased on purpose elsewhere is erased here.
///
/// # Errors
/// The reason, if every other node has answered and none has it.
async fn fetch(cluster: &Cluster, holders: &Holders, lost: LostBody) -> Result<Fetched, String> {
    let LostBody { index, bytes, crc } = lost;
    let log = &cluster.inner.log;
    let is_committed = is_committed(*cluster.inner.applied.borrow(), log.committed(), index);
    let mut heard = BTreeSet::new();
    for (id, peer) in &holders.peers {
        // Answered only by one that has applied the entry: another one may have another leader's under this index.
        let digest = match peer.ask(PeerRequest::Digest(index), Vec::new(), QUERY_TIMEOUT).await {
            Ok((answer @ (PeerResponse::Digest(..) | PeerResponse::BodyGone), _)) => Some(answer),
            _ => None,
        };
        let told = match digest {
            Some(PeerResponse::Digest(bytes, crc)) => Some((bytes, crc)),
            _ => None,
        };
        // Only the very octets count: those of this node's own header, or else of the committed entry.
        let expected = crc.map(|crc| (bytes, crc)).or(told);
        match peer.ask(PeerRequest::Body(index), Vec::new(), REQUEST_TIMEOUT).await {
            Ok((PeerResponse::Body, body))
                if Some((body.len() as u32, crc32fast::hash(&body))) == expected =>
            {
                let (tell, told) = oneshot::channel();
                let body = Bytes::copy_from_slice(&body);
                log.mend_body(index, body, Box::new(move |result| drop(tell.send(result))));
                told.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
                tracing::warn!(%index, "a damaged body was fetched from another node");
                return Ok(Fetched::Done);
            }
            // Whose octets nobody can vouch for yet may be the right ones.
            Ok((PeerResponse::Body, _)) if expected.is_none() => {}
            Ok((PeerResponse::Body | PeerResponse::BodyDamaged, _)) => drop(heard.insert(*id)),
            Ok((PeerResponse::BodyGone, _)) => match digest {
                // It has applied what the entry's story ended with; so will this node.
                Some(PeerResponse::BodyGone) if is_committed => {
                    log.erase(index);
                    return Ok(Fetched::Done);
                }
                Some(_) => drop(heard.insert(*id)),
                None => {}
            },
            _ => {}
        }
    }
    if !holders.needed.is_subset(&heard) {
        return Ok(Fetched::NotYet);
    }
    let place = log.lost_place(index).unwrap_or_else(|| "no place".into());
    let head = log.head(index).ok().flatten();
    let entry = head.map(|(at, head)| StoredEntry { at, head, body: Bytes::new() });
    let command = match entry.and_then(|entry| entry_from_stored(entry).ok()).map(|entry| entry.payload) {
        Some(EntryPayload::Normal(proposal)) => Some(proposal.command),
        _ => None,
    };
    let machine = lock(&cluster.inner.machine);
    let owners = machine.owners(index, command.as_deref());
    let owners = if owners.is_empty() { "no message that this node knows".into() } else { owners.join(", ") };
    Err(format!(
        "the body of entry {index} is damaged here, at {place}, and no other node has it; it belongs to {owners}. This node \
         will not go on as if it had been erased: restore its directory or another node's from a copy"
    ))
}

#[cfg(test)]
mod tests {
    use holdfast_storage::Term;

    use super::*;

    fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { term: Term(term), index: LogIndex(index) }
    }

    fn vote(term: u64, node: u64, committed: bool) -> Vote {
        Vote { term: Term(term), node, committed }
    }

    /// Node 3 led term 3 and committed 3.107 with node 2, while node 1 was away with a 2.107 of its own. Then node 3 loses what it
    /// wrote last, and with it all memory of term 3. Node 1 stands for term 4.
    #[test]
    fn p1_who_forgot_its_end_votes_for_nobody_who_lacks_what_it_committed() {
        let one = PeerView { vote: Some(vote(2, 1, true)), last: Some(at(2, 107)), ..PeerView::default() };
        let two = PeerView { vote: Some(vote(3, 3, true)), last: Some(at(3, 107)), ..PeerView::default() };
        let answers = BTreeMap::from([(1, one), (2, two)]);
        let reset = all_heard(3, &answers, Some(vote(1, 1, true)), Some(at(1, 40)), None);
        assert_eq!(reset.last, Some(at(3, 107)));
        assert!(one.last < reset.last, "node 1 does not get this vote");
        assert!(two.last >= reset.last, "node 2 does");
        assert_eq!(reset.vote, Some(vote(3, 3, false)), "term 3 is spent");
    }

    #[test]
    fn p9_what_is_left_is_given_up_only_for_somebody_who_has_as_much() {
        let has = |has, last| PeerView { has: Some(has), last: Some(last), ..PeerView::default() };
        let short = has(at(2, 95), at(2, 95));
        let long = has(at(2, 100), at(2, 100));
        let forgetful = has(at(2, 95), at(2, 100));
        let mine = Some(at(2, 100));
        let answers =
            |seen: &[PeerView]| (2..).zip(seen.iter().copied()).collect::<BTreeMap<u64, PeerView>>();
        let mine = (mine, Some(LogIndex(90)));
        let waits = |ends_well, all, seen: &[PeerView]| {
            what_is_missing(ends_well, all, mine, &answers(seen)).is_some()
        };
        let lacks = |index| PeerView { lost: Some(LogIndex(index)), ..long };
        assert!(waits(true, true, &[short, lacks(100)]), "the body that stands here may be the last");
        assert!(!waits(true, true, &[short, lacks(90)]), "that one is kept here");
        assert!(waits(true, false, &[]), "nobody answers");
        assert!(waits(true, true, &[short, short]), "what stands here may be the last copy");
        assert!(waits(true, true, &[short, forgetful]), "who may have had it does not have it");
        assert!(!waits(true, false, &[long]) && !waits(true, false, &[has(at(3, 97), at(3, 97))]));
        assert!(waits(false, false, &[long]), "a vote may be lost");
        assert!(!waits(false, true, &[long, short]));
        assert!(what_is_missing(true, false, (None, None), &answers(&[])).is_none(), "nothing is left");
    }

    /// The state came by snapshot, and is ahead of a log that ends before it.
    #[test]
    fn p9_what_the_state_has_is_committed() {
        assert!(is_committed(10, Some(at(1, 3)), LogIndex(9)));
        assert!(!is_committed(10, Some(at(1, 3)), LogIndex(10)));
        assert!(is_committed(0, Some(at(1, 3)), LogIndex(3)));
        assert!(!is_committed(0, Some(at(1, 3)), LogIndex(4)) && !is_committed(0, None, LogIndex(0)));
    }

    #[test]
    fn p1_a_vote_that_may_be_lost_is_spent() {
        let seen = |vote| BTreeMap::from([(1, PeerView { vote: Some(vote), ..PeerView::default() })]);
        // A known leader of the highest term may be followed.
        assert_eq!(
            conservative_vote(3, Some(vote(5, 2, true)), &seen(vote(4, 1, true))),
            Some(vote(5, 2, true))
        );
        // Somebody stood in term 6, and this node may have voted for him.
        assert_eq!(
            conservative_vote(3, Some(vote(5, 2, true)), &seen(vote(6, 1, false))),
            Some(vote(6, 3, false))
        );
        assert_eq!(
            conservative_vote(3, Some(vote(5, 2, false)), &seen(vote(5, 1, false))),
            Some(vote(5, 3, false))
        );
        assert_eq!(conservative_vote(3, None, &BTreeMap::new()), None);
    }
}

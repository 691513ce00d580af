//! A customer's mail events and activity as JSON lines, for its SIEM.
//!
//! The cursor has a position in each node's journal, and a time in the activity. A node that is
//! silent keeps its position, so its events come later. Only what is lost for good is a gap.
//!
//! A cursor works on any node and with any key of the customer, and never expires. A client that
//! stores each answer before its cursor gets each event once, though not always in time order.
//! After a lost answer it repeats the request, and drops the `event_id`s that it has.
//!
//! | `kind` | meaning | fields beside `time` |
//! | --- | --- | --- |
//! | `mail` | a message's step | `event_id`, `event`, `id`, `from`, `recipients`, and its own |
//! | `activity` | an entry | `event_id`, `event`, `actor`, `client`, `domain`, `subject`, `text` |
//! | `delay` | a node does not answer | `of` |
//! | `gap` | events may be lost | `of`, `from`, `to`, `cause` |
//! | `cursor` | the last line | only `next` and `more` |
//!
//! The `event` of mail is `connected`, `message_id`, `sender_checked`, `accepted`, `filtered`,
//! `delivery_attempt`, `left_quarantine`, `operator_action` or `refused`. None has a subject, or
//! another customer's recipient. A gap follows if the client is further behind than journals or
//! activity reach, after a restore from a backup, and after another datacenter has become the
//! primary.

use std::collections::BTreeMap;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use holdfast_core::queue::feature_level;
use holdfast_core::queue::tables::restore_state::RestoreState;
use holdfast_events::trace::rows::events::NodeEvents;
use holdfast_events::trace::rows::tail::Cursor;
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::statement::Time;
use holdfast_tenancy::activity::{self, Activity, RingCopy};
use holdfast_tenancy::{
    CustomerId, Permission, Realm, ServiceError, ServiceResult, Timestamp, View, deflate, inflate, secret,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::customers::caller::Caller;
use crate::customers::context::require_level;
use crate::operations::journals::{Answers, Question, node_name};

/// Age at which an entry of the activity is surely committed.
const SETTLED_US: i64 = 20_000_000;
/// The entries of the activity at which an answer ends, after those of the same microsecond.
const ENTRIES_MAX: usize = 1000;

/// The beginning of an answer.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct FeedQuery {
    /// The `next` in the last line of the previous answer.
    pub after: Option<String>,
    /// Without `after`, the time at which the feed begins; now by default.
    pub since: Option<Timestamp>,
}

/// A reader's position.
#[derive(Serialize, Deserialize)]
struct Position {
    /// The time before which the reader wants nothing.
    since: Time,
    /// The time up to which it has the activity, in microseconds.
    activity_us: i64,
    /// Its cursors, by node. A node that has never answered has none.
    nodes: BTreeMap<String, Option<[Cursor; 2]>>,
    /// The backup from which the service was restored, if it was.
    backup: Option<String>,
    /// The term of the fleet's primary, if there is a fleet.
    #[serde(default)]
    term: Option<u32>,
}

impl Position {
    fn signature(view: &View<'_>, customer: &CustomerId, text: &str) -> ServiceResult<String> {
        Ok(HEXLOWER.encode(&view.salted_hash("feed", format!("{customer}/{text}").as_bytes())?[..12]))
    }

    fn write(&self, view: &View<'_>, customer: &CustomerId) -> ServiceResult<String> {
        let text = BASE64URL_NOPAD.encode(&deflate(json!(self).to_string().as_bytes()));
        Ok(format!("{text}.{}", Self::signature(view, customer, &text)?))
    }

    fn read(view: &View<'_>, customer: &CustomerId, cursor: &str) -> ServiceResult<Position> {
        let (text, signature) = cursor.trim().split_once('.').unwrap_or_default();
        let is_ours = secret::equal(signature, &Self::signature(view, customer, text)?);
        let json =
            BASE64URL_NOPAD.decode(text.as_bytes()).ok().filter(|_| is_ours).and_then(|it| inflate(&it).ok());
        json.and_then(|it| serde_json::from_slice(&it).ok()).ok_or_else(|| {
            ServiceError::invalid("after", "Pass `next` of this customer's previous answer unchanged.")
        })
    }
}

fn restored_backup(view: &View<'_>) -> Option<String> {
    let RestoreState::Restored(id) = view.queue().restore_state() else { return None };
    Some(HEXLOWER.encode(&id[..6]))
}

fn primary_term(view: &View<'_>) -> Option<u32> {
    view.queue().fleet().map(|it| it.roster.primary.term)
}

fn gap(of: &str, from: Time, to: Time, cause: &str) -> Value {
    json!({ "kind": "gap", "time": to, "of": of, "from": from, "to": to, "cause": cause })
}

impl Caller {
    /// Returns the lines after a cursor. The last has the next cursor.
    pub async fn feed(&self, customer: &str, query: &FeedQuery) -> ServiceResult<String> {
        let (scope, look) = self.log_scope(customer, None, "Read the feed")?;
        let (id, now, mut position) = self.read(|view| {
            let id = self.principal.customer(view, customer, Permission::ActivityView)?.id;
            require_level(view, feature_level::RESELLERS)?;
            let since = Time(query.since.unwrap_or(view.now()).min(view.now()).0 * 1000);
            let start = Position {
                since,
                activity_us: since.0 as i64 * 1000 - 1,
                nodes: BTreeMap::new(),
                backup: restored_backup(view),
                term: primary_term(view),
            };
            let position = query.after.as_ref().map_or(Ok(start), |it| Position::read(view, &id, it))?;
            Ok((id, Time(view.now().0 * 1000), position))
        })?;
        self.look(look).await?;
        let (mut lines, has_more_mail) = Box::pin(self.mail_events(scope, &mut position, now)).await;
        // A second restore of the same backup shows only in the journals, which it lacks.
        let backup = self.service.view(restored_backup);
        let has_gap = lines.iter().any(|it| it["kind"] == "gap");
        let term = self.service.view(primary_term);
        let from = Time(position.activity_us.max(0) as u64 / 1000);
        if backup.is_some() && (backup != position.backup || has_gap && query.after.is_some()) {
            lines.push(gap("activity", from, now, "the service was restored from a backup"));
        } else if position.term.is_some() && position.term != term {
            lines.push(gap("activity", from, now, "another datacenter has taken over the settings"));
        }
        position.backup = backup;
        position.term = term;
        let has_more_activity = self.add_activity(&id, &mut position, now, &mut lines)?;
        lines.sort_by(|a, b| a["time"].as_str().cmp(&b["time"].as_str()));
        let next = self.read(|view| position.write(view, &id))?;
        lines.push(json!({ "kind": "cursor", "next": next, "more": has_more_mail || has_more_activity }));
        Ok(lines.iter().map(|line| format!("{line}\n")).collect())
    }

    /// Asks all nodes, and moves their cursors on. Also returns whether one has more.
    async fn mail_events(&self, scope: Scope, position: &mut Position, now: Time) -> (Vec<Value>, bool) {
        let known = position.nodes.iter().filter_map(|(name, it)| Some((name.clone(), (*it)?))).collect();
        let question = Question::Events(scope, position.since, known);
        let Answers { clusters, items } =
            self.service.operations.ask_journals::<NodeEvents>(&question, &[]).await;
        let mut earlier = std::mem::take(&mut position.nodes);
        let mut items = items.into_iter();
        let mut lines = Vec::new();
        let mut has_more = false;
        let delay = |of: &str| json!({ "kind": "delay", "time": now, "of": of, "cause": "it does not answer; its events follow later" });
        for cluster in &clusters {
            for (node, answer) in
                cluster.nodes.iter().map(|id| node_name(&cluster.cluster, *id)).zip(&mut items)
            {
                lines.extend(answer.gaps.iter().map(|it| gap(&node, it.from, it.to, &it.cause)));
                for mut event in answer.events {
                    let place = event.remove("place").unwrap_or_default();
                    event.insert(
                        "event_id".into(),
                        format!("{node}-{}", place.as_str().unwrap_or_default()).into(),
                    );
                    event.insert("kind".into(), "mail".into());
                    lines.push(event.into());
                }
                has_more |= answer.has_more;
                earlier.remove(&node);
                position.nodes.insert(node, Some(answer.cursors));
            }
            let mut silent =
                Vec::from_iter(cluster.absent.iter().map(|it| node_name(&cluster.cluster, it.node)));
            if cluster.nodes.is_empty() {
                // A silent cluster does not name its nodes.
                let own = format!("{:.8}-", cluster.cluster);
                silent.extend(earlier.keys().filter(|it| it.starts_with(&own)).cloned());
                lines.push(delay(own.trim_end_matches('-')));
            } else {
                lines.extend(silent.iter().map(|node| delay(node)));
            }
            for node in silent {
                let cursors = earlier.remove(&node).flatten();
                position.nodes.entry(node).or_insert(cursors);
            }
        }
        for (node, cursors) in earlier {
            let from = cursors.map_or(position.since, |it| Time(it[0].seen_ms.min(it[1].seen_ms)));
            lines.push(gap(&node, from, now, "it has left the service"));
        }
        (lines, has_more)
    }

    /// Adds the settled activity that the caller sees, and moves the position on. Returns true if there is more.
    fn add_activity(
        &self,
        id: &CustomerId,
        position: &mut Position,
        now: Time,
        lines: &mut Vec<Value>,
    ) -> ServiceResult<bool> {
        let realm = Realm::Customer(id.clone());
        let after_us = position.activity_us;
        let until_us = (now.0 as i64 * 1000 - SETTLED_US).max(after_us);
        let (copies, reach) = self.read(|view| {
            Ok((
                activity::copies(view, &realm, after_us + 1..=until_us),
                activity::reach(view, &realm, false)?,
            ))
        })?;
        let mut entries = Vec::from_iter(copies.into_iter().flat_map(RingCopy::entries));
        entries.sort_by_key(|(us, _)| *us);
        let end_us = entries.get(ENTRIES_MAX - 1).map_or(until_us, |it| it.0);
        let time = |us: i64| Time(us.max(0) as u64 / 1000);
        for it in reach {
            if let Some(kept) = it
                .complete_since
                .map(|it| Time(it.0 * 1000))
                .filter(|it| *it > time(after_us) && end_us > after_us)
            {
                let cause = format!("newer entries of the topic {} have displaced them", json!(it.topic));
                lines.push(gap("activity", time(after_us), kept.min(time(end_us)), &cause));
            }
        }
        let me = &self.principal;
        let is_within =
            |it: &Activity| me.domains.is_none() || it.domain.as_ref().is_some_and(|name| me.covers(name));
        for same_time in entries.chunk_by(|a, b| a.0 == b.0).take_while(|it| it[0].0 <= end_us) {
            for (number, (us, entry)) in same_time.iter().enumerate().filter(|(_, it)| is_within(&it.1)) {
                let Activity { kind, actor, client, domain, subject, text, .. } = entry;
                lines.push(json!({
                    "kind": "activity", "event": kind, "event_id": format!("activity-{us}-{number}"), "time": time(*us),
                    "actor": actor, "client": client.filter(|_| !actor.is_staff), "domain": domain, "subject": subject, "text": text,
                }));
            }
        }
        position.activity_us = end_us;
        Ok(end_us < until_us)
    }
}

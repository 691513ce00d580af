//! Searches a customer's clear days: the recent rows, then ClickHouse or the files, newest first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_control::operations::log_stores::protocol::{StoredList, StoredRecords};
use holdfast_core::queue::MessageId;
use holdfast_events::trace::listing::{Search, WRITTEN_WITHIN_MS, Wanted};
use holdfast_events::trace::rows::row::Row;
use holdfast_events::trace::scope::{Scope, Sight};
use holdfast_events::trace::search::Query;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::story::Outcome;

use super::clickhouse::ClickHouse;
use super::layout::Part;
use super::programs::{command, run};
use super::store::{Store, first_clear_day, now};

/// Time for a search, and the part of it that ClickHouse gets.
const SEARCH_TIME: Duration = Duration::from_secs(3);
const INDEX_TIME: Duration = Duration::from_secs(2);
/// Time for one owner's rows in an operator's task.
const TASK_TIME: Duration = Duration::from_secs(600);
/// Compressed size up to which one `zstd` reads several parts.
const GROUP_BYTES: u64 = 256 << 10;
/// Size from which a piece of rows ends with its message.
const PIECE_BYTES: usize = 128 << 10;
const RECORDS_BYTES_MAX: usize = 8 << 20;

type Each<'a> = &'a mut dyn FnMut(Time, &str) -> ControlFlow<()>;

pub(super) fn read_parts(parts: &[Part]) -> anyhow::Result<String> {
    Ok(String::from_utf8(run(
        command("zstd", &["-qdc"]).args(parts.iter().map(|it| &it.rows)),
        std::io::empty(),
    )?)?)
}

/// Passes on `rows` in pieces, last first, each with the newest time in it and in all that come after.
///
/// So a list of the newest mail parses few rows. None of them is after `newest`.
fn newest_first(newest: Time, rows: &str, each: Each<'_>) {
    let mut pieces = Vec::new();
    let mut start = 0;
    let mut end = 0;
    let mut latest = None;
    let mut id = None;
    for row in rows.split_inclusive('\n') {
        if end - start >= PIECE_BYTES {
            let own = Row::id_in(row);
            if id.replace(own).is_some_and(|before| before != own || own.is_none()) {
                let time = latest.and_then(|it: &str| Time::try_from(it.to_owned()).ok());
                pieces.push((time.unwrap_or(newest), &rows[start..end]));
                start = end;
                id = None;
            }
        }
        end += row.len();
        latest = latest.max(Row::time_in(row));
    }
    pieces.push((newest, &rows[start..]));
    _ = pieces.into_iter().rev().try_for_each(|(time, piece)| each(time, piece));
}

/// A customer's rows at one moment.
struct Rows {
    recent: Vec<(Time, Arc<str>)>,
    parts: Vec<Part>,
    deadline: Instant,
}

impl Rows {
    /// Passes on all but the `indexed` generations. Returns the time up to which some are unread.
    fn scan(mut self, indexed: u64, each: Each<'_>) -> anyhow::Result<Option<Time>> {
        self.parts.retain(|it| it.generation > indexed);
        let mut rest = &self.parts[..];
        let mut unread = None;
        for (newest, rows) in &self.recent {
            unread = (clock::now() > self.deadline).then_some(*newest);
            if unread.is_some() || each(*newest, "").is_break() {
                break;
            }
            newest_first(*newest, rows, each);
        }
        while let Some(first) = rest.first().filter(|it| each(it.newest, "").is_continue()) {
            if clock::now() > self.deadline {
                return Ok(unread.max(Some(first.newest)));
            }
            let mut bytes = 0;
            let fits = |it: &&Part| {
                bytes += it.rows.metadata().map_or(0, |it| it.len()) + 1024;
                bytes <= GROUP_BYTES
            };
            let group;
            (group, rest) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            newest_first(first.newest, &read_parts(group)?, each);
        }
        Ok(unread)
    }
}

impl Store {
    fn rows(&self, customer: &str, since: Time, until: Time) -> anyhow::Result<Rows> {
        let deadline = clock::after(SEARCH_TIME);
        let (open, mut recent) = {
            let live = self.spool.live();
            (live.generation, Vec::from_iter(live.recent(customer).flat_map(|it| it.1.chunks.clone())))
        };
        let mut parts = self.layout.parts(customer, open)?;
        let is_wanted = |newest: Time| since <= newest && newest.day() <= until.day();
        recent.retain(|it| is_wanted(it.0));
        recent.sort_by_key(|it| Reverse(it.0));
        parts.retain(|it| is_wanted(it.newest));
        parts.sort_by_key(|it| Reverse(it.newest));
        Ok(Rows { recent, parts, deadline })
    }

    /// Passes on all rows of `owner` from the part that has `since`.
    pub(super) fn read_all_rows(&self, owner: &str, since: Time, each: Each<'_>) -> anyhow::Result<()> {
        let rows = Rows { deadline: clock::after(TASK_TIME), ..self.rows(owner, since, Time(u64::MAX))? };
        anyhow::ensure!(rows.scan(0, each)?.is_none(), "it has too many rows since then; name a later time");
        Ok(())
    }

    /// Returns the beginning of what can be searched.
    pub(super) fn horizon(&self) -> Time {
        Time::of_day(first_clear_day(now()).max(self.spool.live().state.first_day))
    }

    /// Runs `search` on any index. Returns the last generation that it has covered: none, if it fails.
    fn with_index(&self, search: impl FnOnce(&ClickHouse, Instant) -> anyhow::Result<()>) -> u64 {
        let Some(index) = &self.index else { return 0 };
        let created = self.spool.live().state.created_at;
        let deadline = clock::after(INDEX_TIME);
        let searched =
            index.loaded(created, deadline).and_then(|loaded| search(index, deadline).map(|()| loaded));
        searched.inspect_err(|why| tracing::warn!("searching the files instead: {why:#}")).unwrap_or(0)
    }

    pub(super) fn list(&self, scope: &Scope, wanted: Wanted) -> anyhow::Result<StoredList> {
        let wanted = Wanted { since: wanted.since.max(self.horizon()), ..wanted };
        let until = match wanted.outcome {
            None | Some(Outcome::Refused | Outcome::Waiting | Outcome::Quarantined) => {
                Time(wanted.before.time.0.saturating_add(WRITTEN_WITHIN_MS))
            }
            // A result can come days after its message's place.
            Some(_) => wanted.read_above.unwrap_or(Time(u64::MAX)),
        };
        let mailbox_of =
            |address: &str| scope.names().find(|name| address.to_lowercase().contains(*name)).cloned();
        let is_queued = |id: MessageId| self.spool.live().state.splitter.is_queued(&id.to_string());
        let mut search = Search::new(Sight { scope, mailbox_of: &mailbox_of }, &wanted, &is_queued);
        // JSON spells these two in another way.
        let query = Query::parse_leniently(&wanted.query).filter(|_| !wanted.query.contains(['"', '\\']));
        let mut each = |newest, rows: &str| {
            let mut batch = String::new();
            if query.as_ref().is_none_or(|it| it.may_match(rows)) {
                rows.lines()
                    .filter(|it| Row::is_listed(it))
                    .filter_map(Row::parse)
                    .for_each(|it| it.write_record(&mut batch));
            }
            search.read(newest, &batch)
        };
        let rows = self.rows(&scope.customer, wanted.since, until)?;
        let mut unread = None;
        let indexed = self.with_index(|index, deadline| {
            let mut before = (until.0, String::new());
            while unread.is_none() && each(Time(before.0), "").is_continue() {
                let found = index.candidates(scope, &wanted, &before, deadline)?;
                let Some(last) = found.last().cloned() else { break };
                let ids = Vec::from_iter(found.into_iter().map(|it| it.1));
                _ = each(Time(before.0), &index.rows(&scope.customer, &ids, Time(last.0), deadline)?);
                before = last;
                unread = (clock::after(INDEX_TIME / 2) > deadline && each(Time(before.0), "").is_continue())
                    .then_some(Time(before.0));
            }
            Ok(())
        });
        let unread = rows.scan(indexed, &mut each)?.max(unread);
        let listed = search.finish(unread);
        let horizon = self.horizon();
        let live = self.spool.live();
        let splitter = &live.state.splitter;
        Ok(StoredList {
            listed,
            since: splitter.since().map(|it| it.max(horizon)),
            gaps: splitter.gaps_on(&(wanted.since.day()..=u64::MAX)),
        })
    }

    pub(super) fn records(
        &self,
        customer: &str,
        ids: &[String],
        since: Time,
    ) -> anyhow::Result<StoredRecords> {
        let horizon = self.horizon();
        let asked = BTreeSet::from_iter(ids.iter().map(String::as_str));
        let since = since.max(horizon);
        let mut found = BTreeMap::new();
        let mut bytes = 0;
        let mut each = |_, rows: &str| {
            if matches!(ids, [only] if memchr::memmem::find(rows.as_bytes(), only.as_bytes()).is_none()) {
                return ControlFlow::Continue(());
            }
            for row in rows
                .lines()
                .filter(|it| Row::id_in(it).is_some_and(|id| asked.contains(id)))
                .filter_map(Row::parse)
            {
                let order =
                    Vec::from_iter(row.place.split(['/', '-', '.']).filter_map(|it| it.parse::<u64>().ok()));
                let mut record = String::new();
                row.write_record(&mut record);
                bytes += record.len();
                found.insert((row.node, order), record);
                if bytes > RECORDS_BYTES_MAX {
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        };
        let rows = self.rows(customer, since, Time(u64::MAX))?;
        let indexed = self.with_index(|index, deadline| {
            index.rows(customer, ids, since, deadline).map(|rows| _ = each(since, &rows))
        });
        let is_cut = rows.scan(indexed, &mut each)?.is_some() || bytes > RECORDS_BYTES_MAX;
        let splitter = &self.spool.live().state.splitter;
        let mut nodes = BTreeMap::from_iter(
            splitter.begins.iter().map(|(node, begun)| (*node, (horizon.max(*begun), String::new()))),
        );
        found.iter().for_each(|((node, _), record)| nodes.entry(*node).or_default().1 += record);
        Ok(StoredRecords { nodes, is_cut, gaps: splitter.gaps_on(&(since.day()..=u64::MAX)) })
    }
}

#[cfg(test)]
#[test]
fn pieces_have_whole_messages_and_no_later_piece_has_a_newer_row() {
    let time = |n: u64| Time(1_800_000_000_000 + n + n % 7 * 500);
    let row = |n| format!("{{\"time\":\"{}\",\"id\":\"{}\"}}\n", String::from(time(n)), n / 3);
    let rows = String::from_iter((0..30_000).map(row));
    let mut pieces = Vec::new();
    newest_first(time(40_000), &rows, &mut |bound, piece| {
        pieces.insert(0, (bound, piece.to_owned()));
        ControlFlow::Continue(())
    });
    assert!(pieces.len() > 5 && String::from_iter(pieces.iter().map(|it| &*it.1)) == rows);
    let mut count = 0;
    for (bound, piece) in pieces {
        count += piece.lines().count() as u64;
        assert!(count % 3 == 0 && (0..count).all(|n| time(n) <= bound));
        assert!(count == 30_000 || bound.0 <= time(count).0 + 3000);
    }
}

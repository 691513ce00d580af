//! Pure. A row: one line of JSON, as files, archives and ClickHouse hold it.
//!
//! `layout` and `owners` lead back to the journal's record, so that one search reads both.
//!
//! | key | value |
//! | --- | --- |
//! | `time`, `customer` | the time in UTC, by which readers sort rows; the customer's id |
//! | `cluster`, `place` | where the row came from; rows that agree in both are duplicates |
//! | `kind` | `mail`, `refusal`, `activity`, an operator's `look`, `gap`, or the service's `audit` |
//! | `line` | for mail and refusals: the line in Postfix's format |
//! | `node`, `domain`, `id`, `from`, `to`, `status` and more | the fields of that line |
//! | `record` | for `activity` and `audit`: the entry |
//! | `until`, `cause` | for `gap`: its end and reason. Each archive of a day repeats them |

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::figures::Figures;
use crate::mail_event::{Kind, Lines, MailEvent, Owners, Record};
use crate::trace::statement::Time;

/// The owner of all that is no customer's.
pub const SERVICE: &str = "service";

/// One owner's new rows of one day.
#[derive(Clone, Debug, Default)]
pub struct DayRows {
    /// The rows, as UTF-8.
    pub rows: Vec<u8>,
    /// The time of the newest.
    pub newest: Time,
    /// Their figures.
    pub figures: Figures,
}

/// Rows and figures, by owner and day.
#[derive(Debug, Default)]
pub struct Sorted {
    /// The cluster's id. Without it only figures are kept.
    pub cluster: Option<String>,
    /// The rows.
    pub days: BTreeMap<(String, u64), DayRows>,
}

#[derive(Serialize)]
struct Written<'a> {
    time: Time,
    kind: &'a str,
    customer: &'a str,
    cluster: &'a str,
    place: &'a str,
    #[serde(flatten)]
    fields: Map<String, Value>,
}

impl Sorted {
    pub(super) fn day(&mut self, owner: &str, time: Time) -> &mut DayRows {
        let day = self.days.entry((owner.into(), time.day())).or_default();
        day.newest = day.newest.max(time);
        day
    }

    /// Adds a row with the members of the object `fields`.
    pub fn add(&mut self, customer: &str, time: Time, (kind, place): (&str, &str), fields: Value) {
        let (Value::Object(mut fields), Some(cluster)) = (fields, self.cluster.clone()) else { return };
        fields.remove("customer");
        let rows = &mut self.day(customer, time).rows;
        serde_json::to_writer(
            &mut *rows,
            &Written { time, kind, customer, cluster: &cluster, place, fields },
        )
        .expect("a row has a form in JSON");
        rows.push(b'\n');
    }

    /// Adds an event that is narrowed to `owner`. `owners` is its line in the journal.
    pub(super) fn add_event(
        &mut self,
        owner: &str,
        (time, node, place): (Time, u64, &str),
        event: &MailEvent<'_>,
        owners: Owners<'_>,
    ) {
        if self.cluster.is_none() {
            return;
        }
        let mut lines = Lines::default();
        let mut record = String::new();
        lines.push(event);
        let Some(line) = lines.iter().next() else { return };
        line.write_record("", &mut record);
        let mut fields = line.json();
        let recipients = event.recipients();
        let mut put = |key: &str, value: Value| fields.insert(key.into(), value);
        put("node", node.into());
        put("layout", record.lines().nth(1).into());
        if let Some((_, sender)) = owners.sender() {
            put("owners", owners.0.into());
            put("domain", sender.rsplit('@').next().into());
        } else if let Some(first) = recipients.first() {
            put("owners", format!("@{}", vec![owner; recipients.len()].join(",")).into());
            put("domain", first.domain.into());
        }
        self.add(owner, time, (if event.is_refusal() { "refusal" } else { "mail" }, place), fields.into());
    }
}

/// The members of a row of mail that a search reads.
#[derive(Debug, Deserialize)]
pub struct Row<'a> {
    /// The time.
    pub time: Time,
    /// The node.
    pub node: u64,
    /// The record's place in that node's journal.
    pub place: &'a str,
    /// The queue id.
    pub id: Option<&'a str>,
    #[serde(borrow)]
    line: Cow<'a, str>,
    layout: &'a str,
    #[serde(borrow, default)]
    owners: Cow<'a, str>,
}

/// Returns the start of a member's text without parsing the row. JSON escapes any `pattern` within a value.
fn text_after<'a>(row: &'a str, pattern: &str) -> Option<&'a str> {
    row[memchr::memmem::find(row.as_bytes(), pattern.as_bytes())? + pattern.len()..].split('"').next()
}

impl<'a> Row<'a> {
    /// Reads a row; `None` unless it is of mail or a refusal.
    pub fn parse(row: &'a str) -> Option<Row<'a>> {
        serde_json::from_str(row).ok()
    }

    /// Returns a row's queue id. Far cheaper than [`Row::parse`].
    pub fn id_in(row: &str) -> Option<&str> {
        text_after(row, ",\"id\":\"")
    }

    /// Returns a row's time as it is written, which sorts as times do. Far cheaper than [`Row::parse`].
    pub fn time_in(row: &str) -> Option<&str> {
        row.strip_prefix("{\"time\":\"")?.split('"').next()
    }

    /// True if a listing reads this row. Far cheaper than [`Row::parse`].
    pub fn is_listed(row: &str) -> bool {
        let kind =
            Record { unix_ms: 0, line: "", layout: text_after(row, ",\"layout\":\""), owners: Owners("") }
                .kind();
        kind.names_recipients() || matches!(kind, Kind::Active | Kind::Summary | Kind::MessageIdHeader)
    }

    /// Returns the journal's record.
    pub fn record(&self) -> Record<'_> {
        Record {
            unix_ms: self.time.0,
            line: &self.line,
            layout: Some(self.layout),
            owners: Owners(&self.owners),
        }
    }

    /// Appends that record to a batch.
    pub fn write_record(&self, batch: &mut String) {
        writeln!(batch, "{} {}\n{}", self.time.0, self.line, self.layout)
            .expect("writing to a String does not fail");
        if !self.owners.is_empty() {
            batch.extend([&self.owners, "\n"]);
        }
    }
}

//! ClickHouse as an index of the clear files. It finds rows, which the same search then reads.
//!
//! | table | row |
//! | --- | --- |
//! | `lines` | a row of mail, by customer and queue id; a refusal has its place as its id |
//! | `names` | the addresses, Message-ID and outcomes of a message's adjacent rows, by time |
//! | `loaded` | a generation that is wholly loaded; without any, all are loaded again |
//!
//! The store creates the tables, searches the files while ClickHouse is down, and refills it after
//! `DROP DATABASE`. By default ClickHouse refuses to drop a partition above 50 GB. The store lifts
//! that limit to drop an expired day, and deletes the day's rows if it cannot.

use std::fmt::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::http::client::exchange;
use holdfast_base::tls::certificate;
use holdfast_core::text::hex;
use holdfast_events::mail_event::MailEvent;
use holdfast_events::trace::listing::Wanted;
use holdfast_events::trace::rows::row::Row;
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::search::Query;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::story::Outcome;
use http_body_util::Full;
use hyper::Uri;
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;

use super::settings::ClickHouseSection;

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
const ANSWER_BYTES_MAX: usize = 128 << 20;
/// Each table's name, further columns and order.
const TABLES: [(&str, &str, &str); 2] = [
    ("lines", "place String, json String", "id, place"),
    ("names", "ms UInt64, words String", "ms, id, cityHash64(words)"),
];

pub(super) struct ClickHouse {
    url: Uri,
    tls: Option<TlsConnector>,
    login: (String, String),
    database: String,
    store: String,
    runtime: Handle,
}

/// Rows for both tables, in the format RowBinary.
#[derive(Default)]
pub(super) struct Load(pub(super) [Vec<u8>; 2]);

/// Writes a text so that nothing in it is SQL.
fn literal(text: &str) -> String {
    format!("unhex('{}')", hex(text.as_bytes()))
}

fn put(text: &str, out: &mut Vec<u8>) {
    let mut length = text.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend(text.as_bytes());
}

/// Appends all that a search can match in `event`.
fn add_words(event: &MailEvent<'_>, words: &mut String) -> std::fmt::Result {
    event.recipients().iter().chain(&event.sender()).try_for_each(|address| write!(words, "{address} "))?;
    event.author().into_iter().try_for_each(|address| write!(words, "{address} "))?;
    words.extend(event.message_id());
    match event {
        MailEvent::Attempt { status, .. } => write!(words, "({})", status.word()),
        MailEvent::RefusedRecipient { text, .. } => write!(words, "(refused){text}"),
        MailEvent::OperatorAct { .. } | MailEvent::LeftQuarantine { .. } => write!(words, "(act)"),
        _ => Ok(()),
    }
}

impl ClickHouse {
    pub(super) fn new(
        section: &ClickHouseSection,
        store: &str,
        runtime: Handle,
    ) -> anyhow::Result<ClickHouse> {
        let is_web =
            |url: &Uri| matches!(url.scheme_str(), Some("http" | "https")) && !section.url.contains('@');
        let url = section
            .url
            .parse()
            .ok()
            .filter(is_web)
            .context("[clickhouse] url must be like http://127.0.0.1:8123, without a password")?;
        let database = section.database.clone().unwrap_or("holdfast".into());
        ensure!(
            database.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_'),
            "[clickhouse] database takes letters, digits and _"
        );
        let password = section
            .password_file
            .as_ref()
            .map(std::fs::read_to_string)
            .transpose()
            .context("[clickhouse] password_file")?;
        let tls = (url.scheme_str() == Some("https")).then(|| {
            let mut roots = rustls::RootCertStore::empty();
            roots.add_parsable_certificates(certificate::chain(
                "[clickhouse] ca",
                section.ca.as_ref().context("[clickhouse] needs ca for an https URL")?,
            )?);
            let builder = rustls::ClientConfig::builder_with_provider(Arc::new(
                rustls::crypto::aws_lc_rs::default_provider(),
            ));
            anyhow::Ok(
                Arc::new(
                    builder
                        .with_safe_default_protocol_versions()?
                        .with_root_certificates(roots)
                        .with_no_client_auth(),
                )
                .into(),
            )
        });
        let login =
            (section.user.clone().unwrap_or("default".into()), password.unwrap_or_default().trim().into());
        Ok(ClickHouse { url, tls: tls.transpose()?, login, database, store: store.into(), runtime })
    }

    /// Sends a statement, in which `$` is the database. Blocks.
    fn send(&self, sql: &str, data: &[u8], deadline: Instant) -> anyhow::Result<String> {
        let host = self.url.host().unwrap_or_default().trim_matches(['[', ']']);
        let body = Bytes::from([sql.replace('$', &self.database).as_bytes(), b"\n", data].concat());
        let request = hyper::Request::post("/?wait_end_of_query=1")
            .header("host", host)
            .header("x-clickhouse-user", &self.login.0)
            .header("x-clickhouse-key", &self.login.1)
            .body(Full::new(body))?;
        let ask = async {
            let stream = tokio::net::TcpStream::connect((
                host,
                self.url.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 }),
            ))
            .await?;
            match &self.tls {
                Some(tls) => {
                    exchange(
                        tls.connect(host.to_string().try_into()?, stream).await?,
                        request,
                        ANSWER_BYTES_MAX,
                    )
                    .await
                }
                None => exchange(stream, request, ANSWER_BYTES_MAX).await,
            }
        };
        let answer = self
            .runtime
            .block_on(async { tokio::time::timeout_at(deadline.into(), ask).await? })
            .context("ClickHouse does not answer")?;
        let text = String::from_utf8_lossy(answer.body()).into_owned();
        ensure!(
            answer.status().is_success(),
            "ClickHouse says: {:.200}",
            text.lines().next().unwrap_or_default()
        );
        Ok(text)
    }

    fn change(&self, sql: &str) -> anyhow::Result<String> {
        self.send(sql, &[], clock::after(WRITE_TIMEOUT))
    }

    pub(super) fn create_tables(&self) -> anyhow::Result<()> {
        self.change("CREATE DATABASE IF NOT EXISTS $")?;
        for (table, columns, order) in TABLES {
            self.change(&format!(
                "CREATE TABLE IF NOT EXISTS $.{table} (day UInt32, store String, customer String, id String, {columns}) ENGINE = ReplacingMergeTree PARTITION BY day ORDER BY (customer, store, {order}) SETTINGS index_granularity = 1024"
            ))?;
        }
        self.change("CREATE TABLE IF NOT EXISTS $.loaded (store String, created UInt64, generation UInt64) ENGINE = ReplacingMergeTree(generation) ORDER BY (store, created)").map(drop)
    }

    /// Returns the last loaded generation of the directory that was made at `created`.
    pub(super) fn loaded(&self, created: Time, deadline: Instant) -> anyhow::Result<u64> {
        let sql = format!(
            "SELECT max(generation) FROM $.loaded WHERE store = {} AND created = {}",
            literal(&self.store),
            created.0
        );
        Ok(self.send(&sql, &[], deadline)?.trim().parse().unwrap_or(0))
    }

    pub(super) fn mark_loaded(&self, created: Time, generation: u64) -> anyhow::Result<()> {
        self.change(&format!(
            "INSERT INTO $.loaded SELECT {}, toUInt64({}), toUInt64({generation})",
            literal(&self.store),
            created.0
        ))
        .map(drop)
    }

    /// Adds a customer's rows to `load`.
    pub(super) fn prepare(
        &self,
        customer: &str,
        rows: &str,
        Load([lines, names]): &mut Load,
    ) -> anyhow::Result<()> {
        let rows = Vec::from_iter(
            rows.lines().filter_map(|json| Row::parse(json).map(|it| (it.id.unwrap_or(it.place), it, json))),
        );
        for run in rows.chunk_by(|a, b| a.0 == b.0) {
            let begin = |out: &mut Vec<u8>| {
                out.extend((run[0].1.time.day() as u32).to_le_bytes());
                [&self.store, customer, run[0].0].iter().for_each(|text| put(text, out));
            };
            let mut words = format!("{} ", run[0].0);
            let mut times = Vec::new();
            for (_, row, json) in run {
                begin(lines);
                [row.place, json].iter().for_each(|text| put(text, lines));
                if let Some(event) = Row::is_listed(json).then(|| row.record().event()).flatten() {
                    add_words(&event, &mut words)?;
                    times.extend(event.recipients().first().map(|_| row.time.0));
                }
            }
            if let Some(ms) = times.iter().min() {
                begin(names);
                names.extend(ms.to_le_bytes());
                put(&words.to_ascii_lowercase(), names);
            }
        }
        Ok(())
    }

    /// Inserts the rows, and empties `load`. A repeated row counts once.
    pub(super) fn insert(&self, load: &mut Load) -> anyhow::Result<()> {
        for ((table, ..), rows) in TABLES.iter().zip(&mut load.0).filter(|it| !it.1.is_empty()) {
            self.send(
                &format!("INSERT INTO $.{table} FORMAT RowBinary"),
                &std::mem::take(rows),
                clock::after(WRITE_TIMEOUT),
            )?;
        }
        Ok(())
    }

    fn within(&self, customer: &str, since: Time) -> String {
        format!(
            "customer = {} AND store = {} AND day >= {}",
            literal(customer),
            literal(&self.store),
            since.day()
        )
    }

    /// Lists time and id of the newest possible matches below `before`.
    pub(super) fn candidates(
        &self,
        scope: &Scope,
        wanted: &Wanted,
        before: &(u64, String),
        deadline: Instant,
    ) -> anyhow::Result<Vec<(u64, String)>> {
        let asked = Query::parse_leniently(&wanted.query).map(|it| it.words()).unwrap_or_default();
        // The author and the result stand in different rows.
        let outcome =
            wanted.outcome.filter(|it| asked.is_empty() || *it == Outcome::Refused).and_then(|it| match it {
                Outcome::Delivered => Some("(sent)"),
                Outcome::Bounced => Some("(bounced)"),
                Outcome::Refused => Some("(refused)"),
                Outcome::Removed | Outcome::Discarded => Some("(act)"),
                _ => None,
            });
        let ms = before.0;
        let id = literal(&before.1);
        let mut sql = format!(
            "SELECT ms, id FROM $.names WHERE {} AND ms <= {ms} AND (ms < {ms} OR id < {id})",
            self.within(&scope.customer, wanted.since)
        );
        let only_domain = scope.domains.iter().filter(|it| it.len() == 1).flatten().cloned().collect();
        for any in [
            asked,
            only_domain,
            Vec::from_iter(scope.names().cloned()),
            Vec::from_iter(outcome.map(String::from)),
        ]
        .iter()
        .filter(|it| !it.is_empty())
        {
            write!(
                sql,
                " AND ({})",
                Vec::from_iter(
                    any.iter()
                        .map(|it| format!("position(words, {}) > 0", literal(&it.to_ascii_lowercase())))
                )
                .join(" OR ")
            )?;
        }
        let found = self.send(
            &format!("{sql} ORDER BY ms DESC, id DESC LIMIT 700 FORMAT TabSeparatedRaw"),
            &[],
            deadline,
        )?;
        Ok(found
            .lines()
            .filter_map(|it| it.split_once('\t'))
            .filter_map(|(ms, id)| Some((ms.parse().ok()?, id.into())))
            .collect())
    }

    /// Returns the rows of `ids`, those of one id together.
    pub(super) fn rows(
        &self,
        customer: &str,
        ids: &[String],
        since: Time,
        deadline: Instant,
    ) -> anyhow::Result<String> {
        let ids = Vec::from_iter(ids.iter().map(|it| literal(it)).chain(["''".into()])).join(", ");
        self.send(
            &format!(
                "SELECT json FROM $.lines WHERE {} AND id IN ({ids}) ORDER BY id FORMAT TabSeparatedRaw",
                self.within(customer, since)
            ),
            &[],
            deadline,
        )
    }

    /// Drops the days before `first_day`.
    pub(super) fn expire(&self, first_day: u64) -> anyhow::Result<()> {
        for (table, ..) in TABLES {
            for day in
                self.change(&format!("SELECT DISTINCT day FROM $.{table} WHERE day < {first_day}"))?.lines()
            {
                let drop_day = format!("ALTER TABLE $.{table} DROP PARTITION {}", day.parse::<u32>()?);
                // ClickHouse refuses that above 50 GB. From 23.12 on, a query can lift the limit.
                if self
                    .change(&drop_day)
                    .or_else(|_| self.change(&format!("{drop_day} SETTINGS max_partition_size_to_drop = 0")))
                    .is_err()
                {
                    self.delete(table, &format!("day = {day}"))?;
                }
            }
        }
        Ok(())
    }

    /// Deletes a customer's rows, and waits until they are gone.
    pub(super) fn forget(&self, customer: &str) -> anyhow::Result<()> {
        TABLES.iter().try_for_each(|(table, ..)| self.delete(table, &self.within(customer, Time(0))))
    }

    fn delete(&self, table: &str, condition: &str) -> anyhow::Result<()> {
        let deadline = clock::after(WRITE_TIMEOUT);
        let has_rows = || {
            self.send(&format!("SELECT day FROM $.{table} WHERE {condition} LIMIT 1"), &[], deadline)
                .map(|it| !it.is_empty())
        };
        // A deletion that outlasted an earlier try goes on.
        let running = format!(
            "SELECT 1 FROM system.mutations WHERE database = '$' AND table = '{table}' AND parts_to_do > 0"
        );
        while has_rows()? && self.send(&running, &[], deadline).is_ok_and(|it| !it.is_empty()) {
            std::thread::sleep(Duration::from_millis(200));
        }
        if has_rows()? {
            self.change(&format!("ALTER TABLE $.{table} DELETE WHERE {condition}"))?;
        }
        while has_rows()? {
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }
}

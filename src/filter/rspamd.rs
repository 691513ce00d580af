//! Asks rspamd for a message's score, by `POST /checkv2`. Its own choice of an action is not used.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use futures_util::stream;
use holdfast_base::http::client::exchange;
use http_body_util::StreamBody;
use hyper::Request;
use hyper::body::Frame;
use hyper::header::HeaderValue;
use serde::Deserialize;

use super::model::weights;
use super::source::{ScanError, Source, connect, name};

/// Longest answer.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The text that every rspamd takes for spam, under the rule of this name.
const GTUBE: (&str, &str) = ("XJS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X", "GTUBE");
const NO_RESULT: ScanError = ScanError::Nonsense("gives an answer that is no result");

/// The beginnings of the names of the rules that a domain's own list of files replaces.
pub const RULES_ON_FILES: [&str; 5] = [
    "HOLDFAST_BANNED_ATTACHMENT",
    "MIME_BAD_EXTENSION",
    "MIME_DOUBLE_BAD_EXTENSION",
    "MIME_BAD_ATTACHMENT",
    "MIME_EXE_",
];

/// The rules that repeat our own finding that a sender poses as somebody else.
pub const RULES_ON_POSES: [&str; 3] = ["SPOOF_DISPLAY_NAME", "FROM_NEQ_DISPLAY_NAME", "SPOOF_REPLYTO"];

/// What rspamd is told beside the message: names of request headers with their values.
pub type Facts = Vec<(&'static str, String)>;

/// rspamd's result.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scored {
    /// The score.
    pub points: f64,
    /// The rules that matched, by their points, highest first.
    pub rules: Vec<Rule>,
}

impl Scored {
    /// True if a rule matched whose name begins with one of `starts`.
    pub fn has(&self, starts: &[&str]) -> bool {
        self.rules.iter().any(|rule| starts.iter().any(|it| rule.name.starts_with(it)))
    }

    /// Takes out those rules, with their points.
    pub fn remove(&mut self, starts: &[&str]) {
        let removed = self.rules.extract_if(.., |rule| starts.iter().any(|it| rule.name.starts_with(it)));
        self.points -= removed.map(|it| it.points).sum::<f64>();
    }

    /// Adds a learned model's `points` as a rule, and returns what it has added.
    ///
    /// They change nothing about a test text, and offset no points for a file or a listed sender.
    pub fn add_learned(&mut self, points: f64) -> f64 {
        let has_facts = self.has(&RULES_ON_FILES) || self.has(&["HOLDFAST_LISTED_"]);
        if self.has(&[GTUBE.1, "HOLDFAST_QUARANTINE_TEST"]) || points < 0.0 && has_facts {
            return 0.0;
        }
        let at = self.rules.partition_point(|it| it.points >= points);
        self.rules.insert(at, Rule { name: weights::RULE.into(), points, weight: 0.0 });
        self.points += points;
        points
    }
}

/// A rule that matched. Its options are not read, because they quote the message.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rule {
    /// Its name.
    pub name: String,
    /// The points that it added.
    pub points: f64,
    /// Its configured score, of which those are a multiple.
    pub weight: f64,
}

#[derive(Deserialize)]
struct Answer {
    score: f64,
    action: String,
    #[serde(default)]
    is_skipped: bool,
    symbols: BTreeMap<String, Symbol>,
}

#[derive(Deserialize)]
struct Symbol {
    score: f64,
    #[serde(default)]
    metric_score: f64,
}

/// Reads an answer.
///
/// # Errors
/// Unless it is the result of a whole scan.
pub fn parse(bytes: &[u8]) -> Result<Scored, ScanError> {
    let answer: Answer = serde_json::from_slice(bytes).or(Err(NO_RESULT))?;
    // rspamd skips all other rules once it has seen the test text.
    if answer.action == "soft reject" || answer.is_skipped && !answer.symbols.contains_key(GTUBE.1) {
        return Err(ScanError::Nonsense("gives up before all rules have run"));
    }
    let mut rules = Vec::from_iter(answer.symbols.iter().map(|(rule, symbol)| Rule {
        name: name(rule),
        points: symbol.score,
        weight: symbol.metric_score,
    }));
    rules.sort_by(|a, b| b.points.total_cmp(&a.points));
    Ok(Scored { points: answer.score, rules })
}

/// Scans a message. The caller bounds the time.
///
/// # Errors
/// If there is no result.
pub async fn scan(socket: &Path, facts: &Facts, source: &Source) -> Result<Scored, ScanError> {
    let mut request =
        Request::post("/checkv2").header("Host", "localhost").header("Content-Length", source.size());
    for (name, value) in facts.iter().filter(|(_, value)| !value.is_empty()) {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            request = request.header(*name, value);
        }
    }
    let parts: Box<dyn Iterator<Item = Result<Frame<Bytes>, ScanError>> + Send> =
        Box::new(source.parts().map(|part| part.map(Frame::data)));
    let request =
        request.body(StreamBody::new(stream::iter(parts))).expect("the names of the headers are valid");
    match exchange(connect(socket).await?, request, ANSWER_BYTES_MAX).await {
        Ok(answer) if answer.status().is_success() => parse(answer.body()),
        Ok(_) => Err(ScanError::Nonsense("answers with an error")),
        Err(why) if why.downcast_ref().is_some_and(hyper::Error::is_parse) => Err(NO_RESULT),
        Err(why) => Err(ScanError::broke_off(why)),
    }
}

/// Checks that rspamd answers, and recognises the standard sample of spam.
///
/// # Errors
/// If it does not.
pub async fn probe(socket: &Path) -> Result<(), ScanError> {
    let sample = format!("Subject: probe\r\nContent-Type: text/plain\r\n\r\n{}\r\n", GTUBE.0);
    let scored = scan(socket, &vec![("Queue-Id", "probe".into())], &Source::Whole(sample.into())).await?;
    let is_found = scored.points > 0.0 && scored.rules.iter().any(|rule| rule.name == GTUBE.1);
    is_found.ok_or(ScanError::Nonsense("takes the standard sample of spam, GTUBE, for clean"))
}

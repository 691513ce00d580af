//! Pure. Rendered events. Each is formatted once, and output, JSON and journal copy from that.

use std::ops::Range;

use super::event::MailEvent;
use super::layout::{self, Key, Kind, Span};
use super::owners::Owners;
use super::render::Writer;
use super::values::Service;

/// Room that the first line reserves: enough for a message's arrival.
const TEXT_BYTES: usize = 768;
const SPANS: usize = 32;
const LINES: usize = 6;

/// The lines of some events, in one buffer.
#[derive(Default)]
pub struct Lines {
    text: String,
    spans: Vec<Span>,
    entries: Vec<Entry>,
    /// The place in `text` of the owners of the lines that follow.
    owners: Range<usize>,
}

struct Entry {
    service: Service,
    kind: Option<Kind>,
    is_refusal: bool,
    owners: Range<usize>,
    text: Range<usize>,
    spans: Range<usize>,
}

impl Lines {
    /// Renders `event` as the next line.
    pub fn push(&mut self, event: &MailEvent<'_>) {
        if self.entries.is_empty() {
            self.text.reserve(TEXT_BYTES);
            self.spans.reserve(SPANS);
            self.entries.reserve(LINES);
        }
        let text = self.text.len();
        let spans = self.spans.len();
        let kind = Writer::new(&mut self.text, &mut self.spans).event(event);
        let text = text..self.text.len();
        let spans = spans..self.spans.len();
        let is_refusal = event.is_refusal();
        let owners = self.owners.clone();
        self.entries.push(Entry { service: event.service(), kind, is_refusal, owners, text, spans });
    }

    /// Says which customer sends the mail of the lines that follow, and as which address.
    pub fn set_sender(&mut self, sender: Option<(&str, &str)>) {
        let start = self.text.len();
        self.text.extend(sender.map(|(customer, address)| Owners::line_of_sender(customer, address)));
        self.owners = start..self.text.len();
    }

    /// Says which customer owns each recipient of the lines that follow. Without any, the present owners count.
    pub fn set_owners(&mut self, owners: &[&str]) {
        let start = self.text.len();
        Owners::write(owners, &mut self.text);
        self.owners = start..self.text.len();
    }

    /// Lists the lines in their order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Line<'_>> + Clone {
        self.entries.iter().map(|entry| Line {
            service: entry.service,
            text: &self.text[entry.text.clone()],
            kind: entry.kind,
            is_refusal: entry.is_refusal,
            owners: &self.text[entry.owners.clone()],
            spans: &self.spans[entry.spans.clone()],
        })
    }
}

/// A rendered event.
#[derive(Clone, Copy, Debug)]
pub struct Line<'a> {
    /// The service that logs it.
    pub service: Service,
    /// The line in Postfix's format, without time, host and service. It has no line break.
    pub text: &'a str,
    kind: Option<Kind>,
    /// See [`MailEvent::is_refusal`].
    pub(crate) is_refusal: bool,
    owners: &'a str,
    spans: &'a [Span],
}

impl<'a> Line<'a> {
    /// Returns the fields of the JSON log, with the whole line as `line`.
    pub fn json(&self) -> serde_json::Map<String, serde_json::Value> {
        let field = |span: &Span| Some((span.key.json()?, &self.text[span.start..span.end]));
        let fields = self.spans.iter().filter_map(field).chain([("line", self.text)]);
        fields.map(|(key, value)| (key.into(), value.into())).collect()
    }

    /// Returns the text after the queue id.
    pub(crate) fn text_after_id(&self) -> &'a str {
        let id = self.spans.iter().find(|span| span.key == Key::Id);
        id.map_or(self.text, |id| &self.text[id.end + ": ".len()..])
    }

    /// True if the journal keeps this line.
    pub(crate) fn is_journaled(&self) -> bool {
        self.kind.is_some()
    }

    /// Appends the line's [`super::Record`] to `out`, if it has one. `stamp` is its time.
    pub fn write_record(&self, stamp: &str, out: &mut String) {
        let Some(kind) = self.kind else { return };
        out.extend([stamp, " ", self.text, "\n"]);
        layout::write(kind, self.spans, out);
        out.extend(["\n", self.owners]);
    }
}

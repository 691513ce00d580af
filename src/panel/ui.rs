//! Components of pages. Each escapes the text that it is given, and none needs a script.

use holdfast_base::clock;
pub use holdfast_core::text::{duration_in_words as duration, thousands as number};
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::zone::{MOMENT, TIME, Zone, split_at_times};
use maud::{Markup, html};

tokio::task_local! {
    /// The time zone of the person who reads the page.
    pub(crate) static ZONE: Zone;
}

/// The colour of a state. Text always carries the meaning too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Done or healthy.
    Good,
    /// Needs attention.
    Warn,
    /// Failed.
    Bad,
    /// Under way, or worth knowing.
    Info,
    /// No judgement.
    Neutral,
}

impl Tone {
    fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Warn => "warn",
            Tone::Bad => "bad",
            Tone::Info => "info",
            Tone::Neutral => "neutral",
        }
    }
}

/// One item of a checklist.
pub struct Step {
    /// The task.
    pub title: String,
    /// [`Tone::Good`] shows a tick instead of the number.
    pub tone: Tone,
    /// The state, in a word or two.
    pub state: String,
    /// Findings and instructions.
    pub body: Markup,
}

/// Renders a section. An empty title omits the heading.
pub fn card(title: &str, body: Markup) -> Markup {
    html! { section.card { @if !title.is_empty() { h2 { (title) } } (body) } }
}

/// Puts cards side by side where there is room.
pub fn grid(cards: Markup) -> Markup {
    html! { div.columns { (cards) } }
}

/// Renders a table whose rows become labelled blocks on narrow screens.
///
/// An empty heading marks a column of actions, and a leading `#` one of numbers.
pub fn table(caption: &str, headings: &[&str], rows: Vec<Vec<Markup>>) -> Markup {
    let class = |heading: &str| match heading.chars().next() {
        None => Some("row-actions"),
        Some('#') => Some("number"),
        Some(_) => None,
    };
    // Explicit roles survive the change of `display` on narrow screens.
    html! {
        table.rows role="table" {
            caption.visually-hidden { (caption) }
            thead { tr role="row" { @for heading in headings {
                th scope="col" role="columnheader" class=[class(heading)] {
                    @if heading.is_empty() { span.visually-hidden { "Actions" } }
                    (heading.trim_start_matches('#'))
                }
            } } }
            tbody { @for row in rows { tr role="row" { @for (cell, heading) in row.iter().zip(headings) {
                td role="cell" class=[class(heading)] data-label=(heading.trim_start_matches('#')) {
                    @if !cell.0.is_empty() { div { (cell) } }
                }
            } } } }
        }
    }
}

/// Renders names with their values.
pub fn facts(facts: Vec<(&str, Markup)>) -> Markup {
    html! { dl.facts { @for (name, value) in facts { div { dt { (name) } dd { (value) } } } } }
}

/// Renders key figures in large type.
pub fn stats(figures: Vec<(&str, String)>) -> Markup {
    html! { dl.stats { @for (name, value) in figures { div { dt { (name) } dd { (value) } } } } }
}

/// Renders a mail address, which may break before its @.
pub fn address(text: &str) -> Markup {
    let (local, domain) = text.split_at(text.rfind('@').unwrap_or(text.len()));
    html! { bdi { (local) wbr; (domain) } }
}

/// Renders a state in a word or two.
pub fn badge(tone: Tone, text: &str) -> Markup {
    html! { span.badge.(tone.class()) { (text) } }
}

/// Renders a highlighted message.
pub fn callout(tone: Tone, body: Markup) -> Markup {
    html! { div.callout.(tone.class()) { (body) } }
}

/// Renders what a change would erase or weaken, if anything.
pub fn warnings(all: &[String]) -> Markup {
    html! { @if !all.is_empty() { (callout(Tone::Warn, html! { @for text in all { p { (prose(text)) } } })) } }
}

/// Renders a numbered checklist.
pub fn steps(steps: Vec<Step>) -> Markup {
    html! {
        ol.steps { @for step in steps {
            li.(step.tone.class()) {
                div.step-head { h2 { (step.title) } " " (badge(step.tone, &step.state)) }
                (step.body)
            }
        } }
    }
}

/// Renders text that one click selects whole. The panel's script adds a button that copies it.
pub fn copy(label: &str, text: &str) -> Markup {
    html! { figure.copy { figcaption { (label) } pre { code { (text) } } } }
}

/// Renders such a value within a line.
pub fn value(text: &str) -> Markup {
    html! { code.copy { (text) } }
}

/// Renders a part that opens on request.
pub fn details(summary: &str, body: Markup) -> Markup {
    html! { details { summary { (summary) } div { (body) } } }
}

/// Stands in for an empty list.
pub fn empty(title: &str, body: Markup) -> Markup {
    html! { div.empty { p { strong { (title) } } div { (body) } } }
}

/// Renders a hidden form field.
pub fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

/// Renders the main button of a form.
pub fn submit(label: &str) -> Markup {
    html! { button.primary type="submit" { (label) } }
}

/// Renders a further button, which posts `name` with `value`.
pub fn submit_as(name: &str, value: &str, label: &str) -> Markup {
    html! { button type="submit" name=(name) value=(value) { (label) } }
}

/// Renders the button of a destructive act.
pub fn submit_danger(label: &str) -> Markup {
    html! { button.danger type="submit" { (label) } }
}

/// Renders a link that looks like a button.
pub fn link_button(href: &str, label: &str) -> Markup {
    html! { a.button href=(href) { (label) } }
}

/// Renders the link to a page's main task.
pub fn primary_link(href: &str, label: &str) -> Markup {
    html! { a.button.primary href=(href) { (label) } }
}

/// Puts buttons in a row.
pub fn actions(buttons: Markup) -> Markup {
    html! { div.actions { (buttons) } }
}

/// Formats a time in the reader's zone. `%Z` is that zone's abbreviation.
pub fn local(unix_s: u64, format: &str) -> String {
    let within = |zone: &Zone| zone.format(Timestamp(unix_s), format);
    ZONE.try_with(within).unwrap_or_else(|_| within(&Zone::default()))
}

/// Renders a date and time.
pub fn time(unix_s: u64) -> Markup {
    dated(unix_s, &local(unix_s, TIME))
}

/// Renders a date and time with seconds.
pub fn moment(unix_s: u64) -> Markup {
    dated(unix_s, &local(unix_s, MOMENT))
}

/// Renders our own text, with its times in the reader's zone.
pub fn with_times(text: &str) -> Markup {
    html! { @for (words, at) in split_at_times(text) {
        (words)
        @if let Some(at) = at { @if at.0 % 60 == 0 { (time(at.0)) } @else { (moment(at.0)) } }
    } }
}

/// Renders a date.
pub fn date(unix_s: u64) -> Markup {
    dated(unix_s, &local(unix_s, "%b %-d, %Y"))
}

/// Renders a time by its distance from now.
pub fn ago(unix_s: u64) -> Markup {
    let now = clock::unix_s();
    let text = match now.abs_diff(unix_s) {
        0..5 => "just now".into(),
        seconds if unix_s > now => format!("in {}", duration(seconds)),
        seconds => format!("{} ago", duration(seconds)),
    };
    html! { time datetime=(Timestamp(unix_s).rfc3339()) title=(local(unix_s, TIME)) { (text) } }
}

/// Returns an SMTP reply without its codes, such as `550` and `5.1.1`, and without an operator's remedy for TLS.
pub fn without_codes(reply: &str) -> String {
    let reply =
        if reply.contains(" [policy ") { reply.split([';', '[']).next().unwrap_or(reply) } else { reply };
    let is_status = |word: &str| {
        let parts = Vec::from_iter(word.trim_matches(['(', ')', '#', '[', ']', ':']).split('.'));
        matches!(parts[..], ["2" | "4" | "5", a, b] if [a, b].iter().all(|it| it.len() <= 3 && it.parse::<u16>().is_ok()))
    };
    let is_code =
        |word: &str| word.len() == 3 && word.starts_with(['2', '4', '5']) && word.parse::<u16>().is_ok();
    let mut kept = Vec::<&str>::new();
    for word in reply.split_whitespace() {
        let (code, rest) = word.split_once('-').unwrap_or((word, ""));
        // Elsewhere such a number may be a size.
        let begins_reply = kept.last().is_none_or(|it| it.ends_with(':'));
        if !is_status(word) && !(is_code(code) && (is_status(rest) || rest.is_empty() && begins_reply)) {
            kept.push(word);
        }
    }
    kept.join(" ")
}

/// Renders text in which backticks enclose code.
pub fn prose(text: &str) -> Markup {
    html! {
        @if text.matches('`').count() % 2 == 1 { (with_times(text)) } @else {
            @for (at, part) in text.split('`').enumerate() {
                @if at % 2 == 1 { code { (part) } } @else { (with_times(part)) }
            }
        }
    }
}

fn dated(unix_s: u64, text: &str) -> Markup {
    html! { time datetime=(Timestamp(unix_s).rfc3339()) { (text) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_loses_its_codes_and_no_other_number() {
        for (reply, plain) in [
            ("552 5.2.2 Mailbox is over 500 MB", "Mailbox is over 500 MB"),
            ("550-5.1.1 No such 550-5.1.1 user (#5.1.1)", "No such user"),
            ("host 5.6.7.8 said: 451 Try later", "host 5.6.7.8 said: Try later"),
        ] {
            assert_eq!(without_codes(reply), plain);
        }
    }

    #[test]
    fn times_and_prose_are_marked_up() {
        assert_eq!(time(86_460).0, "<time datetime=\"1970-01-02T00:01:00Z\">Jan 2, 1970, 00:01 UTC</time>");
        let text = "since 1970-01-02 00:01 UTC, é UTC and 1970-07-02 00:01:59 UTC.";
        let shown = ZONE.sync_scope(Zone::named("America/Chicago").unwrap(), || with_times(text)).0;
        assert!(
            shown.contains(">Jan 1, 1970, 18:01 CST</time>, é UTC and <")
                && shown.ends_with("19:01:59 CDT</time>."),
            "{shown}"
        );
        assert_eq!(prose("`<b>` & co").0, "<code>&lt;b&gt;</code> &amp; co");
    }
}

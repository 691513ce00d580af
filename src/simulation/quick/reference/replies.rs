//! The page of SMTP replies, made from each place that builds a refusal.
//!
//! | the reply is built | its cause and remedy stand |
//! | --- | --- |
//! | by `reasons!` or `Denial::reply` | in the doc comment of the variant |
//! | anywhere else | in a comment `Cause: ... Remedy: ...` just above |
//!
//! A reply that several places build needs the comment at one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::markdown::{code_span, head, prose, section};
use super::reasons::not_accepting;
use super::source::{Advice, arguments, between, code, comment_above, files, strings};

const DENIALS: &str = "src/tenancy/sending/denial.rs";
/// Most lines between a comment and the reply that it explains.
const GAP_MAX: usize = 4;
const INTRODUCTION: &str = "\
These are the replies with which Holdfast refuses a command or a message. Many share a code, so search for the
text, which is in the `NOQUEUE: reject:` lines of each node's mail log. `...` stands for a part that varies.
[Reasons](reasons.md) explains why accepted mail is not delivered.";
const TEMPORARY: &str = "The sender keeps the message and retries. After 421, the connection closes.";
const PERMANENT: &str = "The sender does not retry, and usually returns the message to its author.";
const OUTGOING: &str = "Only a listener with `customers = true` gives these replies.";

/// The causes of each reply.
type Replies = BTreeMap<String, BTreeSet<Advice>>;

/// Returns the text of `docs/reference/replies.md`.
pub(super) fn page(root: &Path) -> String {
    let mut replies = Replies::new();
    for file in files(root, "src/relay/receive").into_iter().chain(["src/core/smtp/reply.rs".into()]) {
        add_commented(&code(root, &file), &mut replies);
    }
    for reason in not_accepting(root) {
        let Some((code, words)) = reason.refusal else { continue };
        let status = if code == "452" { "4.3.1" } else { "4.3.0" };
        let reply = format!("{code} {status} Error: {words}, try again later");
        replies.entry(reply).or_default().insert(reason.advice);
    }
    let bare = unexplained(&replies);
    assert!(bare.is_empty(), "write `// Cause: ... Remedy: ...` above these replies: {bare:#?}");
    let columns = ["Reply", "Cause", "What to do"];
    head("SMTP replies", "the comment at each reply in the code", INTRODUCTION)
        + &section("Temporary refusals", TEMPORARY, &columns, &rows(root, &replies, "4"))
        + &section("Permanent refusals", PERMANENT, &columns, &rows(root, &replies, "5"))
        + &section("Customers' outgoing mail", OUTGOING, &columns, &rows(root, &denials(root), ""))
}

fn unexplained(replies: &Replies) -> Vec<&String> {
    replies.iter().filter(|(_, causes)| causes.is_empty()).map(|(reply, _)| reply).collect()
}

fn rows(root: &Path, replies: &Replies, class: &str) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (reply, causes) in replies.iter().filter(|(reply, _)| reply.starts_with(class)) {
        for advice in causes {
            rows.push(vec![code_span(reply), prose(root, &advice.cause), prose(root, &advice.remedy)]);
        }
    }
    rows
}

fn add_commented(code: &str, replies: &mut Replies) {
    let mut previous = 0;
    for (at, reply) in refusals(code) {
        // The comment of the previous reply does not count again.
        let comment = comment_above(&code[previous..], at - previous, GAP_MAX);
        replies.entry(reply).or_default().extend(Advice::parse(&comment));
        previous = at;
    }
}

fn denials(root: &Path) -> Replies {
    let code = code(root, DENIALS);
    let mut replies = Replies::new();
    for (at, reply) in refusals(&code) {
        let arm = code[..at].rsplit("Self::").next().unwrap_or_default();
        let name = arm.split([' ', '(']).next().unwrap_or_default();
        let variant = [',', '('].into_iter().find_map(|end| code.find(&format!("    {name}{end}")));
        let advice = Advice::of_declaration(&code, variant.expect(name), name);
        replies.entry(reply).or_default().insert(advice);
    }
    replies
}

/// Finds each `(CODE, "STATUS", TEXT)` and `plain(CODE, TEXT)` of a refusal, with its offset.
fn refusals(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices('(') {
        let Some((number, rest)) = code[at + 1..].trim_start().split_at_checked(3) else { continue };
        if !number.parse().is_ok_and(|it: u16| (400..600).contains(&it)) || !rest.starts_with(',') {
            continue;
        }
        let rest = arguments(rest);
        let mut texts = Vec::from_iter(strings(rest));
        let codes = match texts.first() {
            Some(first) if first.starts_with(&format!("{}.", &number[..1])) => {
                format!("{number} {}", texts.remove(0))
            }
            _ if code[..at].ends_with("plain") => number.into(),
            _ => continue,
        };
        if rest.contains("&text") {
            let definition = code[..at].rsplit("let text =").next().unwrap_or_default();
            texts.push(between(definition, "\"", "\""));
        } else if texts.is_empty() {
            texts.push("...");
        }
        found.extend(texts.into_iter().map(|text| (at, format!("{codes} {}", without_placeholders(text)))));
    }
    found
}

fn without_placeholders(text: &str) -> String {
    let parts = Vec::from_iter(text.split(['{', '}']).step_by(2));
    let mut text = parts.join("...");
    while text.contains("......") {
        text = text.replace("......", "...");
    }
    text
}

#[test]
fn a_reply_without_a_remedy_is_caught() {
    let code = "\n// Cause: A. Remedy: B.\nnew(550, \"5.1.1\", &format!(\"No {who}\"));\n\
                new(451, \"4.3.0\", \"Later\");\nnew(250, \"2.0.0\", \"Ok\");";
    let mut replies = Replies::new();
    add_commented(code, &mut replies);
    assert_eq!(Vec::from_iter(replies.keys()), ["451 4.3.0 Later", "550 5.1.1 No ..."]);
    assert_eq!(unexplained(&replies), ["451 4.3.0 Later"]);
}

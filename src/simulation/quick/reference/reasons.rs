//! The page of reasons: why a node takes no mail, and why mail waits or bounces.

use std::path::Path;

use super::markdown::{code_span, head, prose, section};
use super::source::{Advice, between, code, strings};

const INTRODUCTION: &str = "\
Look up what `holdfast status` says when mail is not accepted, and what `holdfast queue show ID` says when it is
not delivered. [SMTP replies](replies.md) has what senders see.";
const NOT_ACCEPTED: &str = "\
The reason appears in `holdfast status`, in each node's `why_not` under `--json`, and at `/ready`.";
const WAITS: &str = "\
A reason that begins with a code such as `4.4.1` is Holdfast's own. After you have fixed the cause, run
`holdfast queue retry --all` to retry at once.";
const BOUNCES: &str = "These codes appear in the mail log and in the bounce.";
/// The reasons that have no constant, most of them because a host words them.
const OTHERS: [[&str; 3]; 3] = [
    [
        "`4.7.0 ... refuses all mail`",
        "The host now refuses even recipients that it accepted before.",
        "Ask the host's owner to allow all nodes.",
    ],
    [
        "`4.7.25`, `4.7.26`",
        "The host does not trust the node's IPv4 or IPv6 address.",
        "Publish PTR and SPF records for all nodes.",
    ],
    ["`530`, `535`", "The login for the host is missing or wrong.", "Correct `[delivery] credentials`."],
];

/// A reason why a node takes no mail.
pub(super) struct Reason {
    text: String,
    /// The code and the words with which it refuses MAIL, if it does.
    pub(super) refusal: Option<(String, String)>,
    pub(super) advice: Advice,
}

/// Returns the text of `docs/reference/reasons.md`.
pub(super) fn page(root: &Path) -> String {
    let row = |name: &str, advice: &Advice| {
        vec![code_span(name), prose(root, &advice.cause), prose(root, &advice.remedy)]
    };
    let mut reasons = not_accepting(root);
    reasons.sort_by(|a, b| a.text.cmp(&b.text));
    let reasons = Vec::from_iter(reasons.iter().map(|it| row(&it.text, &it.advice)));
    let statuses = delivery_statuses(root);
    let of_class = |class: char| {
        let found = statuses.iter().filter(|(status, _)| status.starts_with(class));
        Vec::from_iter(found.map(|(status, advice)| row(status, advice)))
    };
    let mut waits = of_class('4');
    waits.extend(OTHERS.map(|row| row.map(String::from).to_vec()));
    let columns = ["Reason", "Cause", "What to do"];
    head("Reasons", "the doc comments of NotAccepting and EnhancedStatus", INTRODUCTION)
        + &section("Mail is not accepted", NOT_ACCEPTED, &columns, &reasons)
        + &section("Mail waits in the queue", WAITS, &columns, &waits)
        + &section("Mail bounces", BOUNCES, &columns, &of_class('5'))
}

/// Reads the rows of `reasons!`.
pub(super) fn not_accepting(root: &Path) -> Vec<Reason> {
    let code = code(root, "src/relay/receive/not_accepting.rs");
    let rows = between(&code, "\nreasons! {", "\n}").split(";\n");
    let reasons = rows.map(|row| {
        let declaration = row.lines().find(|line| !line.is_empty() && !line.contains("///")).expect(row);
        let at = row.find(declaration).expect(row);
        let mut texts = strings(&row[at..]).map(String::from);
        let text = texts.next().expect(row);
        let refusal = texts.next().map(|words| (between(&row[at..], "Some((", ",").into(), words));
        Reason { advice: Advice::of_declaration(row, at, &text), text, refusal }
    });
    reasons.collect()
}

/// Reads the constants of `EnhancedStatus`.
fn delivery_statuses(root: &Path) -> Vec<(String, Advice)> {
    let code = code(root, "src/relay/deliver/diagnostic.rs");
    let mut statuses = Vec::new();
    for (at, _) in code.match_indices(": Self = Self(") {
        let status = between(&code[at..], "(", ")").replace(", ", ".");
        // `X.0.0` only stands for a host's reply without a status.
        if !status.ends_with(".0.0") {
            let advice = Advice::of_declaration(&code, at, &status);
            statuses.push((status, advice));
        }
    }
    statuses
}

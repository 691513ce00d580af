//! Shows a domain's status, in the same words and colours on every page.

use holdfast_core::text::counted;
use holdfast_tenancy::domain_status::{self, DAY_FORMAT, DomainStatus, MailState};
use maud::{Markup, html};

use super::ui::{self, Tone};

/// Returns the colour of a state.
pub(super) fn tone(state: MailState) -> Tone {
    match state {
        MailState::Ok => Tone::Good,
        MailState::Setup => Tone::Info,
        MailState::Delayed | MailState::Paused => Tone::Warn,
        MailState::Interrupted | MailState::Unreachable | MailState::Refusing | MailState::Rejecting => {
            Tone::Bad
        }
    }
}

/// Mail that waits for a decision is never green, although new mail arrives.
fn overall_tone(state: MailState, needs_decision: bool) -> Tone {
    if needs_decision { Tone::Warn } else { tone(state) }
}

/// Renders the status in a list.
pub(super) fn badge(state: MailState, needs_decision: bool, label: &str) -> Markup {
    ui::badge(overall_tone(state, needs_decision), label)
}

/// Says that the waiting and the rejected mail is safe.
fn safety(status: &DomainStatus) -> String {
    let (recipients, until) = status.kept();
    domain_status::safety(recipients, until.map(|at| ui::local(at.0, DAY_FORMAT)).as_deref())
}

/// Renders the whole status.
pub(super) fn callout(status: &DomainStatus) -> Markup {
    callout_with(status, html! {})
}

/// Renders the whole status, with `actions` after its finding.
pub(super) fn callout_with(status: &DomainStatus, actions: Markup) -> Markup {
    let is_at_stake = if status.state == MailState::Rejecting { status.rejected } else { status.waiting } > 0;
    let is_waiting = is_at_stake && status.is_trouble();
    let body = html! {
        @if is_waiting { p.verdict { strong { (safety(status)) } } }
        h2 id="domain-status" { (status.label) }
        p { (ui::with_times(&status.detail)) }
        @if status.rejected > 0 {
            p { "We keep " strong { (counted(ui::number(status.rejected), "message")) } " that your server has rejected." }
        }
        (actions)
        @if let Some(reply) = &status.reply {
            // Our own diagnostics begin with an enhanced status code.
            p {
                @if reply.get(1..2) == Some(".") { "Our attempt ended with " } @else { "Your server said " }
                code { (reply) }
            }
        }
        @if let Some(remedy) = status.remedy.as_ref().filter(|_| status.state != MailState::Ok) { p { (remedy) } }
        @if status.observed_at.is_some() || status.waiting > 0 {
            p.small {
                @if let Some(at) = status.observed_at { "Seen " (ui::ago(at.0)) ". " }
                @if status.waiting > 0 && !is_waiting { "Recipients waiting: " (ui::number(status.waiting)) "." }
            }
        }
    };
    ui::callout(overall_tone(status.state, status.needs_decision), body)
}

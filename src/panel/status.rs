//! Shows a domain's status, in the same words and colours on every page.

use holdfast_core::text::counted;
use holdfast_tenancy::domain_status::{DomainStatus, MailState};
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

/// Renders the status in a list.
pub(super) fn badge(state: MailState, label: &str) -> Markup {
    ui::badge(tone(state), label)
}

/// Says that the waiting mail is safe. A message counts once for each recipient.
fn safety(status: &DomainStatus) -> String {
    let verb = if status.waiting == 1 { "is" } else { "are" };
    let until = status.safe_until.map(|at| ui::local(at.0, " until %b %-d")).unwrap_or_default();
    format!("{} {verb} safe with us{until}.", counted(ui::number(status.waiting), "message"))
}

/// Renders the whole status.
pub(super) fn callout(status: &DomainStatus) -> Markup {
    callout_with(status, html! {})
}

/// Renders the whole status, with `actions` after its finding.
pub(super) fn callout_with(status: &DomainStatus, actions: Markup) -> Markup {
    let is_waiting = status.waiting > 0 && status.is_trouble() && status.state != MailState::Rejecting;
    let body = html! {
        @if is_waiting { p.verdict { strong { (safety(status)) } } }
        h2 id="domain-status" { (status.label) }
        p { (ui::with_times(&status.detail)) }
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
    ui::callout(tone(status.state), body)
}

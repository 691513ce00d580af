//! The staff's page of the filter's model: how much it catches over time, and the way back.

use holdfast_control::customers::filter::model::FilterModel;
use holdfast_core::text::short_duration;
use holdfast_filter::model::choice::SEED;
use holdfast_filter::model::rounds::Round;
use holdfast_tenancy::{Permission, sentence};

use crate::prelude::*;

const PATH: &str = "/cluster/model";

pub(super) fn routes(routes: &mut Routes) {
    routes.page(PATH, show);
    routes.form("/cluster/model/rollback", roll_back);
}

fn name(version: &str) -> String {
    if version == SEED { "the default model".into() } else { format!("model {version}") }
}

async fn show(cx: Context) -> PageResult {
    let model = cx.caller()?.filter_model()?;
    let may_roll_back = cx.caller()?.principal().has(Permission::CustomersManage);
    let headings = ["Round", "Spam caught", "Wanted mail quarantined", "Result"];
    let body = html! {
        (ui::card("In use", html! {
            (facts(&model))
            @if let Some(previous) = model.previous.as_ref().filter(|_| may_roll_back) {
                p { "If wanted mail is quarantined since this model came, go back to " (name(previous)) ". That pauses training for a week." }
                (cx.form("/cluster/model/rollback").button("Go back one model"))
            }
        }))
        (ui::card("Rounds of training", html! {
            @if model.rounds.is_empty() {
                (ui::empty("No round yet", ui::prose("An operator turns training on with `[filter] train_every`, and names addresses that get only spam in `traps`.")))
            } @else {
                (ui::table("Rounds of training", &headings, model.rounds.iter().map(row).collect()))
                p.small.muted {
                    "Each row tests the model that was in use after the round, without the scanners' rules. The spam is the \
                     newest of the traps and reports. The wanted mail is built-in everyday mail, and the newest that people \
                     reported as not spam, so its rate is not that of all your mail."
                }
            }
        }))
    };
    Screen::new("Spam model", body)
        .lead("All filtered domains share one model. A new one is used only if it does better.")
        .ok()
}

fn facts(model: &FilterModel) -> Markup {
    let origin = html! { @match model.learned_at {
        None => "Shipped with Holdfast",
        Some(at) => { (if model.is_automatic { "By the service, " } else { "By an operator, " }) (ui::time(at.0)) }
    } };
    let training = html! { @match (model.train_every_s, model.paused_until) {
        (None, _) => (ui::badge(Tone::Neutral, "Off")),
        (Some(_), Some(until)) => { (ui::badge(Tone::Warn, "Paused")) " until " (ui::time(until.0)) }
        (Some(seconds), None) => { "Every " (short_duration(seconds)) }
    } };
    let version = if model.version == SEED {
        html! { "Default" }
    } else {
        ui::value(&model.version)
    };
    ui::facts(vec![("Model", version), ("Trained", origin), ("Training", training)])
}

fn share(count: usize, of: usize) -> Markup {
    html! { @if of == 0 { span.muted { "No mail" } } @else {
        (format!("{:.1}", 100.0 * count as f64 / of as f64)) " % " span.small.muted { "(" (count) " of " (of) ")" }
    } }
}

fn row(round: &Round) -> Vec<Markup> {
    vec![
        ui::time(round.at.0),
        share(round.spam_caught, round.spam_tested),
        share(round.ham_quarantined, round.ham_tested),
        html! { (sentence(&round.words())) },
    ]
}

async fn roll_back(cx: Context) -> PageResult {
    let model = cx.caller()?.roll_back_model().await?;
    Reply::redirect(PATH).notice(format!("The filter uses {}.", name(&model.version))).ok()
}

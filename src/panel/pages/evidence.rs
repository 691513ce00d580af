//! The page with a customer's answers for an auditor, and their signed files.

use holdfast_control::customers::evidence::files::{EvidenceDays, csv};
use holdfast_core::text::thousands;
use holdfast_events::trace::evidence::document::{Evidence, Mark};

use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/evidence", show);
}

fn badge(mark: Mark) -> Markup {
    let tone = match mark {
        Mark::NotMet => Tone::Bad,
        Mark::NoData => Tone::Warn,
        Mark::Measured | Mark::Configured | Mark::Stated => Tone::Info,
    };
    ui::badge(tone, mark.label())
}

fn answers(cx: &Context, evidence: &Evidence) -> Markup {
    html! {
        (ui::card("Sources", html! { @for source in &evidence.sources { p { (source) } } }))
        @for section in &evidence.sections { (ui::card(&section.question, html! {
            (ui::facts(section.answers.iter().map(|it| (&*it.title, html! { (badge(it.mark)) " " (it.text) })).collect()))
            @if !section.lists.is_empty() { p.small {
                "Lists as CSV: "
                @for (at, list) in section.lists.iter().enumerate() {
                    @if at > 0 { ", " }
                    a download href={ (cx.path()) "?from=" (evidence.from) "&to=" (evidence.to) "&file=" (list.file) } { (list.title) } " (" (thousands(list.cases.total)) ")"
                }
            } }
        })) }
    }
}

async fn download(cx: &Context, evidence: Evidence, file: &str) -> PageResult {
    if let Some(list) = evidence.sections.iter().flat_map(|it| &it.lists).find(|it| it.file == file) {
        return Reply::download(file, "text/csv; charset=utf-8", csv(list).into()).ok();
    }
    match (file, cx.caller()?.sign_evidence(evidence).await?) {
        ("evidence.html", [page, _]) => Reply::download(file, "text/html; charset=utf-8", page.into()).ok(),
        ("evidence.json", [_, json]) => Reply::download(file, "application/json", json.into()).ok(),
        _ => Err(ServiceError::NotFound.into()),
    }
}

async fn show(cx: Context) -> PageResult {
    let [from, to] = ["from", "to"].map(|name| Some(cx.query(name).to_string()).filter(|it| !it.is_empty()));
    let evidence = match cx.caller()?.evidence(Some(cx.param("customer")), &EvidenceDays { from, to }).await {
        Err(error @ ServiceError::Invalid(_)) => cx.reject(error).map(|()| None)?,
        evidence if !cx.query("file").is_empty() => return download(&cx, evidence?, cx.query("file")).await,
        evidence => Some(evidence?),
    };
    let [from, to] =
        evidence.as_ref().map_or(["from", "to"].map(|name| cx.query(name)), |it| [&it.from, &it.to]);
    let body = html! {
        (ui::card("", html! { form method="get" action=(cx.path()) {
            div.days { @for (name, label, day) in [("from", "From (UTC)", from), ("to", "To", to)] { label { (label) input #(name) type="date" name=(name) value=(day); } } }
            (ui::actions(html! { (ui::submit("Show")) (ui::submit_as("file", "evidence.html", "Download to print")) (ui::submit_as("file", "evidence.json", "Download JSON")) }))
        } }))
        @if let Some(evidence) = &evidence { (answers(&cx, evidence)) }
    };
    Screen::new("Evidence", body).lead("Answers for your auditor, from our records and settings. The downloads are signed. They are not a certification.").ok()
}

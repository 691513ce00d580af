//! Pages of usage by month: all customers' for staff and resellers, and a customer's own.

use holdfast_base::clock;
use holdfast_control::customers::usage::{Usage, UsageQuery, months};
use holdfast_tenancy::Timestamp;

use crate::prelude::*;
use crate::realm::reseller;

const HEADINGS: [&str; 8] =
    ["#Domains", "#Mailboxes", "#Received", "#Delivered", "#Quarantined", "#Refused", "#Sent", "#People"];
const LEAD: &str = "A message counts once for each recipient, and months are in UTC.";
const NOTES: &str = "Delivered also counts our own bounces, notifications and digests, and mail that was received in an earlier month. \
     Mailboxes is the month's largest number of addresses. People is that number without aliases and groups.";

pub(super) fn routes(routes: &mut Routes) {
    for base in ["", "/resellers/{reseller}"] {
        routes.page(&format!("{base}/usage"), of_all);
        routes.page(&format!("{base}/usage/export"), export);
    }
    routes.page("/customers/{customer}/settings/usage", of_customer);
}

fn table(first: &str, all: &[Usage], name: fn(&Usage) -> Markup) -> Markup {
    let row = |it: &Usage| {
        [name(it)].into_iter().chain(it.figures().map(|figure| html! { (ui::number(figure)) })).collect()
    };
    html! {
        (crate::flow::missing(Usage::missing(all)))
        (ui::table("Usage", &[&[first][..], &HEADINGS].concat(), all.iter().map(row).collect()))
        p.small.muted { (NOTES) }
    }
}

fn month(cx: &Context) -> Option<String> {
    Some(cx.query("month").to_string()).filter(|it| !it.is_empty())
}

async fn of_all(cx: Context) -> PageResult {
    let page = cx
        .caller()?
        .usage(reseller(&cx), &UsageQuery { month: month(&cx), after: cx.page_request().after, limit: None })
        .await?;
    let body = html! {
        form.search method="get" action=(cx.path()) {
            select name="month" aria-label="Month" {
                @for name in months(Timestamp(clock::unix_s())) { option selected[name == cx.query("month")] { (name) } }
            }
            button type="submit" { "Show" }
        }
        @if page.items.is_empty() { (ui::empty("No customers in this month", html! {})) } @else {
            (table("Customer", &page.items, |it| html! { a href={ "/customers/" (it.customer) "/settings/usage" } { (it.name) } }))
        }
        (cx.pager(page.next.as_deref()))
    };
    let export = ui::link_button(
        &format!("{}/export?month={}", cx.path(), encode(cx.query("month"))),
        "Download as CSV",
    );
    Screen::new("Usage", ui::card("", body)).lead(LEAD).actions(export).ok()
}

async fn export(cx: Context) -> PageResult {
    let all = cx.caller()?.all_usage(reseller(&cx), month(&cx)).await?;
    let mark = if Usage::missing(&all).is_empty() { "" } else { "-incomplete" };
    let name = all.first().map_or("usage.csv".into(), |it| format!("usage-{}{mark}.csv", it.month));
    Reply::download(name, "text/csv; charset=utf-8", Usage::csv(&all).into_bytes()).ok()
}

async fn of_customer(cx: Context) -> PageResult {
    let months = cx.caller()?.customer_usage(cx.param("customer")).await?.items;
    Screen::new("Usage", ui::card("", table("Month", &months, |it| html! { (it.month) }))).lead(LEAD).ok()
}

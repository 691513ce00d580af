//! The page of our addresses, with lines to copy, and the superuser's announcements.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_base::clock;
use holdfast_tenancy::egress::{Announcement, Egress};
use holdfast_tenancy::{Permission, allow_rules};

use crate::prelude::*;

/// The notice that the form suggests before an address is used.
const NOTICE: chrono::Days = chrono::Days::new(30);

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/addresses", show).public();
    routes.form("/addresses", announce);
    routes.form("/addresses/{ip}/withdraw", withdraw);
}

async fn show(cx: Context) -> PageResult {
    let egress = cx.service().egress().await?;
    let may_plan = cx.caller().is_ok_and(|caller| caller.principal().has(Permission::EgressPlan));
    let all = egress.all();
    let body = html! {
        @if !egress.complete {
            (ui::callout(Tone::Warn, html! { p { "One of our addresses is not known yet. Do not restrict your server now." } }))
        }
        @if may_plan && (!egress.complete || all.iter().any(is_private)) {
            (ui::callout(Tone::Info, ui::prose(
                "A node's address is private or unknown. If it is behind NAT, name the address that customers see \
                 in `[delivery] public_addresses`."
            )))
        }
        @if !all.is_empty() { (ui::card("", table(&cx, &egress, may_plan))) }
        @if may_plan { (ui::card("Announce an address", announcement_form(&cx))) }
        (preparation(&egress, &all))
        @if egress.complete { (rules(&all)) }
    };
    Screen::new("Our addresses", body)
        .lead("Your mail can come from any of these addresses. Allow all of them, including planned ones.")
        .ok()
}

fn is_private(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_private(),
        IpAddr::V6(address) => address.is_unique_local(),
    }
}

fn table(cx: &Context, egress: &Egress, may_plan: bool) -> Markup {
    let active = egress.addresses.iter().map(|it| {
        let since = html! { "Since " (ui::date(it.since.0)) };
        vec![ui::value(&it.address.to_string()), ui::badge(Tone::Good, "In use"), since, html! {}]
    });
    let planned = egress.planned.iter().map(|it| {
        vec![
            ui::value(&it.address.to_string()),
            ui::badge(Tone::Info, "Planned"),
            html! { "From " (ui::date(it.from.0)) div.muted.small { "Announced " (ui::date(it.announced_at.0)) } },
            html! { @if may_plan { (cx.form(&format!("/addresses/{}/withdraw", it.address)).button("Withdraw")) } },
        ]
    });
    let headings = ["Address", "State", "When", ""];
    html! {
        (ui::table("Our addresses", &headings[..3 + usize::from(may_plan)], active.chain(planned).collect()))
        p.muted.small { "Programs get this list without a key at " a href="/api/v1/egress" { "/api/v1/egress" } "." }
    }
}

fn announcement_form(cx: &Context) -> Markup {
    let form = cx.form("/addresses").with("from", (clock::wall() + NOTICE).format("%F").to_string());
    form.post(html! {
        (form.input("address", "IP address").mono().hint("It counts as in use as soon as a node has it."))
        (form.input("from", "First day of use").kind("date").hint("Give customers 30 days to admit it."))
        (ui::submit("Announce"))
    })
}

fn text(text: &str) -> Markup {
    html! { p { (ui::prose(text)) } }
}

fn preparation(egress: &Egress, all: &BTreeSet<IpAddr>) -> Markup {
    let limit = egress.max_message_bytes;
    let mebibytes = format!("{:.1}", limit as f64 / f64::from(1 << 20));
    let connector = allow_rules::exchange_online(all).filter(|_| egress.complete);
    let body = html! {
        @if let Some(connector) = connector {
            p {
                strong { "Exchange Online " } "needs a connector with Enhanced Filtering, or it checks SPF and DMARC "
                "against us instead of the sender. Run this in Exchange Online PowerShell. It refuses nobody yet."
            }
            (ui::copy("Create the connector", &connector.create))
        }
        p {
            strong { "Google Workspace " } "needs our addresses under Gmail's " strong { "Inbound gateway" }
            ", with " strong { "Automatically detect external IP" } "."
        }
        p {
            strong { "Other servers " } "must exempt our addresses from SPF, DMARC, greylisting and rate limits. "
            "On MDaemon, add them to the exempt lists of SPF and DMARC Verification, and to the Dynamic Allow "
            "List, which the SMTP Screen obeys."
        }
        p {
            strong { "We accept messages of up to " (mebibytes.trim_end_matches(".0")) " MiB. " } "Let your server take "
            (allow_rules::size_limit_mib(limit)) " MiB, because headers are added. Mail that it refuses is returned. "
            "By default, Postfix takes 10 MB and Exchange Online 36 MB. In Exchange, raise " code { "MaxReceiveSize" } "."
        }
        (ui::copy("/etc/postfix/main.cf; a mailbox limit may be any size above that of a message", &allow_rules::postfix_size(limit)))
    };
    ui::card("Before you change your MX", body)
}

fn rules(all: &BTreeSet<IpAddr>) -> Markup {
    let plain: Vec<String> = all.iter().map(IpAddr::to_string).collect();
    let other_firewalls =
        format!("Any other firewall: allow TCP ports {} only from", allow_rules::CLOSED_PORTS);
    html! {
        (ui::callout(Tone::Info, text(
            "The lines below make your server refuse everybody else. Use them only when the MX records of all its \
             domains point to us and the old records have expired."
        )))
        @if let Some(connector) = allow_rules::exchange_online(all) {
            (ui::card("Exchange Online", html! {
                (text("The restriction covers your whole organization."))
                (ui::copy("Restrict the connector", &connector.restrict))
                (ui::copy("Update it when this list changes", &connector.update))
                @if all.iter().any(IpAddr::is_ipv6) {
                    (text("A connector takes no IPv6 addresses, so turn inbound IPv6 off for your domains."))
                }
            }))
        }
        (ui::card("Google Workspace", html! {
            p {
                "In Gmail's " strong { "Inbound gateway" } " setting, check "
                strong { "Reject all mail not from gateway IPs" } ". Until then anybody can send to Google directly, past us."
            }
        }))
        (ui::card("Exim", ui::copy("First in the ACL that acl_smtp_rcpt names", &allow_rules::exim(all))))
        (ui::card("Postfix", html! {
            (text("Merge this with any client restrictions that you have, then run `postfix reload`."))
            (ui::copy("/etc/postfix/holdfast.cidr", &allow_rules::postfix_table(all)))
            (ui::copy("/etc/postfix/main.cf", allow_rules::POSTFIX_SETTING))
        }))
        (ui::card("Firewall", html! {
            (text(
                "Add your own senders, and this machine's own addresses if its programs send to those instead of \
                 `localhost`. Load the file with `nft -f`, and include it in `/etc/nftables.conf`."
            ))
            (text(
                "It also covers ports that Docker publishes; add the networks of containers that send through the \
                 host. Ports 465 and 587 stay open for your users, so make them demand a login of everybody but us."
            ))
            (ui::copy("nftables", &allow_rules::nftables(all)))
            (ui::copy(&other_firewalls, &plain.join("\n")))
        }))
    }
}

async fn announce(cx: Context) -> PageResult {
    let new = Announcement { address: cx.field("address").into(), from: cx.field("from").into() };
    match cx.caller()?.announce_address(&new).await {
        Ok(planned) => {
            Reply::redirect("/addresses").notice(format!("{} is announced.", planned.address)).ok()
        }
        Err(error) => {
            cx.reject(error)?;
            show(cx).await
        }
    }
}

async fn withdraw(cx: Context) -> PageResult {
    cx.caller()?.withdraw_address(cx.param("ip")).await?;
    Reply::redirect("/addresses").notice("The planned address is withdrawn.").ok()
}

//! Checks what large receivers demand of our own mail: a published DKIM key, SPF and DMARC.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_authentication::author::Author;
use holdfast_authentication::verdict::Verdict;
use holdfast_authentication::{dmarc, spf};
use holdfast_base::config::Config;
use holdfast_base::dns::sender_records::SenderRecords;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::{AdminClient, Target};
use holdfast_control::admin::dkim::ShowKeys;
use holdfast_control::operations::dkim::ServiceKeys;
use holdfast_tenancy::dkim_keys::KeyState;

use super::finding::Findings;
use super::names::source_addresses;

/// `running` has the members' admin addresses, and `egress` this node's source addresses.
pub(super) async fn check(
    config: &Config,
    running: &BTreeMap<u64, String>,
    egress: Option<&[IpAddr]>,
    findings: &mut Findings,
) {
    if !config.authentication.signs() {
        return;
    }
    let keys = match (AdminClient::as_node(config), running.get(&config.node.id)) {
        (Ok(client), Some(admin)) => {
            Some(client.call(Target::At(config.node.id, admin), &Call::from(ShowKeys {})).await)
        }
        _ => None,
    };
    match keys {
        Some(Ok(keys)) => {
            if let Some(why) = &keys.typed.why_unsigned {
                findings.warn(format!("our own mail leaves unsigned: {why}"));
            }
            judge_records(&keys.typed, findings);
        }
        Some(Err(why)) => findings.warn(format!("the DKIM key was not checked: {why:#}")),
        None => findings.warn("the DKIM key is checked once this node runs"),
    }
    let Ok(records) = SenderRecords::new(&config.dns) else { return };
    let delivery = &config.delivery;
    let hostname = &config.smtp.hostname;
    let helo = if delivery.helo.is_empty() { hostname } else { &delivery.helo };
    let panel_sender = config.panel.listen.map(|_| config.panel_sender());
    // Customers include this record in theirs.
    let included =
        config.smtp.is_smarthost().then(|| format!("postmaster@{}", config.authentication.spf_include()));
    let of_forwards = config.smtp.is_smarthost().then(|| format!("postmaster@{}", config.srs_host()));
    let of_forwards = of_forwards.filter(|_| config.srs_host() != helo);
    let addresses = source_addresses(config, egress);
    if addresses.is_empty() {
        findings
            .warn("SPF was not checked, because no source address is known; set [delivery] public_addresses");
    }
    let terms = Vec::from_iter(addresses.iter().map(term_of)).join(" ");
    for &client in addresses {
        // A notice has the null sender, so receivers check the HELO name.
        for sender in
            [""].into_iter().chain(panel_sender).chain(included.as_deref()).chain(of_forwards.as_deref())
        {
            let spf::Outcome { verdict, domain, .. } =
                spf::check(&records.begin(), spf::Query { client, helo, sender }).await;
            match verdict {
                Verdict::Pass => findings.ok(format!("SPF of {domain} passes for {client}")),
                // A name may have only one record, so it gets one piece of advice.
                Verdict::None if client != addresses[0] => {}
                Verdict::None => {
                    let others =
                        if sender.is_empty() { "" } else { ", with the other machines' addresses too" };
                    let advice = format!(
                        "{domain} has no SPF record; publish that of dns.zone, or \"v=spf1 {terms} -all\"{others}"
                    );
                    // Without the included record, each customer's own is a permanent error.
                    if Some(sender) == included.as_deref() {
                        findings.fail(advice)
                    } else {
                        findings.warn(advice)
                    }
                }
                other => {
                    let remedy = match other {
                        Verdict::PermError => "publish exactly one valid record".into(),
                        _ => format!("its record needs {}", term_of(&client)),
                    };
                    let advice = format!("SPF of {domain} gives {} for {client}; {remedy}", other.as_str());
                    // Behind NAT, an address that the node has found itself is not the one that receivers see.
                    let is_certain = other == Verdict::PermError
                        || other != Verdict::TempError && delivery.public_addresses.contains(&client);
                    if is_certain && Some(sender) == included.as_deref() {
                        findings.fail(advice)
                    } else {
                        findings.warn(advice)
                    }
                }
            }
        }
    }
    let domain = hostname.to_ascii_lowercase();
    let signer = &config.authentication.domain;
    let author = Author::One { address: format!("MAILER-DAEMON@{domain}"), domain, is_alone: true };
    let signature = dmarc::Identifier { domain: signer, verdict: Verdict::Pass };
    match dmarc::check(&records.begin(), &author, None, &[signature]).await.verdict {
        Verdict::Pass => findings.ok(format!("a signature of {signer} passes DMARC for {hostname}")),
        // A stricter policy could get the mail of the domain's other senders refused.
        Verdict::None => findings.warn(format!("_dmarc.{signer} has no record; publish \"v=DMARC1; p=none\"")),
        other => findings.warn(format!(
            "DMARC gives {} for mail from {hostname}; _dmarc.{signer} needs one valid record, without adkim=s",
            other.as_str()
        )),
    }
}

/// Returns the term of an SPF record that allows `client`.
pub(super) fn term_of(client: &IpAddr) -> String {
    format!("{}:{client}", if client.is_ipv4() { "ip4" } else { "ip6" })
}

/// Checks the DNS records of the keys.
pub(super) fn judge_records(ServiceKeys { keys, .. }: &ServiceKeys, findings: &mut Findings) {
    for key in keys {
        let name = &key.name;
        match (key.state, key.published) {
            (KeyState::Active, Some(true)) => findings.ok(format!("{name} has the DKIM key that signs")),
            (KeyState::Active, Some(false)) => {
                findings.fail(format!(
                    "{name} lacks the DKIM key that signs; `holdfast dkim show` says what to do"
                ));
            }
            (KeyState::Pending, Some(false)) => {
                findings.warn(format!("{name} lacks the new DKIM key; `holdfast dkim show` prints it"));
            }
            (KeyState::Retired, Some(false)) => {
                findings.warn(format!("{name} is gone, but waiting mail may need it; publish it again"));
            }
            (KeyState::Revoked, Some(true)) => findings.warn(format!("{name} has a revoked key; delete it")),
            (_, None) => findings.warn(format!("DNS gives no answer for {name}")),
            _ => {}
        }
    }
}

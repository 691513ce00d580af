//! Checks DKIM, SPF and DMARC of the operator's domains that have keys.
//!
//! SPF and DMARC only warn: a smarthost may send from other addresses, and DKIM alone passes DMARC.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_authentication::author::Author;
use holdfast_authentication::verdict::Verdict;
use holdfast_authentication::{dmarc, spf};
use holdfast_base::config::Config;
use holdfast_base::dns::sender_records::SenderRecords;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::{AdminClient, Target, reason_of};
use holdfast_control::admin::dkim::ShowDomainKeys;
use holdfast_control::admin::reason::Reason;
use holdfast_control::operations::dkim::ServiceKeys;
use holdfast_tenancy::dkim_keys::KeyState;

use super::finding::Findings;
use super::names::source_addresses;
use super::own_mail::{judge_records, term_of};

/// Asks this node for the domains' keys, if it is among the `running` ones.
pub(super) async fn keys(
    config: &Config,
    running: &BTreeMap<u64, String>,
) -> anyhow::Result<Vec<ServiceKeys>> {
    let mut all = Vec::new();
    let Some(admin) = running.get(&config.node.id) else { return Ok(all) };
    let call = Call::from(ShowDomainKeys { domain: None });
    let client = AdminClient::as_node(config)?;
    let result =
        client.call_each(Target::At(config.node.id, admin), &call, &mut |it| all.push(it.typed)).await;
    match result {
        // A node of an earlier version knows no such request.
        Err(why) if !matches!(reason_of(&why), Reason::NotOperator | Reason::UnknownVariant { .. }) => {
            Err(why)
        }
        _ => Ok(all),
    }
}

/// `egress` has this node's source addresses.
pub(super) async fn check(
    config: &Config,
    domains: anyhow::Result<Vec<ServiceKeys>>,
    egress: Option<&[IpAddr]>,
    findings: &mut Findings,
) {
    let domains = match domains {
        Ok(domains) => domains,
        Err(why) => return findings.warn(format!("the DKIM keys of your domains were not checked: {why:#}")),
    };
    let Ok(records) = SenderRecords::new(&config.dns) else { return };
    for keys in domains {
        let domain = &keys.domain;
        match &keys.why_unsigned {
            // The node defers what it should sign and cannot.
            Some(why) if keys.keys.iter().any(|key| key.state == KeyState::Active) => {
                findings
                    .fail(format!("mail from {domain} is deferred, because this node cannot sign it: {why}"));
            }
            Some(why) => findings.warn(format!("mail from {domain} leaves unsigned: {why}")),
            None => {}
        }
        judge_records(&keys, findings);
        if keys.keys.iter().any(|key| matches!(key.state, KeyState::Active | KeyState::Pending)) {
            check_spf(config, &records, domain, source_addresses(config, egress), findings).await;
            check_dmarc(&records, domain, findings).await;
        }
    }
}

async fn check_spf(
    config: &Config,
    records: &SenderRecords,
    domain: &str,
    addresses: &[IpAddr],
    findings: &mut Findings,
) {
    if addresses.is_empty() {
        findings
            .warn("SPF was not checked, because no source address is known; set [delivery] public_addresses");
    }
    let sender = &format!("postmaster@{domain}");
    for &client in addresses {
        let query = spf::Query { client, helo: &config.smtp.hostname, sender };
        match spf::check(&records.begin(), query).await.verdict {
            Verdict::Pass => findings.ok(format!("SPF of {domain} passes for {client}")),
            Verdict::None => findings.warn(format!(
                "{domain} has no SPF record; publish \"v=spf1 {} -all\", with all other senders of the domain too",
                Vec::from_iter(addresses.iter().map(term_of)).join(" ")
            )),
            Verdict::PermError => findings.warn(format!("SPF of {domain} is invalid; publish exactly one valid record")),
            Verdict::TempError => findings.warn(format!("DNS gives no answer for the SPF record of {domain}")),
            other => findings.warn(format!(
                "SPF of {domain} gives {} for {client}; add {} to its record, unless a smarthost sends for you",
                other.as_str(),
                term_of(&client)
            )),
        }
    }
}

async fn check_dmarc(records: &SenderRecords, domain: &str, findings: &mut Findings) {
    let author =
        Author::One { address: format!("postmaster@{domain}"), domain: domain.into(), is_alone: true };
    let signature = dmarc::Identifier { domain, verdict: Verdict::Pass };
    match dmarc::check(&records.begin(), &author, None, &[signature]).await.verdict {
        Verdict::Pass => findings.ok(format!("the DMARC record of {domain} is valid")),
        // A stricter policy would refuse the mail of the domain's other senders.
        Verdict::None => findings.warn(format!(
            "_dmarc.{domain} has no record, which large receivers demand; publish \"v=DMARC1; p=none\""
        )),
        other => findings.warn(format!(
            "DMARC gives {} for mail from {domain}; _dmarc.{domain} needs one valid record",
            other.as_str()
        )),
    }
}

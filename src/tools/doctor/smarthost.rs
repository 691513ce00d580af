//! Checks that customers can find and verify the host to which the panel tells them to send.

use holdfast_authentication::resolver::Resolver;
use holdfast_base::config::{Cloud, Config};
use holdfast_base::dns::sender_records::SenderRecords;
use holdfast_base::tls::certificate;
use holdfast_relay::receive::tls::is_for;

use super::finding::Findings;

pub(super) async fn check(config: &Config, findings: &mut Findings) {
    let config = &config.with_installed_certificates().unwrap_or_else(|_| config.clone());
    let Config { smtp, panel, dns, .. } = config;
    if !smtp.is_smarthost() {
        return;
    }
    if config.authentication.clouds.contains(&Cloud::Microsoft) {
        check_microsoft(config, findings).await;
    }
    let Some(name) = [&panel.smarthost].into_iter().chain(&panel.mx).find(|name| !name.is_empty()) else {
        return findings.warn("all customers send to one node; set [panel] smarthost to a name of all nodes");
    };
    for listener in smtp.listener.iter().filter(|listener| listener.customers) {
        let files = match &listener.tls_cert {
            Some(own) => vec![own],
            None => smtp.tls_cert.iter().chain(smtp.certificate.iter().map(|it| &it.cert)).collect(),
        };
        let mut leaves =
            files.iter().filter_map(|file| certificate::chain("tls_cert", file).ok()?.into_iter().next());
        let address = listener.address;
        let name = config.microsoft_smarthost().filter(|_| address.port() == 25).unwrap_or(name);
        match leaves.any(|leaf| is_for(&leaf, name)) {
            true => findings.ok(format!("{address} has a certificate for {name}")),
            // The topic ACME names the reason.
            false if config.acme.is_on() && listener.tls_cert.is_none() => {}
            false => findings.warn(format!(
                "{address} has no certificate for {name}, so customers cannot verify it; set tls_cert"
            )),
        }
    }
    let Ok(records) = SenderRecords::new(dns) else { return };
    let lookups = records.begin();
    let (v4, v6) = tokio::join!(lookups.addresses(name, false), lookups.addresses(name, true));
    match [v4, v6].into_iter().flatten().flatten().next() {
        Some(_) => findings.ok(format!("{name} has an address")),
        None => findings.warn(format!("DNS gives no address for {name}; publish those of the nodes")),
    }
}

/// Checks that Microsoft's connector does not lead to the port for incoming mail.
async fn check_microsoft(config: &Config, findings: &mut Findings) {
    let remedy = "give a listener for customers port 25 of a second address, and name it in [panel] microsoft_smarthost";
    let Some(name) = config.microsoft_smarthost() else {
        return findings.warn(format!("Microsoft 365 has no host to send to; {remedy}"));
    };
    let Ok(records) = SenderRecords::new(&config.dns) else { return };
    let lookups = records.begin();
    let own = lookups.addresses(name, false).await.unwrap_or_default();
    for mx in config.panel.mx.iter().chain([&config.smtp.hostname]) {
        if lookups.addresses(mx, false).await.is_ok_and(|all| all.iter().any(|it| own.contains(it))) {
            return findings.warn(format!("port 25 of {name} takes the incoming mail of {mx}; {remedy}"));
        }
    }
    match own.is_empty() {
        true => findings.warn(format!("DNS gives no address for {name}; {remedy}")),
        false if !config.smtp.listener.iter().any(|it| it.customers && it.address.port() == 25) => findings
            .warn(format!(
                "no listener for customers has port 25; unless a balancer leads {name} to one, {remedy}"
            )),
        false => findings.ok(format!("{name} has addresses of its own, for Microsoft 365")),
    }
}

//! Checks the keys and certificates.

use std::collections::BTreeMap;
use std::path::Path;

use holdfast_base::config::Config;
use holdfast_base::config::at_rest_key_file;
use holdfast_base::config::installed::Port;
use holdfast_base::tls::certificate::{Certificate, Expiry};
use holdfast_base::tls::raw_key::has_old_rsa_key;
use holdfast_base::tls::x509::X509;
use holdfast_control::operations::cluster_status::PeerView;
use holdfast_node::preflight;

use super::finding::Findings;

pub(super) fn check(config: &Config, findings: &mut Findings) {
    match preflight::read_files(config) {
        Ok(certificates) => check_certificates(config, &certificates, findings),
        Err(why) => findings.fail(format!("{why:#}")),
    }
    if let Some(why) = holdfast_node::at_rest_keys::why_lost(config) {
        findings.fail(why);
    } else if config.storage.key_file.as_os_str().is_empty() {
        let file = at_rest_key_file(config.node.id);
        findings.fail(format!(
            "waiting mail lies unencrypted on the disk. Beside the configuration file, run `(umask 027; openssl rand \
             -hex 32 >{file}; chown --reference=pki {file})`, keep a copy of that key, and restart the node"
        ));
    }
    for (file, why) in stale_files(config).unwrap_or_default() {
        findings.warn(format!(
            "{} is stale: {why}. The node would fall back on it if its data directory were lost; run \
             `holdfast install BUNDLE --replace-certificates` with the bundle from `pki rotate-ca`",
            file.display()
        ));
    }
}

/// Reports what the running node says of its certificate from ACME.
pub(super) fn check_acme(config: &Config, own: Option<&PeerView>, findings: &mut Findings) {
    let names = Vec::from_iter(config.public_names()).join(", ");
    match own.and_then(|view| view.acme.as_ref()) {
        Some(state) => {
            state.problem().iter().for_each(|problem| findings.fail(problem));
            state.warning().iter().for_each(|warning| findings.warn(warning));
            findings.else_ok(format!("the node has a certificate for {names}, and renews it"));
        }
        None if config.acme.is_on() => {
            findings.warn(format!("the running node will order a certificate for {names}"))
        }
        None => {}
    }
}

fn check_certificates(config: &Config, certificates: &[Certificate], findings: &mut Findings) {
    for certificate in certificates {
        match (certificate.warning(), certificate.expiry()) {
            (Some(why), Expiry::Expired) => findings.fail(why),
            (Some(why), _) => findings.warn(why),
            (None, _) => {}
        }
    }
    let is_weak = |it: &&Certificate| X509::read(&it.path).is_ok_and(|it| has_old_rsa_key(it.der()));
    for Certificate { setting, path, .. } in certificates.iter().filter(is_weak) {
        let remedy = if path.starts_with(&config.node.data_dir) {
            "delete this file and reload, and the node orders a new one"
        } else {
            "get a certificate for a new key"
        };
        findings.warn(format!("{setting}: {} has an RSA key of under 3,072 bits; {remedy}", path.display()));
    }
    let days = certificates.iter().map(Certificate::days_left).min().unwrap_or(0);
    findings.else_ok(format!("all keys fit their certificates; the first expires in {days} days"));
    let is_public = config.smtp.listen.iter().any(|address| !address.ip().is_loopback());
    match &config.smtp.tls_cert {
        None if is_public => findings.warn("senders cannot use STARTTLS; set [smtp] tls_cert and tls_key"),
        Some(cert) if is_public && *cert == config.cluster.cert && !config.acme.is_on() => {
            findings.warn(
                "senders cannot verify the cluster's own certificate; set [acme] directory, or [smtp] tls_cert to a public one",
            );
        }
        _ => {}
    }
}

/// Finds the files that the node file names, and that only work through their stand-ins.
fn stale_files(config: &Config) -> anyhow::Result<BTreeMap<&Path, String>> {
    let effective = config.with_installed_certificates()?;
    let mut stale = BTreeMap::new();
    let issuers = [X509::read_all(&effective.cluster.ca)?, X509::read_all(&effective.admin.ca)?].concat();
    for port in Port::ALL {
        let named = config.port_files(port);
        let used = effective.port_files(port);
        let then = X509::read_all(named.ca)?;
        let now = X509::read_all(used.ca)?;
        if let Some(retired) = then.iter().find(|authority| !now.contains(authority)) {
            stale.insert(named.ca, format!("it trusts the retired authority {}", retired.id()));
        } else if let Some(new) = now.iter().find(|authority| !then.contains(authority)) {
            stale.insert(named.ca, format!("it lacks the authority {}", new.id()));
        }
        if named.cert != used.cert {
            let certificate = X509::read(named.cert)?;
            if !issuers.iter().any(|issuer| certificate.is_signed_by(issuer)) {
                stale.insert(named.cert, "it is from a retired authority".into());
            }
        }
    }
    Ok(stale)
}

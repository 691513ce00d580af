//! Checks the keys and certificates, and whether the node's user may read them.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use holdfast_relay::config::installed::Port;
use holdfast_relay::config::{Config, secret_file};
use holdfast_relay::tls::certificate::{Certificate, Expiry};
use holdfast_relay::tls::x509::X509;

use super::finding::Findings;
use crate::node::preflight;

const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;

pub(super) fn check(config: &Config, file: &Path, findings: &mut Findings) {
    findings.about("keys");
    match preflight::read_files(config) {
        Ok(certificates) => check_certificates(config, &certificates, findings),
        Err(why) => findings.fail(format!("{why:#}")),
    }
    for (file, why) in stale_files(config).unwrap_or_default() {
        findings.warn(format!(
            "{} is stale: {why}. The node would fall back on it if its data directory were lost; run \
             `holdfast install BUNDLE --replace-certificates` with the bundle from `pki rotate-ca`",
            file.display()
        ));
    }
    findings.about("rights");
    for (setting, key) in config.tls_keys().into_iter().filter(|(_, key)| key.exists()) {
        secret_file::read(&setting, key).err().into_iter().for_each(|why| findings.warn(format!("{why:#}")));
    }
    // The owner of the data directory is the node's user. Root reads everything.
    let Some(owner) = config.node.data_dir.metadata().ok().filter(|owner| owner.uid() != 0) else {
        return findings.else_ok("the keys are private");
    };
    let mut config = config.clone();
    for path in config.paths().map(|path| path.as_path()).chain([file]) {
        if let Some(obstacle) = obstacle(path, &owner) {
            findings.fail(format!(
                "user {}, who owns the data directory, may not read {obstacle}; give group {} that right",
                owner.uid(),
                owner.gid()
            ));
        }
    }
    findings.else_ok(format!("the keys are private, and user {} can read its files", owner.uid()));
}

fn check_certificates(config: &Config, certificates: &[Certificate], findings: &mut Findings) {
    for certificate in certificates {
        match (certificate.warning(), certificate.expiry()) {
            (Some(why), Expiry::Expired) => findings.fail(why),
            (Some(why), _) => findings.warn(why),
            (None, _) => {}
        }
    }
    let days = certificates.iter().map(Certificate::days_left).min().unwrap_or(0);
    findings.else_ok(format!("all keys fit their certificates; the first expires in {days} days"));
    let is_public = config.smtp.listen.iter().any(|address| !address.ip().is_loopback());
    match &config.smtp.tls_cert {
        None if is_public => findings.warn("senders cannot use STARTTLS; set [smtp] tls_cert and tls_key"),
        Some(cert) if is_public && *cert == config.cluster.cert => {
            findings.warn(
                "senders cannot verify the cluster's own certificate; set [smtp] tls_cert to a public one",
            );
        }
        _ => {}
    }
}

/// Finds the files that the node file names, and that only work through their stand-ins.
fn stale_files(config: &Config) -> anyhow::Result<BTreeMap<&Path, String>> {
    let (effective, mut stale) = (config.with_installed_certificates()?, BTreeMap::new());
    let issuers = [X509::read_all(&effective.cluster.ca)?, X509::read_all(&effective.admin.ca)?].concat();
    for port in Port::ALL {
        let (named, used) = (config.port_files(port), effective.port_files(port));
        let (then, now) = (X509::read_all(named.ca)?, X509::read_all(used.ca)?);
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

/// Names `path`, or a directory above it, if its mode keeps the user and group of `owner` out.
fn obstacle(path: &Path, owner: &Metadata) -> Option<String> {
    let path = path.canonicalize().ok()?;
    let denies = |(depth, part): &(usize, &Path)| {
        part.metadata().is_ok_and(|found| {
            let shift = if found.uid() == owner.uid() {
                6
            } else if found.gid() == owner.gid() {
                3
            } else {
                0
            };
            (found.mode() >> shift) & (if *depth == 0 { READ } else { SEARCH }) == 0
        })
    };
    path.ancestors().enumerate().find(denies).map(|(_, part)| part.display().to_string())
}

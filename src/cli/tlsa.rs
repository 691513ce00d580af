//! `holdfast tls tlsa`: the TLSA records of a node's SMTP certificates, for DANE (RFC 7672).
//!
//! A DANE sender refuses a certificate that no record names, so the record of a new certificate
//! must be published well before its use.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_base::config::Config;
use holdfast_base::tls::certificate;
use holdfast_core::text::hex;
use holdfast_relay::deliver::host::resolve::published;
use holdfast_relay::deliver::tls::dane::DaneAnchors;
use holdfast_relay::receive::tls::is_for;
use rustls::pki_types::CertificateDer;

/// A certificate that clients see, or are to see.
struct PresentedCertificate {
    port: u16,
    name: String,
    chain: Vec<CertificateDer<'static>>,
    file: PathBuf,
}

/// One for each port and name.
fn shown(config: &Config, next: Option<&Path>) -> anyhow::Result<Vec<PresentedCertificate>> {
    let smtp = &config.smtp;
    let first = smtp.tls_cert.iter().map(|cert| ("smtp.tls_cert", cert));
    let own = first.chain(smtp.certificate.iter().map(|own| ("smtp.certificate", &own.cert)));
    let own: Vec<(&PathBuf, Vec<CertificateDer<'static>>)> = own
        .map(|(setting, file)| Ok((file, certificate::chain(setting, file)?)))
        .collect::<anyhow::Result<_>>()?;
    let is_public = |name: &String| !name.ends_with(".holdfast.internal"); // not as a peer
    let by_name = own.iter().flat_map(|(_, chain)| certificate::names(&chain[0])).filter(is_public);
    let names: BTreeSet<String> = by_name.chain([smtp.hostname.clone()]).collect();
    // As clients that look for this name see it: of several the first whose signatures they know.
    let seen = |port: u16, name: &str| {
        let mut seen: Vec<_> = own.iter().filter(|(_, chain)| is_for(&chain[0], name)).collect();
        if seen.is_empty() {
            seen.extend(own.first());
        }
        let shown = |(file, chain): &(&PathBuf, Vec<_>)| PresentedCertificate {
            port,
            name: name.into(),
            chain: chain.clone(),
            file: file.to_path_buf(),
        };
        seen.into_iter().map(shown).collect::<Vec<_>>()
    };
    // Who looks for our MX comes to port 25, wherever that is led to.
    let mut all: Vec<PresentedCertificate> = names.iter().flat_map(|name| seen(25, name)).collect();
    // By itself it is shown whatever a client looks for: that is one of its names.
    let by_itself = |port, setting: &str, file: &Path| {
        let chain = certificate::chain(setting, file)?;
        let names = certificate::names(&chain[0]).into_iter();
        let mut names: BTreeSet<String> = names.filter(is_public).collect();
        if names.is_empty() || is_for(&chain[0], &smtp.hostname) {
            names.insert(smtp.hostname.clone());
        }
        let shown = |name| PresentedCertificate { port, name, chain: chain.clone(), file: file.into() };
        anyhow::Ok(names.into_iter().map(shown).collect::<Vec<_>>())
    };
    for listener in &smtp.listener {
        match &listener.tls_cert {
            Some(file) => all.extend(by_itself(listener.address.port(), &listener.name, file)?),
            None => all.extend(seen(listener.address.port(), &smtp.hostname)),
        }
    }
    if let Some(file) = next {
        let mut next = by_itself(25, "--next", file)?;
        let chain = next[0].chain.clone();
        let names = certificate::names(&chain[0]);
        // The next certificate is shown for each of its names, and wherever it replaces a fallback
        // certificate with which it shares a name.
        let is_next = |old: &&PresentedCertificate| {
            let succeeds = || certificate::names(&old.chain[0]).iter().any(|name| names.contains(name));
            is_for(&chain[0], &old.name) || !is_for(&old.chain[0], &old.name) && succeeds()
        };
        let place = |shown: &PresentedCertificate| (shown.port, shown.name.clone());
        let places: BTreeSet<(u16, String)> = all.iter().filter(is_next).map(place).collect();
        let known: BTreeSet<(u16, String)> = next.iter().map(place).collect();
        next.extend(places.difference(&known).map(|(port, name)| PresentedCertificate {
            port: *port,
            name: name.clone(),
            chain: chain.clone(),
            file: file.into(),
        }));
        all.extend(next);
    }
    Ok(all)
}

/// Prints the `3 1 1` records, which name the key regardless of issuer and expiry. Returns false,
/// with a warning, if published records lack one or a look-up fails.
///
/// # Errors
/// If a certificate cannot be read.
pub(super) fn run(config: &Config, next: Option<&Path>) -> anyhow::Result<bool> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut is_good = true;
    for PresentedCertificate { port, name, chain, file } in shown(config, next)? {
        let digest = chain.first().and_then(certificate::key_digest);
        let digest = digest.with_context(|| format!("{}: no certificate", file.display()))?;
        let name = format!("_{port}._tcp.{name}.");
        println!("{name} IN TLSA 3 1 1 {}", hex(&digest));
        match runtime.block_on(published(&config.dns, &name)) {
            // Without any that can be used, senders look at none.
            Ok(records)
                if DaneAnchors::new(records.clone(), Vec::new()).is_none_or(|a| a.name_one_of(&chain)) => {}
            Ok(_) => {
                is_good = false;
                eprintln!(
                    "warning: TLSA records are published at {name}, and none that counts names {}: senders that use DANE wait until one does",
                    file.display()
                );
            }
            Err(why) => {
                is_good = false;
                eprintln!("what is published at {name} cannot be looked up: {why}");
            }
        }
    }
    Ok(is_good)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "files of the test's own")]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    /// Each certificate, including the next, has a record for each port and name that shows it.
    #[test]
    fn each_certificate_has_a_record_where_clients_see_it() {
        let dir = tempfile::tempdir().unwrap();
        for (file, names) in [
            ("first.crt", vec!["mx.example.com", "in.example.com"]),
            ("renewed.crt", vec!["mx.example.com"]),
            ("other.crt", vec!["mx.example.net", "*.example.org", "Mail.example.net"]),
            ("smarthost.crt", vec!["smarthost.example.com"]),
            ("next.crt", vec!["mx.example.com"]),
        ] {
            let names = names.into_iter().map(String::from).collect::<Vec<_>>();
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            let certificate = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
            std::fs::write(dir.path().join(file), certificate.pem()).unwrap();
        }
        let text = include_str!("../../config/reference.toml");
        let mut table: toml::Table = toml::from_str(text).unwrap();
        let smtp: toml::Table = toml::from_str(
            r#"
            hostname = "mx.example.com"
            postmaster = "postmaster@example.com"
            listen = ["127.0.0.1:2525"]
            tls_cert = "first.crt"
            tls_key = "key"
            certificate = [{ cert = "renewed.crt", key = "key" }, { cert = "other.crt", key = "key" }]
            [[listener]]
            name = "submission"
            address = "127.0.0.1:587"
            [[listener]]
            name = "smarthost"
            address = "127.0.0.1:465"
            tls_cert = "smarthost.crt"
            tls_key = "key"
            "#,
        )
        .unwrap();
        table.insert("smtp".into(), smtp.into());
        let file = dir.path().join("node.toml");
        std::fs::write(&file, toml::to_string(&table).unwrap()).unwrap();
        let config = Config::load(&file).unwrap();
        let shown = shown(&config, Some(&dir.path().join("next.crt"))).unwrap();
        let of = |shown: &PresentedCertificate| {
            let file = shown.file.file_name().unwrap().to_str().unwrap().to_owned();
            (shown.port, shown.name.clone(), file)
        };
        let found: Vec<(u16, String, String)> = shown.iter().map(of).collect();
        let expected = [
            (25, "in.example.com", "first.crt"),
            (25, "mail.example.net", "other.crt"),
            (25, "mx.example.com", "first.crt"),
            (25, "mx.example.com", "renewed.crt"),
            (25, "mx.example.net", "other.crt"),
            (587, "mx.example.com", "first.crt"),
            (587, "mx.example.com", "renewed.crt"),
            (465, "smarthost.example.com", "smarthost.crt"),
            (25, "mx.example.com", "next.crt"),
            (587, "mx.example.com", "next.crt"),
        ];
        assert_eq!(found, expected.map(|(port, name, file)| (port, name.into(), file.into())));
    }
}

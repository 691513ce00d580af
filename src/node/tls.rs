//! Loads this node's TLS identities, at the start and at each reload.
//!
//! An expired peer certificate holds back the start. An expired SMTP certificate, or a key that
//! everybody may read, is only a warning.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, bail};
use holdfast_base::config::{Config, secret_file};
use holdfast_base::tls::certificate::{Certificate, chain, key, key_digest};
use holdfast_base::{cause, clock};
use holdfast_cluster::{PeerTls, node_name};
use holdfast_core::text::hex;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use tokio_rustls::TlsAcceptor;

use super::certificate_store;

/// Loads this node's identity on the peer port, and lists all of its certificates.
///
/// # Errors
/// If a file cannot be read, or the peer certificate has expired. An expired certificate already
/// `in_use` passes, so that the others can still be renewed.
pub fn peer_tls(named: &Config, in_use: &[Certificate]) -> anyhow::Result<(PeerTls, Vec<Certificate>)> {
    let config = &named.with_installed_certificates()?;
    let c = &config.cluster;
    let own = chain("[cluster] cert", &c.cert)?;
    let mut certificates: Vec<Certificate> =
        Certificate::of("[cluster] cert", &c.cert, &own).into_iter().collect();
    let expiry = |list: &[Certificate]| list.first().map(|peer| peer.expires_unix_s);
    if let Some(error) = expiry_error(named).filter(|_| expiry(&certificates) != expiry(in_use)) {
        bail!(error);
    }
    let smtp = config.smtp.tls_cert.iter().map(|path| ("[smtp] tls_cert".to_string(), path));
    let listeners = config
        .smtp
        .listener
        .iter()
        .filter_map(|l| Some((format!("[[smtp.listener]] {} tls_cert", l.name), l.tls_cert.as_ref()?)));
    let by_name =
        config.smtp.certificate.iter().map(|own| ("[[smtp.certificate]] cert".to_string(), &own.cert));
    let admin = [("[admin] cert".to_string(), &config.admin.cert)];
    let panel = config.panel.tls_cert.iter().map(|path| ("[panel] tls_cert".to_string(), path));
    let client = Some(&config.delivery.client_cert).filter(|path| !path.as_os_str().is_empty());
    let client = client.map(|path| ("[delivery] client_cert".to_string(), path));
    for (setting, path) in smtp.chain(by_name).chain(listeners).chain(admin).chain(panel).chain(client) {
        certificates.extend(Certificate::of(&setting, path, &chain(&setting, path)?));
    }
    add_issuers_and_renewals(named, config, &mut certificates);
    certificates.iter().filter_map(Certificate::warning).for_each(|w| tracing::warn!("{w}"));
    warn_of_exposed_keys(config);
    // Expiry was handled above, so verify at a time when the certificate was valid.
    let expires = certificates.first().map_or(0, |own| own.expires_unix_s as u64);
    verify_peer_chain(config, &own, clock::unix_s().min(expires))?;
    let tls = PeerTls::new(chain("[cluster] ca", &c.ca)?, own, key("[cluster] key", &c.key)?)
        .with_context(|| format!("[cluster] cert = {}, key = {}", c.cert.display(), c.key.display()))?;
    Ok((tls, certificates))
}

/// Returns the SHA-256 of each public key in the SMTP certificates, in hexadecimal.
///
/// # Errors
/// If a file cannot be read.
pub(super) fn smtp_keys(config: &Config) -> anyhow::Result<BTreeSet<String>> {
    let smtp = config.with_installed_certificates()?.smtp;
    let by_name = smtp.certificate.iter().map(|own| &own.cert);
    let listeners = smtp.listener.iter().flat_map(|listener| &listener.tls_cert);
    let mut keys = BTreeSet::new();
    for path in smtp.tls_cert.iter().chain(by_name).chain(listeners) {
        keys.extend(chain("tls_cert", path)?.first().and_then(key_digest).map(|digest| hex(&digest)));
    }
    Ok(keys)
}

/// Returns the problem and its remedy if the peer certificate is readable and has expired.
pub(super) fn expiry_error(config: &Config) -> Option<String> {
    let path = config.with_installed_certificates().ok()?.cluster.cert;
    let days = -Certificate::of("[cluster] cert", &path, &chain("[cluster] cert", &path).ok()?)?.days_left();
    (days > 0).then(|| {
        format!(
            "[cluster] cert = {}: expired {} days ago; renew it with `holdfast pki renew --node {}` \
             on the machine that has ca.key",
            path.display(),
            days - 1,
            config.node.id
        )
    })
}

/// Adds the authority of each port's certificate, and the time at which it renews itself.
fn add_issuers_and_renewals(named: &Config, effective: &Config, certificates: &mut Vec<Certificate>) {
    // Loading the files reports an unreadable one, with the name of its setting.
    for own in certificate_store::ports(named).iter().flatten().filter(|own| !own.is_shared) {
        let files = effective.port_files(own.port);
        let section = own.port.section();
        for used in certificates.iter_mut().filter(|used| used.path == files.cert) {
            used.renews_unix_s = own.lasting_renewal();
        }
        if named.pki.self_renew && own.renews_until.is_none() {
            tracing::warn!(
                "[pki] self_renew: [{section}] cert has no successor; run `holdfast pki renew --all`"
            );
        }
        if let Some(issuer) = own.authorities.iter().find(|issuer| own.certificate.is_signed_by(issuer)) {
            let issuer = std::slice::from_ref(issuer.der());
            certificates.extend(Certificate::of(&format!("[{section}] ca"), files.ca, issuer));
        }
    }
}

/// Logs each TLS key that everybody may read. Refusing the key would stop a working node's mail.
fn warn_of_exposed_keys(config: &Config) {
    // Loading a key reports a missing file.
    for (setting, key) in config.tls_keys().into_iter().filter(|(_, key)| key.exists()) {
        if let Err(why) = secret_file::read(&setting, key) {
            tracing::warn!("{why:#}");
        }
    }
}

/// Verifies a chain as the peers will: it must name this node and lead to `[cluster] ca`.
fn verify_peer_chain(config: &Config, own: &[CertificateDer<'_>], at_unix_s: u64) -> anyhow::Result<()> {
    let c = &config.cluster;
    let id = config.node.id;
    let context = || format!("[cluster] cert = {}", c.cert.display());
    let leaf = own.first().with_context(context)?;
    let leaf = webpki::EndEntityCert::try_from(leaf).with_context(context)?;
    let name = rustls::pki_types::ServerName::try_from(node_name(id)).with_context(context)?;
    if leaf.verify_is_valid_for_subject_name(&name).is_err() {
        bail!("{}: is not the certificate of node {id}; it must carry the name {}", context(), node_name(id));
    }
    let authorities = chain("[cluster] ca", &c.ca)?;
    let anchors: Vec<_> = authorities
        .iter()
        .map(webpki::anchor_from_trusted_cert)
        .collect::<Result<_, _>>()
        .with_context(context)?;
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
    let at = rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(at_unix_s));
    let usage = webpki::KeyUsage::client_auth();
    leaf.verify_for_usage(algorithms, &anchors, &own[1..], at, usage, None, None)
        .map_err(|error| anyhow::Error::msg(cause::meaning(&error.to_string())))
        .with_context(|| format!("{}: not under [cluster] ca = {}", context(), c.ca.display()))?;
    Ok(())
}

/// Loads TLS for the admin port, which requires a client certificate from `[admin] ca`.
///
/// # Errors
/// If a file cannot be read.
pub fn admin_tls(config: &Config) -> anyhow::Result<TlsAcceptor> {
    let a = &config.with_installed_certificates()?.admin;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    for authority in chain("[admin] ca", &a.ca)? {
        roots.add(authority).with_context(|| format!("[admin] ca = {}", a.ca.display()))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build()?;
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain("[admin] cert", &a.cert)?, key("[admin] key", &a.key)?)
        .with_context(|| format!("[admin] cert = {}, key = {}", a.cert.display(), a.key.display()))?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Loads the authorities that delivery trusts in addition to the public ones.
///
/// # Errors
/// If the file cannot be read.
pub fn delivery_authorities(config: &Config) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let path = &config.delivery.ca;
    if path.as_os_str().is_empty() { Ok(Vec::new()) } else { chain("[delivery] ca", path) }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "files of the test's own")]
mod tests {
    use holdfast_base::tls::cluster_ca::{Authority, write_new};
    use holdfast_base::tls::x509::{Validity, X509};
    use holdfast_core::queue::tables::routes::TlsMin;

    use super::*;

    /// Returns the warnings of node 1 with a certificate of 825 days, of which `days` are left.
    fn load(days: i64) -> anyhow::Result<Vec<String>> {
        load_as(1, days, false)
    }

    fn load_as(node: u64, days: i64, other_authority: bool) -> anyhow::Result<Vec<String>> {
        let dir = tempfile::tempdir()?;
        let pki = dir.path().join("pki");
        std::fs::create_dir_all(&pki)?;
        let authority = Authority::create(&pki, "test")?;
        let (certificate, key) = authority.issue(vec![node_name(node)], "node", days)?;
        let fresh = X509::try_from(certificate)?;
        let until = clock::unix_s() as i64 + days * 86_400;
        let validity = Validity { from: until - 825 * 86_400, until };
        let certificate = authority.reissue(&fresh, &fresh.public_key(), validity)?.pem();
        if other_authority {
            std::fs::remove_file(pki.join("ca.crt"))?;
            std::fs::remove_file(pki.join("ca.key"))?;
            Authority::create(&pki, "other")?;
        }
        write_new(&pki.join("node-1.crt"), &certificate, 0o644)?;
        write_new(&pki.join("node-1.key"), &key, 0o600)?;
        let file = dir.path().join("node-1.toml");
        std::fs::write(&file, include_str!("../../config/node-1.toml"))?;
        Ok(peer_tls(&Config::load(&file)?, &[])?.1.iter().filter_map(Certificate::warning).collect())
    }

    #[test]
    fn an_expired_peer_certificate_is_named_and_an_old_one_warned_of() {
        let error = load(-3).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("node-1.crt") && error.contains("expired"), "{error}");
        // The same file serves all in this example, so there is a warning for each use.
        let warnings = load(10).unwrap();
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        for (warning, setting) in warnings.iter().zip(["[cluster] cert", "[smtp] tls_cert", "[admin] cert"]) {
            assert!(warning.starts_with(setting), "{warning}");
        }
        assert!(load(400).unwrap().is_empty());
    }

    /// Open peer connections keep working with the expired certificate.
    #[test]
    fn a_peer_certificate_that_expired_in_use_keeps_no_other_from_being_renewed() {
        let dir = tempfile::tempdir().unwrap();
        let pki = dir.path().join("pki");
        std::fs::create_dir_all(&pki).unwrap();
        let authority = Authority::create(&pki, "test").unwrap();
        let (certificate, key) = authority.issue(vec![node_name(1)], "node-1", -3).unwrap();
        write_new(&pki.join("node-1.crt"), &certificate, 0o644).unwrap();
        write_new(&pki.join("node-1.key"), &key, 0o600).unwrap();
        let file = dir.path().join("node-1.toml");
        std::fs::write(&file, include_str!("../../config/node-1.toml")).unwrap();
        let config = Config::load(&file).unwrap();
        let own = chain("[cluster] cert", &config.cluster.cert).unwrap();
        let in_use = Certificate::of("[cluster] cert", &config.cluster.cert, &own).unwrap();
        let another = Certificate { expires_unix_s: in_use.expires_unix_s - 1, ..in_use.clone() };
        assert!(peer_tls(&config, &[another]).is_err() && peer_tls(&config, &[in_use]).is_ok());
    }

    /// Most senders verify no certificate, so mail still arrives.
    #[test]
    fn an_expired_certificate_for_mail_stops_no_start() {
        let dir = tempfile::tempdir().unwrap();
        let pki = dir.path().join("pki");
        std::fs::create_dir_all(&pki).unwrap();
        let authority = Authority::create(&pki, "test").unwrap();
        for (name, days) in [("node-1", 400), ("mail", -3)] {
            let (certificate, key) = authority.issue(vec![node_name(1)], name, days).unwrap();
            write_new(&pki.join(format!("{name}.crt")), &certificate, 0o644).unwrap();
            write_new(&pki.join(format!("{name}.key")), &key, 0o600).unwrap();
        }
        let text = include_str!("../../config/node-1.toml");
        let text = text.replace("tls_cert = \"pki/node-1.", "tls_cert = \"pki/mail.");
        let file = dir.path().join("node-1.toml");
        std::fs::write(&file, text.replace("tls_key = \"pki/node-1.", "tls_key = \"pki/mail.")).unwrap();
        let config = Config::load(&file).unwrap();
        let warnings: Vec<String> =
            peer_tls(&config, &[]).unwrap().1.iter().filter_map(Certificate::warning).collect();
        assert!(warnings.len() == 1 && warnings[0].contains("mail.crt: has expired"), "{warnings:?}");
        let files = (config.smtp.tls_cert.as_deref().unwrap(), config.smtp.tls_key.as_deref().unwrap());
        assert!(holdfast_relay::receive::tls::acceptor(&[files], false, TlsMin::Tls12).unwrap().is_some());
    }

    /// Peers would refuse it, but only when they connect again.
    #[test]
    fn a_peer_certificate_of_another_node_or_authority_is_refused_at_once() {
        let error = load_as(2, 400, false).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("not the certificate of node 1"), "{error}");
        let error = load_as(1, 400, true).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("not under [cluster] ca"), "{error}");
    }
}

//! Validates the certificates that operators send, and installs them in the data directory.
//!
//! Each write replaces one file atomically, and the node can start after any of them:
//!
//! | file | rule |
//! | --- | --- |
//! | identity | a new key is in the same file as its certificate |
//! | authorities | the issuer of the node's own certificate cannot be retired |
//! | successors | each is validated again before use; one for another key or issuer is ignored |
//!
//! These are `cluster.pem`, `cluster-ca.crt` and `cluster-successors.crt` in `DATA_DIR/pki/`, and
//! the same with `admin` if `[admin]` names other files. They are not encrypted. The identity also
//! stands in for any other setting that names the same file. `status --json` shows the paths in
//! use.
//!
//! A node with `self_renew` warns while it has no successor, and before the last one expires. One
//! that was down when a change was due makes it at its next start.
//!
//! An installed file counts only while the file that it replaces is unchanged. So a certificate can
//! be installed by hand: for a new host name, from another PKI, on an older version, or if
//! `DATA_DIR/pki/` is lost. Move the node's old files away from `ca.key`, because `pki node` never
//! overwrites one. Run `holdfast pki node 1 --host mx1.example.org --dir pki`, and copy the
//! certificate, the key and `ca.crt` to the node, which loads them within ten seconds.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::config::installed::{Port, header};
use holdfast_base::tls::certificate::date;
use holdfast_base::tls::cluster_ca::is_endorsed;
use holdfast_base::tls::pem_file;
use holdfast_base::tls::x509::{Validity, X509, bundle};
use holdfast_cluster::node_name;
use holdfast_control::operations::pki::{NodePki, PkiRequest, PortPki, SUCCESSORS_MAX};
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::UnixTime;

/// Carries out operators' requests on the files of one node.
#[derive(Default)]
pub(super) struct CertificateStore {
    /// The key that waits for its certificate.
    new_key: Option<KeyPair>,
}

impl CertificateStore {
    /// Carries out a request, and returns the state of the files after it.
    pub(super) fn answer(&mut self, config: &Config, request: &PkiRequest) -> anyhow::Result<NodePki> {
        match request {
            PkiRequest::Status => {}
            PkiRequest::NewKey if self.new_key.is_some() => {}
            PkiRequest::NewKey => self.new_key = Some(KeyPair::generate()?),
            PkiRequest::Install { port, certificate, successors } => {
                self.install(config, *port, certificate, successors)?;
            }
            PkiRequest::Trust { authority, endorsement } => trust(config, authority, endorsement)?,
            PkiRequest::Retire { authority } => retire(config, authority)?,
        }
        Ok(NodePki {
            ports: ports(config)?,
            self_renew: config.pki.self_renew,
            new_key: self.new_key.as_ref().map(KeyPair::subject_public_key_info),
            ..NodePki::default()
        })
    }

    fn install(
        &mut self,
        config: &Config,
        port: Port,
        new: &X509,
        successors: &[X509],
    ) -> anyhow::Result<()> {
        let port = if config.admin.cert == config.cluster.cert { Port::Cluster } else { port };
        let own = Identity::read(config, port)?;
        let public_key = new.public_key();
        let new_key = self.new_key.as_ref().filter(|key| key.subject_public_key_info() == public_key);
        ensure!(
            new_key.is_some() || public_key == own.certificate.public_key(),
            "the certificate is not for this node's key; run the command again"
        );
        own.verify(new, clock::unix_s() as i64)?;
        ensure!(successors.is_empty() || config.pki.self_renew, "successors need [pki] self_renew = true");
        ensure!(successors.len() <= SUCCESSORS_MAX, "more than {SUCCESSORS_MAX} successors");
        for next in successors {
            ensure!(next.public_key() == public_key, "a successor is for another key");
            own.verify(next, next.validity().until).context("a successor")?;
        }
        // The series begins with `new`, for a clock that jumps ahead and is then corrected.
        pem_file::replace(
            &config.installed_files(port).successors,
            &(new.pem() + &bundle(successors)),
            0o600,
        )?;
        own.replace(new, new_key)?;
        if new_key.is_some() {
            self.new_key = None;
        }
        tracing::info!("[{}] cert was renewed until {}", port.section(), date(new.validity().until));
        Ok(())
    }
}

/// The certificate that a port's files hold now.
struct Identity<'a> {
    config: &'a Config,
    port: Port,
    certificate: X509,
    /// The authorities that may issue it.
    issuers: Vec<X509>,
}

impl Identity<'_> {
    fn read(config: &Config, port: Port) -> anyhow::Result<Identity<'_>> {
        let effective = config.with_installed_certificates()?;
        let mut issuers = X509::read_all(&effective.cluster.ca)?;
        if port == Port::Admin {
            issuers.extend(X509::read_all(&effective.admin.ca)?);
        }
        Ok(Identity { config, port, certificate: X509::read(effective.port_files(port).cert)?, issuers })
    }

    /// Verifies a replacement as peers and operators would at `at_unix_s`.
    fn verify(&self, new: &X509, at_unix_s: i64) -> anyhow::Result<()> {
        let id = self.config.node.id;
        let validity = new.validity();
        ensure!(new.has_name(&node_name(id)), "the certificate is not that of node {id}");
        if !validity.contains(at_unix_s) {
            let from = date(validity.from);
            let until = date(validity.until);
            let now = date(at_unix_s);
            bail!("the certificate is valid from {from} to {until}, but this node's clock says {now}");
        }
        let anchors = self.issuers.iter().map(|issuer| webpki::anchor_from_trusted_cert(issuer.der()));
        let anchors: Vec<_> = anchors.collect::<Result<_, _>>()?;
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at_unix_s.max(0) as u64));
        let leaf = webpki::EndEntityCert::try_from(new.der())?;
        for usage in [webpki::KeyUsage::client_auth(), webpki::KeyUsage::server_auth()] {
            leaf.verify_for_usage(algorithms, &anchors, &[], at, usage, None, None)
                .with_context(|| format!("the certificate is not under [{}] ca", self.port.section()))?;
        }
        Ok(())
    }

    /// Installs a verified certificate. A key from the node file is not copied.
    fn replace(&self, new: &X509, new_key: Option<&KeyPair>) -> anyhow::Result<()> {
        let Identity { config, port, .. } = *self;
        let file = config.installed_files(port).identity;
        let key = match new_key {
            Some(key) => key.serialize_pem(),
            None if config.with_installed_certificates()?.port_files(port).key == file => {
                let text = pem_file::read(&file)?;
                text[text.find("-----BEGIN PRIVATE KEY").context("the installed key is missing")?..].into()
            }
            None => String::new(),
        };
        pem_file::replace(&file, &(header(config.port_files(port).cert)? + &new.pem() + &key), 0o600)
    }

    /// Returns the usable certificates that were signed in advance, earliest first.
    fn series(&self) -> Vec<X509> {
        if !self.config.pki.self_renew {
            return Vec::new();
        }
        // A missing or damaged file leaves the node without successors, which it warns of.
        let mut series =
            X509::read_all(&self.config.installed_files(self.port).successors).unwrap_or_default();
        let public_key = self.certificate.public_key();
        series.retain(|next| {
            next.public_key() == public_key && self.verify(next, next.validity().until).is_ok()
        });
        series
    }

    /// Returns the expiry of the last successor that follows without a gap.
    fn renews_until(&self) -> Option<i64> {
        let own = self.certificate.validity().until;
        let extend = |end: i64, next: Validity| if next.contains(end) { next.until } else { end };
        Some(self.series().iter().map(X509::validity).fold(own, extend)).filter(|end| *end > own)
    }
}

/// Reads the state of both ports.
pub(super) fn ports(config: &Config) -> anyhow::Result<Vec<PortPki>> {
    let effective = config.with_installed_certificates()?;
    let read = |port| {
        let own = Identity::read(config, port)?;
        Ok(PortPki {
            port,
            renews_until: own.renews_until(),
            certificate: own.certificate,
            is_shared: port == Port::Admin && config.admin.cert == config.cluster.cert,
            authorities: X509::read_all(effective.port_files(port).ca)?,
        })
    };
    Port::ALL.into_iter().map(read).collect()
}

fn set_authorities(config: &Config, port: Port, authorities: &[X509]) -> anyhow::Result<()> {
    let text = header(config.port_files(port).ca)? + &bundle(authorities);
    pem_file::replace(&config.installed_files(port).ca, &text, 0o600)?;
    let ids: Vec<String> = authorities.iter().map(X509::id).collect();
    tracing::info!("[{}] ca is now authority {}", port.section(), ids.join(" and "));
    Ok(())
}

fn trust(config: &Config, next: &X509, endorsement: &X509) -> anyhow::Result<()> {
    webpki::anchor_from_trusted_cert(next.der()).context("the new authority is unusable")?;
    let mut ports = ports(config)?;
    ports.retain(|port| port.authorities.iter().any(|trusted| is_endorsed(next, endorsement, trusted)));
    ensure!(!ports.is_empty() && next.is_signed_by(next), "no trusted authority has endorsed {}", next.id());
    for mut port in ports.into_iter().filter(|port| !port.trusts(next)) {
        port.authorities.push(next.clone());
        set_authorities(config, port.port, &port.authorities)?;
    }
    Ok(())
}

fn retire(config: &Config, old: &X509) -> anyhow::Result<()> {
    let mut ports = ports(config)?;
    let effective = config.with_installed_certificates()?;
    for port in Port::ALL {
        let is_needed = X509::read_all(effective.port_files(port).cert)?.iter().any(|c| c.is_signed_by(old));
        ensure!(!is_needed, "[{}] cert is still from authority {}", port.section(), old.id());
    }
    ports.retain(|port| port.trusts(old));
    for port in &mut ports {
        port.authorities.retain(|trusted| trusted.public_key() != old.public_key());
        ensure!(!port.authorities.is_empty(), "[{}] ca has no other authority", port.port.section());
    }
    ports.iter().try_for_each(|port| set_authorities(config, port.port, &port.authorities))
}

/// Returns true if a certificate is valid and has more than a third of its time left.
fn is_fresh(validity: Validity, now: i64) -> bool {
    (validity.from..validity.renewal_due()).contains(&now)
}

/// Returns the position in `series` of the best replacement for `current`, which is not fresh.
fn successor(current: Validity, series: &[Validity], now: i64) -> Option<usize> {
    let is_better =
        |next: &Validity| next.contains(now) && (next.until > current.until || now < current.from);
    let fresh = series.iter().position(|next| is_better(next) && is_fresh(*next, now));
    fresh.or_else(|| series.iter().rposition(is_better))
}

/// Changes to a successor on each port with a third of its time left. Returns true if it did.
pub(super) fn self_renew(config: &Config) -> bool {
    let renew = |port: Port| {
        let own = Identity::read(config, port)?;
        let now = clock::unix_s() as i64;
        let current = own.certificate.validity();
        if is_fresh(current, now) {
            return Ok(false);
        }
        let series = own.series();
        let dates: Vec<Validity> = series.iter().map(X509::validity).collect();
        let Some(at) = successor(current, &dates, now) else { return Ok(false) };
        own.replace(&series[at], None)?;
        tracing::info!("[{}] cert renewed itself until {}", port.section(), date(dates[at].until));
        anyhow::Ok(true)
    };
    let logged = |port: Port| {
        renew(port).inspect_err(|e| tracing::warn!("[{}] cert cannot renew itself: {e:#}", port.section()))
    };
    config.pki.self_renew && Port::ALL.map(|port| logged(port).unwrap_or(false)).contains(&true)
}

#[cfg(test)]
mod tests;

//! Finds the certificates that `pki renew` and `pki rotate-ca` installed in `DATA_DIR/pki/`.
//!
//! A node usually cannot write the files that its node file names, and may share them with other
//! nodes. An installed file therefore stands in for such a file. Its first line has the digest of
//! the file that it replaces, so it stops counting once an operator changes that file.
//!
//! A certificate from ACME stands in for `[smtp] tls_cert`, and brings its key along. One that an
//! earlier version stored without a key counts only while both are for the same key.

use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::node_file::Config;
use super::smtp::CertificateFiles;
use crate::tls::x509::X509;
use crate::tls::{certificate, pem_file};

/// A port with mutual TLS, named after its section of the node file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Port {
    /// The peer port.
    Cluster,
    /// The operators' port.
    Admin,
}

impl Port {
    /// Both ports.
    pub const ALL: [Port; 2] = [Port::Cluster, Port::Admin];

    /// Returns the section's name.
    pub fn section(self) -> &'static str {
        match self {
            Port::Cluster => "cluster",
            Port::Admin => "admin",
        }
    }
}

/// The TLS files of a port.
pub struct PortFiles<'a> {
    /// The trusted authorities.
    pub ca: &'a Path,
    /// The node's certificate.
    pub cert: &'a Path,
    /// The node's key.
    pub key: &'a Path,
}

/// The paths of a port's installed files, which need not exist.
pub struct InstalledFiles {
    /// Stands in for `ca`.
    pub ca: PathBuf,
    /// Stands in for `cert`, and for `key` if it holds a key.
    pub identity: PathBuf,
    /// The certificates that were signed in advance.
    pub successors: PathBuf,
}

/// Returns the first line of a file that stands in for `configured`.
///
/// # Errors
/// If `configured` cannot be read.
pub fn header(configured: &Path) -> anyhow::Result<String> {
    let sum = digest(&SHA256, pem_file::read(configured)?.as_bytes());
    Ok(format!("# Replaces the file with SHA-256 {}\n", data_encoding::HEXLOWER.encode(sum.as_ref())))
}

/// Returns the text of `installed` if it stands in for `configured`.
fn stand_in(installed: &Path, configured: &Path) -> anyhow::Result<Option<String>> {
    let Some(text) = pem_file::read_optional(installed)? else { return Ok(None) };
    Ok(text.starts_with(&header(configured)?).then_some(text))
}

impl Config {
    /// Returns the files that the section of `port` names.
    pub fn port_files(&self, port: Port) -> PortFiles<'_> {
        let Config { cluster, admin, .. } = self;
        match port {
            Port::Cluster => PortFiles { ca: &cluster.ca, cert: &cluster.cert, key: &cluster.key },
            Port::Admin => PortFiles { ca: &admin.ca, cert: &admin.cert, key: &admin.key },
        }
    }

    /// Returns the installed files of `port`. Ports that share a file also share its stand-in.
    pub fn installed_files(&self, port: Port) -> InstalledFiles {
        let path = |is_shared: bool, suffix: &str| {
            let owner = if is_shared { Port::Cluster } else { port };
            self.node.data_dir.join(format!("pki/{}{suffix}", owner.section()))
        };
        let shares_cert = self.admin.cert == self.cluster.cert;
        InstalledFiles {
            ca: path(self.admin.ca == self.cluster.ca, "-ca.crt"),
            identity: path(shares_cert, ".pem"),
            successors: path(shares_cert, "-successors.crt"),
        }
    }

    /// Returns these settings with the paths of the certificates and keys that the node uses.
    ///
    /// # Errors
    /// If an installed file, or the file that it replaces, cannot be read.
    pub fn with_installed_certificates(&self) -> anyhow::Result<Config> {
        let mut effective = self.clone();
        for port in Port::ALL {
            let named = self.port_files(port);
            let installed = self.installed_files(port);
            if stand_in(&installed.ca, named.ca)?.is_some() {
                match port {
                    Port::Cluster => effective.cluster.ca = installed.ca,
                    Port::Admin => effective.admin.ca = installed.ca,
                }
            }
            let Some(text) = stand_in(&installed.identity, named.cert)? else { continue };
            for (cert, key) in effective.identities().into_iter().filter(|(cert, _)| *cert == named.cert) {
                cert.clone_from(&installed.identity);
                if text.contains("PRIVATE KEY-----") {
                    key.clone_from(&installed.identity);
                }
            }
        }
        if self.acme.is_on() {
            effective.use_acme_certificates();
        }
        Ok(effective)
    }

    fn use_acme_certificates(&mut self) {
        let [main, rsa] = self.acme_certificate_files();
        let public_key = |file: &Path| X509::read(file).ok().map(|certificate| certificate.public_key());
        let has_key = |file: &Path| public_key(file).is_some() && certificate::key("", file).is_ok();
        if has_key(&main) {
            self.smtp.tls_key = Some(main.clone());
            self.smtp.tls_cert = Some(main);
        } else if public_key(&main)
            .is_some_and(|own| self.smtp.tls_cert.as_deref().and_then(public_key) == Some(own))
        {
            self.smtp.tls_cert = Some(main);
        }
        if has_key(&rsa) && !self.smtp.certificate.iter().any(|it| it.cert == rsa) {
            self.smtp.certificate.push(CertificateFiles { cert: rsa.clone(), key: rsa });
        }
    }

    /// Returns the paths of the certificate from ACME and of the one for RSA, which need not exist.
    pub fn acme_certificate_files(&self) -> [PathBuf; 2] {
        ["pki/acme.crt", "pki/acme-rsa.crt"].map(|name| self.node.data_dir.join(name))
    }

    /// Lists every pair of certificate and key.
    fn identities(&mut self) -> Vec<(&mut PathBuf, &mut PathBuf)> {
        let Config { cluster, admin, smtp, panel, .. } = self;
        let mut pairs = vec![(&mut cluster.cert, &mut cluster.key), (&mut admin.cert, &mut admin.key)];
        pairs.extend(smtp.tls_cert.as_mut().zip(smtp.tls_key.as_mut()));
        pairs.extend(smtp.certificate.iter_mut().map(|own| (&mut own.cert, &mut own.key)));
        pairs.extend(smtp.listener.iter_mut().filter_map(|l| l.tls_cert.as_mut().zip(l.tls_key.as_mut())));
        pairs.extend(panel.tls_cert.as_mut().zip(panel.tls_key.as_mut()));
        pairs
    }
}

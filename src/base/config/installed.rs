//! Finds the certificates that `pki renew` and `pki rotate-ca` installed in `DATA_DIR/pki/`.
//!
//! A node usually cannot write the files that its node file names, and may share them with other
//! nodes. An installed file therefore stands in for such a file. Its first line has the digest of
//! the file that it replaces, so it stops counting once an operator changes that file.
//!
//! A certificate from ACME stands in for `[smtp] tls_cert` while both are for the same key.

use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::node_file::Config;
use crate::tls::pem_file;
use crate::tls::x509::X509;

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
        if let Some(named) = effective.smtp.tls_cert.as_mut().filter(|_| self.acme.is_on()) {
            let key = |file: &Path| X509::read(file).ok().map(|certificate| certificate.public_key());
            let ordered = self.acme_certificate_file();
            if key(&ordered).is_some_and(|own| key(named) == Some(own)) {
                *named = ordered;
            }
        }
        Ok(effective)
    }

    /// Returns the path of the certificate from ACME, which need not exist.
    pub fn acme_certificate_file(&self) -> PathBuf {
        self.node.data_dir.join("pki/acme.crt")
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

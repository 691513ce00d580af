//! The cluster's certificate authority, which issues the certificates of nodes and operators.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the key files")]

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use holdfast_cluster::node_name;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::certificate::OPERATOR_NAME;
use crate::clock;

/// Validity of node and operator certificates.
const VALID_DAYS: i64 = 825;

/// The authority whose key is `ca.key`.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

fn valid_for(params: &mut CertificateParams, days: i64) {
    // Backdated, because clocks differ.
    let date = |offset_days: i64| {
        use chrono::Datelike;
        let day = clock::wall() + chrono::TimeDelta::days(offset_days);
        rcgen::date_time_ymd(day.year(), day.month() as u8, day.day() as u8)
    };
    params.not_before = date(-1 + days.min(0) * 2);
    params.not_after = date(days);
}

/// Writes a new file, and never overwrites an existing file.
///
/// # Errors
/// If it exists, or the system refuses.
pub fn write_new(path: &Path, contents: &str, mode: u32) -> anyhow::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .with_context(|| format!("writing {}", path.display()))?;
    file.write_all(contents.as_bytes()).with_context(|| format!("writing {}", path.display()))
}

impl Authority {
    /// Makes an authority and writes `ca.crt` and `ca.key`.
    ///
    /// # Errors
    /// If the files exist or cannot be written.
    pub fn create(dir: &Path, cluster: &str) -> anyhow::Result<Authority> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, format!("Holdfast cluster {cluster}"));
        valid_for(&mut params, 10 * 365);
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        write_new(&dir.join("ca.crt"), &certificate.pem(), 0o644)?;
        write_new(&dir.join("ca.key"), &key.serialize_pem(), 0o600)?;
        Ok(Authority { issuer: Issuer::new(params, key) })
    }

    /// Opens the authority that [`Authority::create`] wrote.
    ///
    /// # Errors
    /// If its files cannot be read.
    pub fn open(dir: &Path) -> anyhow::Result<Authority> {
        let read = |name: &str| {
            let path = dir.join(name);
            std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))
        };
        let key = KeyPair::from_pem(&read("ca.key")?).with_context(|| format!("{}/ca.key", dir.display()))?;
        let issuer = Issuer::from_ca_cert_pem(&read("ca.crt")?, key);
        Ok(Authority { issuer: issuer.with_context(|| format!("{}/ca.crt", dir.display()))? })
    }

    /// Returns a new certificate and its key, both in PEM.
    pub(crate) fn issue(
        &self,
        names: Vec<String>,
        common_name: &str,
        days: i64,
    ) -> anyhow::Result<(String, String)> {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        valid_for(&mut params, days);
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// Writes `node-ID.crt` and `node-ID.key`, for the peer and admin ports and initially for SMTP.
    ///
    /// # Errors
    /// If the files exist or cannot be written.
    pub fn node(&self, dir: &Path, id: u64, host: &str) -> anyhow::Result<()> {
        let (certificate, key) =
            self.issue(vec![node_name(id), host.into()], &format!("node {id}"), VALID_DAYS)?;
        write_new(&dir.join(format!("node-{id}.crt")), &certificate, 0o644)?;
        write_new(&dir.join(format!("node-{id}.key")), &key, 0o600)
    }

    /// Writes `operator.pem`: certificate and key of the operator.
    ///
    /// # Errors
    /// If the file exists or cannot be written.
    pub fn operator(&self, dir: &Path) -> anyhow::Result<()> {
        let (certificate, key) = self.issue(vec![OPERATOR_NAME.into()], "operator", VALID_DAYS)?;
        write_new(&dir.join("operator.pem"), &format!("{certificate}{key}"), 0o600)
    }
}

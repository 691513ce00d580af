//! The cluster's certificate authority, which issues the certificates of nodes and operators.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the key files")]

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use holdfast_cluster::node_name;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use x509_parser::prelude::GeneralName;

use super::certificate::OPERATOR_NAME;
use super::pem_file;
use super::x509::{Validity, X509};
use crate::clock;

/// Validity of node and operator certificates.
pub const VALID_DAYS: i64 = 825;
/// The file beside `ca.crt` that keeps the certificates of replaced authorities.
pub const RETIRED_FILE: &str = "retired-ca.crt";

const DAY_S: i64 = 86_400;
const AUTHORITY_DAYS: i64 = 10 * 365;
/// The name in the certificate by which an authority endorses the key of the next one.
const ENDORSEMENT_NAME: &str = "next-authority.holdfast.internal";

/// An authority with its key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: X509,
}

/// Returns a period of `lifetime_s` from now. A negative lifetime gives an expired period.
fn from_now(lifetime_s: i64) -> Validity {
    Validity::starting(clock::unix_s() as i64 + 2 * lifetime_s.min(0), lifetime_s.abs())
}

fn set_validity(params: &mut CertificateParams, validity: Validity) {
    let date = |unix_s: i64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_s.max(0) as u64);
    params.not_before = date(validity.from);
    params.not_after = date(validity.until);
}

/// Shortens a lifetime by 1/64 for each node before `id`, so that nodes do not expire together.
pub fn spread(lifetime_s: i64, id: u64) -> i64 {
    lifetime_s - lifetime_s * (id.saturating_sub(1) % 16) as i64 / 64
}

/// Returns true if `endorsement` was made by [`Authority::endorse`] of `trusted` for `next`.
pub fn is_endorsed(next: &X509, endorsement: &X509, trusted: &X509) -> bool {
    endorsement.names() == [ENDORSEMENT_NAME]
        && endorsement.public_key() == next.public_key()
        && endorsement.is_signed_by(trusted)
}

/// Returns parameters with the subject and the alternative names of `certificate`.
fn subject_of(certificate: &X509) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(certificate.names())?;
    let parsed = certificate.parsed();
    for name in parsed.subject_alternative_name()?.iter().flat_map(|names| &names.value.general_names) {
        match *name {
            GeneralName::URI(uri) => params.subject_alt_names.push(SanType::URI(uri.try_into()?)),
            GeneralName::RFC822Name(to) => params.subject_alt_names.push(SanType::Rfc822Name(to.try_into()?)),
            _ => {}
        }
    }
    params.distinguished_name = rcgen::DistinguishedName::new();
    for attribute in parsed.subject().iter_attributes() {
        let oid: Vec<u64> = attribute.attr_type().iter().context("unsupported subject")?.collect();
        params.distinguished_name.push(DnType::from_oid(&oid), attribute.as_str()?);
    }
    Ok(params)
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
        let authority = Authority::generate(cluster)?;
        write_new(&dir.join("ca.crt"), &authority.certificate.pem(), 0o644)?;
        write_new(&dir.join("ca.key"), &authority.key_pem(), 0o600)?;
        Ok(authority)
    }

    /// Makes an authority in memory.
    pub fn generate(name: &str) -> anyhow::Result<Authority> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, format!("Holdfast cluster {name}"));
        set_validity(&mut params, from_now(AUTHORITY_DAYS * DAY_S));
        let key = KeyPair::generate()?;
        let certificate = X509::from_der(params.self_signed(&key)?.der())?;
        Ok(Authority { issuer: Issuer::new(params, key), certificate })
    }

    /// Opens the authority whose key is `ca.key`. During a rotation `ca.crt` also holds another.
    ///
    /// # Errors
    /// If its files cannot be read, or do not belong together.
    pub fn open(dir: &Path) -> anyhow::Result<Authority> {
        Authority::read(&dir.join("ca.crt"), &dir.join("ca.key"))
    }

    /// Reads a key, and finds its certificate among those in another file or the same.
    pub fn read(certificates: &Path, key_file: &Path) -> anyhow::Result<Authority> {
        let key =
            KeyPair::from_pem(&pem_file::read(key_file)?).with_context(|| key_file.display().to_string())?;
        let public_key = key.subject_public_key_info();
        let certificate = X509::read_all(certificates)?.into_iter().find(|c| c.public_key() == public_key);
        let certificate = certificate.with_context(|| {
            format!("{} is not the key of an authority in {}", key_file.display(), certificates.display())
        })?;
        let issuer = Issuer::from_ca_cert_der(certificate.der(), key);
        Ok(Authority { issuer: issuer.with_context(|| certificates.display().to_string())?, certificate })
    }

    /// Returns the authority's own certificate.
    pub fn certificate(&self) -> &X509 {
        &self.certificate
    }

    /// Returns the authority's private key.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Signs a certificate for TLS clients and servers. `public_key` is a SubjectPublicKeyInfo.
    fn sign(
        &self,
        mut params: CertificateParams,
        public_key: &[u8],
        validity: Validity,
    ) -> anyhow::Result<X509> {
        // Both key identifiers, which strict verifiers demand (RFC 5280 §4.2.1.1 and §4.2.1.2).
        params.use_authority_key_identifier_extension = true;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        set_validity(&mut params, validity);
        // The default serial number derives from the key, which a renewal may keep.
        let mut serial = [0x40; 16];
        aws_lc_rs::rand::fill(&mut serial[1..]).ok().context("the system gives no random numbers")?;
        params.serial_number.get_or_insert_with(|| serial.to_vec().into());
        X509::from_der(params.signed_by(&SubjectPublicKeyInfo::from_der(public_key)?, &self.issuer)?.der())
    }

    /// Returns a certificate with the subject and names in `params`, and its new key, both in PEM.
    ///
    /// # Errors
    /// If `params` cannot be encoded.
    pub fn issue_with(&self, params: CertificateParams, days: i64) -> anyhow::Result<(String, String)> {
        let key = KeyPair::generate()?;
        let certificate = self.sign(params, &key.subject_public_key_info(), from_now(days * DAY_S))?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// Returns a new certificate and its key, both in PEM.
    pub fn issue(
        &self,
        names: Vec<String>,
        common_name: &str,
        days: i64,
    ) -> anyhow::Result<(String, String)> {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        self.issue_with(params, days)
    }

    /// Signs a certificate with the subject and names of `old`, whose origin the caller has checked.
    ///
    /// # Errors
    /// If the subject or the key is of an unsupported kind.
    pub fn reissue(&self, old: &X509, public_key: &[u8], validity: Validity) -> anyhow::Result<X509> {
        self.sign(subject_of(old)?, public_key, validity)
    }

    /// As [`Authority::reissue`], with `host` as a further name.
    ///
    /// # Errors
    /// If `host` is no name, or the subject or the key is of an unsupported kind.
    pub fn reissue_at(
        &self,
        old: &X509,
        host: Option<&str>,
        public_key: &[u8],
        validity: Validity,
    ) -> anyhow::Result<X509> {
        let mut params = subject_of(old)?;
        let added = CertificateParams::new(Vec::from_iter(host.map(String::from)))?;
        params.subject_alt_names.extend(added.subject_alt_names);
        self.sign(params, public_key, validity)
    }

    /// Certifies that `next` succeeds this authority. Nodes trust a new authority only with this.
    ///
    /// # Errors
    /// If its key is of an unsupported kind.
    pub fn endorse(&self, next: &X509) -> anyhow::Result<X509> {
        let mut params = CertificateParams::new(vec![ENDORSEMENT_NAME.to_string()])?;
        params.distinguished_name.push(DnType::CommonName, "next authority");
        self.sign(params, &next.public_key(), next.validity())
    }

    /// Returns a node's certificate and key, both in PEM. `alias` is the panel's host.
    pub fn issue_node(&self, id: u64, host: &str, alias: Option<&str>) -> anyhow::Result<(String, String)> {
        let mut names = vec![node_name(id), host.into()];
        names.extend(alias.filter(|alias| *alias != host).map(String::from));
        self.issue(names, &format!("node {id}"), spread(VALID_DAYS, id))
    }

    /// Writes `node-ID.crt` and `node-ID.key`, for the peer and admin ports and initially for SMTP.
    ///
    /// # Errors
    /// If the files exist or cannot be written.
    pub fn node(&self, dir: &Path, id: u64, host: &str) -> anyhow::Result<()> {
        self.node_with_alias(dir, id, host, None)
    }

    /// As [`Authority::node`], with a certificate that is also valid for `alias`.
    pub fn node_with_alias(
        &self,
        dir: &Path,
        id: u64,
        host: &str,
        alias: Option<&str>,
    ) -> anyhow::Result<()> {
        let (certificate, key) = self.issue_node(id, host, alias)?;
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

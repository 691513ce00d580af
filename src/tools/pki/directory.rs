//! The authority's directory on the operator's machine, and the operators' files in it.

use std::path::PathBuf;

use anyhow::{Context, bail};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::tls::cluster_ca::{Authority, RETIRED_FILE, VALID_DAYS};
use holdfast_base::tls::operator::Operator;
use holdfast_base::tls::pem_file;
use holdfast_base::tls::x509::X509;
use holdfast_control::operations::pki::NodePki;

use super::event::{Event, Progress};

/// The local files that the `pki` commands work with.
pub struct Directory {
    /// The directory with `ca.crt` and `ca.key`.
    pub path: PathBuf,
    /// The node file of any member.
    pub config: Config,
    /// The path of that file.
    pub config_file: PathBuf,
    /// The certificate and key of the operator who runs the command.
    pub identity: PathBuf,
}

/// A file with an operator's certificate and key.
pub struct OperatorFile {
    pub path: PathBuf,
    pub operator: Operator,
    pub certificate: X509,
}

/// An authority with its predecessors, whose certificates it may replace.
pub(super) struct Signer {
    pub(super) authority: Authority,
    retired: Vec<X509>,
}

impl Signer {
    /// Returns true if this authority or a predecessor issued `certificate`.
    pub(super) fn may_replace(&self, certificate: &X509) -> bool {
        self.retired
            .iter()
            .chain([self.authority.certificate()])
            .any(|issuer| certificate.is_signed_by(issuer))
    }
}

impl OperatorFile {
    fn read(path: PathBuf) -> Option<OperatorFile> {
        let text = pem_file::read(&path).ok().filter(|text| text.contains("PRIVATE KEY-----"))?;
        let certificate = X509::try_from(text).ok()?;
        Some(OperatorFile { path, operator: Operator::of(certificate.der())?, certificate })
    }

    /// Replaces certificate and key. The first time of issue is kept, so a revocation still holds.
    pub(super) fn renew(
        &self,
        signer: &Signer,
        nodes: &[NodePki],
        progress: Progress<'_>,
    ) -> anyhow::Result<()> {
        let OperatorFile { path, operator, .. } = self;
        let (certificate, key) =
            signer.authority.issue(operator.certificate_names(), &operator.name, VALID_DAYS)?;
        pem_file::replace(path, &format!("{certificate}{key}"), 0o600)?;
        progress(Event::Operator {
            name: operator.name.clone(),
            role: operator.role.to_string(),
            file: path.clone(),
            revoked: nodes.iter().any(|node| node.has_revoked(operator)),
            expires_unix_s: X509::try_from(certificate)?.validity().until,
        });
        Ok(())
    }
}

impl Directory {
    /// Reads the certificates in one of the directory's files; none if it is missing.
    pub fn certificates(&self, name: &str) -> anyhow::Result<Vec<X509>> {
        let path = self.path.join(name);
        let text = pem_file::read_optional(&path)?.unwrap_or_default();
        X509::parse_all(&text).with_context(|| path.display().to_string())
    }

    /// Opens the authority whose key is `ca.key`.
    pub(super) fn signer(&self) -> anyhow::Result<Signer> {
        if matches!(self.path.join("ca.key").try_exists(), Ok(false)) {
            bail!(
                "{} has no ca.key: name the directory with the authority's key with --dir",
                self.path.display()
            );
        }
        Ok(Signer { authority: Authority::open(&self.path)?, retired: self.certificates(RETIRED_FILE)? })
    }

    /// Lists the identity in use, then the other readable operators' files in the directory.
    pub fn operators(&self) -> Vec<OperatorFile> {
        let own = self.identity.canonicalize().ok();
        let mut paths: Vec<_> =
            self.path.read_dir().into_iter().flatten().flatten().map(|e| e.path()).collect();
        paths.retain(|path| {
            path.extension().is_some_and(|end| end == "pem") && path.canonicalize().ok() != own
        });
        paths.sort();
        paths.insert(0, self.identity.clone());
        paths.into_iter().filter_map(OperatorFile::read).collect()
    }

    /// Renews the identity in use if at most a third of its time is left. Returns true if it did.
    pub(super) fn renew_identity(&self, signer: &Signer, progress: Progress<'_>) -> anyhow::Result<bool> {
        let Some(own) = OperatorFile::read(self.identity.clone()) else { return Ok(false) };
        let is_due = own.certificate.validity().renewal_due() <= clock::unix_s() as i64;
        if !is_due || !signer.may_replace(&own.certificate) {
            return Ok(false);
        }
        own.renew(signer, &[], progress).map(|()| true)
    }

    /// Updates `node-ID.crt`, if the directory has it and it is for the key of `current`.
    pub(super) fn update_copy(&self, id: u64, current: &X509, progress: Progress<'_>) {
        let path = self.path.join(format!("node-{id}.crt"));
        let text = pem_file::read(&path).ok().filter(|text| !text.contains("PRIVATE KEY-----"));
        let copy = text.and_then(|text| X509::try_from(text).ok());
        if copy.is_some_and(|copy| copy != *current && copy.public_key() == current.public_key())
            && let Err(e) = pem_file::replace(&path, &current.pem(), 0o644)
        {
            progress(Event::Note { text: format!("the local copy stays as it was: {e:#}") });
        }
    }
}

//! Signs a statement with the node's cluster key, and checks such a signature.
//!
//! A certificate must have been valid when the statement was made. Later renewal or expiry does not
//! affect a receipt.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use holdfast_base::config::Config;
use holdfast_base::tls::certificate;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde::Serialize;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::receipt::{Answer, Inquiry};
use super::statement::{Statement, Time};

/// The files of a node's cluster identity. They are read for each signature, which follows renewals.
#[derive(Clone, Debug)]
pub struct Signer {
    pub(super) ca: PathBuf,
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
}

impl Signer {
    /// Takes the files from `[cluster]`.
    pub fn of(config: &Config) -> Signer {
        let cluster = &config.cluster;
        Signer { ca: cluster.ca.clone(), cert: cluster.cert.clone(), key: cluster.key.clone() }
    }

    /// Signs this node's `statement` as its answer to `inquiry`.
    ///
    /// # Errors
    /// If the files are unreadable, expired, or do not belong together.
    pub fn sign(&self, inquiry: &Inquiry, statement: Statement) -> anyhow::Result<Answer> {
        self.sign_as(statement, &|answer| answer.signed_bytes(inquiry))
    }

    /// Signs the bytes that `message` makes of the answer.
    pub(super) fn sign_as(
        &self,
        statement: Statement,
        message: &dyn Fn(&Answer) -> Vec<u8>,
    ) -> anyhow::Result<Answer> {
        let mut chain = certificate::chain("[cluster] cert", &self.cert)?;
        let authorities = certificate::chain("[cluster] ca", &self.ca)?;
        let authority = issuer(&chain, &authorities, statement.made_at)
            .with_context(|| format!("[cluster] cert = {}", self.cert.display()))?;
        chain.push(authority.clone());
        let provider = default_provider();
        let key = provider.key_provider.load_private_key(certificate::key("[cluster] key", &self.key)?)?;
        let schemes = provider.signature_verification_algorithms.supported_schemes();
        let signer = key.choose_scheme(&schemes).context("[cluster] key cannot sign")?;
        let certificates = chain.iter().map(|der| BASE64.encode(der)).collect();
        let mut answer = Answer { statement, certificates, signature: String::new() };
        answer.signature = BASE64.encode(&signer.sign(&message(&answer))?);
        check_bytes(&message(&answer), "receipt", &answer, &authorities)
            .context("[cluster] cert and key do not belong together")?;
        Ok(answer)
    }
}

/// The name and digest of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fingerprint {
    /// The subject's common name.
    pub name: String,
    /// The SHA-256 of the certificate, in hexadecimal.
    pub sha256: String,
}

impl Fingerprint {
    pub(super) fn of(der: &CertificateDer<'_>) -> Fingerprint {
        let name = X509Certificate::from_der(der).ok().and_then(|(_, parsed)| {
            parsed.subject().iter_common_name().next()?.as_str().ok().map(String::from)
        });
        Fingerprint { name: name.unwrap_or_default(), sha256: HEXLOWER.encode(digest(&SHA256, der).as_ref()) }
    }
}

/// Decodes the certificates of `answer`, unverified.
pub(super) fn chain_of(answer: &Answer) -> Vec<CertificateDer<'static>> {
    answer.certificates.iter().map(|text| BASE64.decode(text.as_bytes()).unwrap_or_default().into()).collect()
}

/// Checks that the node named in `answer` signed it. Returns the authority that vouches for the node.
pub(super) fn check(
    inquiry: &Inquiry,
    answer: &Answer,
    trusted: &[CertificateDer<'static>],
) -> anyhow::Result<Fingerprint> {
    check_bytes(&answer.signed_bytes(inquiry), "receipt", answer, trusted)
}

/// Does the same for a signature over `message`, which is a `document` in words.
pub(super) fn check_bytes(
    message: &[u8],
    document: &str,
    answer: &Answer,
    trusted: &[CertificateDer<'static>],
) -> anyhow::Result<Fingerprint> {
    let node = answer.statement.node;
    let chain = chain_of(answer);
    let changed = || format!("the signature of node {node} does not match: the {document} was changed");
    let leaf =
        chain.first().and_then(|der| webpki::EndEntityCert::try_from(der).ok()).with_context(changed)?;
    let signature = BASE64.decode(answer.signature.as_bytes()).ok();
    let signature =
        signature.filter(|bytes| BASE64.encode(bytes) == answer.signature).with_context(changed)?;
    let algorithms = default_provider().signature_verification_algorithms.all;
    ensure!(
        algorithms.iter().any(|each| leaf.verify_signature(*each, message, &signature).is_ok()),
        changed()
    );
    let name = ServerName::try_from(holdfast_cluster::node_name(node))?;
    ensure!(
        leaf.verify_is_valid_for_subject_name(&name).is_ok(),
        "the statement of node {node} is signed with a certificate that is not that node's"
    );
    let authority = issuer(&chain, trusted, answer.statement.made_at);
    Ok(Fingerprint::of(authority.with_context(|| format!("the certificate of node {node}"))?))
}

/// Finds the authority under which `chain`, which is not empty, was valid at `time`.
fn issuer<'a>(
    chain: &[CertificateDer<'static>],
    authorities: &'a [CertificateDer<'static>],
    time: Time,
) -> anyhow::Result<&'a CertificateDer<'static>> {
    let leaf = webpki::EndEntityCert::try_from(&chain[0])?;
    let algorithms = default_provider().signature_verification_algorithms.all;
    let at = UnixTime::since_unix_epoch(Duration::from_millis(time.0));
    let mut error = anyhow!(
        "not issued by a trusted authority; give the one that was in use on {}, from ca.crt or retired-ca.crt",
        time.date()
    );
    for authority in authorities {
        let Ok(anchor) = webpki::anchor_from_trusted_cert(authority) else { continue };
        let usage = webpki::KeyUsage::client_auth();
        match leaf.verify_for_usage(algorithms, &[anchor], &chain[1..], at, usage, None, None) {
            Ok(_) => return Ok(authority),
            Err(webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. }) => {
                error = anyhow!("not valid at the time of signing, {time}");
            }
            Err(_) => {}
        }
    }
    Err(error)
}

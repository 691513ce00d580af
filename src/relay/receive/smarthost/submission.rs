//! One outgoing message of a customer: its missing fields, its last check, and its signature.
//!
//! The body is hashed piece by piece. The signature goes into the envelope's prefix.

use std::sync::Arc;

use chrono::DateTime;
use holdfast_authentication::author::{self, Author};
use holdfast_authentication::dkim::{self, BodyHasher, Signer, Verifier};
use holdfast_authentication::header::Header;
use holdfast_authentication::verdict::Verdict;
use holdfast_core::queue::message::{Envelope, TlsRequest};
use holdfast_core::queue::outgoing::Outgoing;

use super::gate::Smarthost;
use crate::clock;
use crate::receive::transaction::Transaction;
use crate::tenancy::dkim_keys::DkimKeys;
use crate::tenancy::sending::denial::Denial;
use crate::tenancy::sending::grant::{Applicant, Grant, Rights, domain_of};

/// The field in which Microsoft names the sending tenant.
const TENANT_FIELD: &str = "X-MS-Exchange-CrossTenant-Id";
/// Greatest age of a cloud's signed `Date`, which bounds the time for a replay.
const CLOUD_AGE_MAX_S: u64 = 3 * 86_400;
/// Longest address of an author (RFC 5321 §4.5.3.1).
const AUTHOR_BYTES_MAX: usize = 320;

/// Returns the `Date` and `Message-ID` fields that `fields` lack (RFC 6409 §8.2, §8.3).
pub(crate) fn missing_fields(fields: &[u8], message_id: &str) -> String {
    let header = Header::parse(fields);
    let date = (!header.has("Date")).then(|| format!("Date: {}\r\n", clock::rfc5322(clock::unix_s())));
    let id = (!header.has("Message-ID")).then(|| format!("Message-ID: {message_id}\r\n"));
    date.into_iter().chain(id).collect()
}

/// Returns the value of a field that occurs exactly once.
fn only_value(header: &Header<'_>, name: &str) -> Option<String> {
    let mut values = header.values(name);
    let value = values.next().filter(|_| values.next().is_none())?;
    Some(String::from_utf8_lossy(value.trim_ascii()).to_ascii_lowercase())
}

/// A message while it arrives.
pub(crate) struct Submission {
    smarthost: Arc<Smarthost>,
    /// The header without our `Received`.
    fields: Vec<u8>,
    author: Option<String>,
    body: BodyHasher,
    /// Set for a client in a cloud.
    verifier: Option<Verifier>,
}

/// A message that may be accepted.
pub(crate) struct Submitted {
    pub(crate) outgoing: Outgoing,
    /// Our `DKIM-Signature`; empty if the message is not ours to sign.
    field: Vec<u8>,
    requires_tls: bool,
}

impl Submission {
    pub(crate) fn new(smarthost: Arc<Smarthost>, fields: &[u8], is_from_cloud: bool) -> Submission {
        let header = Header::parse(fields);
        let author = match author::find(header.values("From")) {
            Author::One { address, is_alone: true, .. } if address.len() <= AUTHOR_BYTES_MAX => Some(address),
            _ => None,
        };
        let verifier =
            is_from_cloud.then(|| Verifier::new(&header, author.as_deref().map(domain_of), clock::unix_s()));
        Submission { smarthost, fields: fields.into(), author, body: BodyHasher::new(), verifier }
    }

    /// Takes the next bytes of the body.
    pub(crate) fn absorb(&mut self, body: &[u8]) {
        self.body.update(body);
        self.verifier.iter_mut().for_each(|verifier| verifier.update(body));
    }

    /// Checks the message against the present rights, and signs it.
    pub(crate) async fn finish(
        self,
        applicant: Applicant<'_>,
        transaction: &Transaction,
    ) -> Result<Submitted, Denial> {
        let Submission { smarthost, fields, author, body, verifier } = self;
        let signatures = match verifier {
            Some(verifier) => verifier.finish(&smarthost.records.begin()).await,
            None => Vec::new(),
        };
        let header = Header::parse(&fields);
        let [tenant, date] =
            [TENANT_FIELD, "Date"].map(|name| applicant.cloud.and_then(|_| only_value(&header, name)));
        let applicant = Applicant { tenant: tenant.as_deref(), ..applicant };
        let sender = transaction.sender.0.as_ref().map(ToString::to_string);
        let named = sender.as_deref().or(author.as_deref());
        // Without a login or a domain no customer is known, so none is told.
        if named.is_none() && applicant.user.is_none() {
            return Err(Denial::NoAuthor);
        }
        let (credential, Grant { outgoing, key, requires_tls }) =
            smarthost.decide(applicant, named, |rights| {
                if rights.credential.kind.cloud().is_some() {
                    check_tenant(rights, applicant, date.as_deref(), &signatures)?;
                }
                let author = author.as_deref().ok_or(Denial::NoAuthor)?;
                Ok((
                    rights.credential.clone(),
                    rights.message(sender.as_deref(), author, transaction.recipients.len())?,
                ))
            })?;
        let Some((key, author)) = key.zip(author.clone()) else {
            return Ok(Submitted { outgoing, field: Vec::new(), requires_tls });
        };
        let (keeper, owner) =
            (smarthost.clone(), DkimKeys::of_customer(&credential.customer, domain_of(&author)));
        let sign = move || {
            let signer = Signer {
                key: &*keeper.signing.open(&owner, &key)?,
                domain: domain_of(&author),
                selector: &key.selector,
            };
            signer
                .sign(&Header::parse(&fields), &body.finish(), clock::unix_s())
                .map_err(|why| why.to_string())
        };
        match holdfast_cluster::blocking(sign).await.map_err(|_| Denial::Unsure)? {
            Ok(field) => Ok(Submitted { outgoing, field, requires_tls }),
            Err(why) => {
                smarthost.intake.note_signing_failure(why);
                smarthost.note(Denial::CannotSign, Some(&credential), applicant, named);
                Err(Denial::CannotSign)
            }
        }
    }
}

/// Checks that a cloud's message is the tenant's own, because all tenants share its addresses.
fn check_tenant(
    rights: &Rights<'_>,
    applicant: Applicant<'_>,
    date: Option<&str>,
    signatures: &[dkim::Outcome],
) -> Result<(), Denial> {
    let written = date.and_then(|date| DateTime::parse_from_rfc2822(date).ok());
    let is_recent =
        written.is_some_and(|it| it.timestamp().abs_diff(clock::unix_s() as i64) <= CLOUD_AGE_MAX_S);
    let mut denial = Denial::NotOfTenant;
    if is_recent && applicant.is_tenant_of(rights.credential) {
        for signature in signatures.iter().filter(|it| it.covers_date) {
            match signature.verdict {
                Verdict::Pass if rights.owns(&signature.domain)? => return Ok(()),
                Verdict::TempError if rights.owns(&signature.domain)? => denial = Denial::Unsure,
                _ => {}
            }
        }
    }
    Err(denial)
}

impl Submitted {
    /// Marks `envelope` as outgoing, and gives it the signature.
    pub(crate) fn mark(&self, envelope: &mut Envelope) {
        let extensions = &mut envelope.extensions;
        // The customer chose the recipients, and so their MX hosts.
        extensions.guarded = true;
        extensions.tls = match extensions.tls {
            tls if !self.requires_tls => tls,
            tls if tls.is_required() => TlsRequest::Strict,
            _ => TlsRequest::Encrypted,
        };
        extensions
            .submitter
            .iter_mut()
            .for_each(|it| it.user = Some(self.outgoing.account.credential.clone()));
        extensions.tagged.prefix.clone_from(&self.field);
        extensions.tagged.outgoing = Some(Box::new(self.outgoing.clone()));
    }
}

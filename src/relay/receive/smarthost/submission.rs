//! One outgoing message of a customer: its last check, its sender, and its signature.
//!
//! The body is hashed piece by piece. The signature goes into the envelope's prefix.
//!
//! A cloud's mail must come from an address in the cloud's SPF record, and have a valid signature
//! of one of the credential's domains that covers a recent `Date`. Microsoft's must also have the
//! tenant's id in `X-MS-Exchange-CrossTenant-Id`. That id and the address suffice for its mail with
//! the null sender or a foreign From, which is deferred if two customers have entered the id.

use std::sync::Arc;

use chrono::DateTime;
use holdfast_authentication::author::{self, Author, organizational_domain};
use holdfast_authentication::dkim::{self, BodyHasher, Signer, Verifier};
use holdfast_authentication::header::Header;
use holdfast_authentication::verdict::Verdict;
use holdfast_base::clock;
use holdfast_core::queue::message::{Envelope, TlsRequest};
use holdfast_core::queue::outgoing::Outgoing;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::dkim_keys::DkimKeys;
use holdfast_tenancy::sending::applicant::Applicant;
use holdfast_tenancy::sending::denial::Denial;
use holdfast_tenancy::sending::grant::{Claim, Grant, Rights, domain_of};
use holdfast_tenancy::sending::srs::Srs;
use holdfast_tenancy::tls_partner;

use super::borrowing::UnderWay;
use super::gate::Smarthost;
use super::provenance::{self, Arrival};
use crate::receive::transaction::Transaction;

/// The field in which Microsoft names the sending tenant.
const TENANT_FIELD: &str = "X-MS-Exchange-CrossTenant-Id";
/// Greatest age of a cloud's signed `Date`, which bounds the time for a replay.
const CLOUD_AGE_MAX_S: u64 = 3 * 86_400;
/// Longest address of an author (RFC 5321 §4.5.3.1).
const AUTHOR_BYTES_MAX: usize = 320;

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
    /// True if From lies in the service's own organization.
    poses_as_service: bool,
    /// Set then, and for a client in a cloud.
    verifier: Option<Verifier>,
}

/// A message that may be accepted.
pub(crate) struct Submitted {
    pub(crate) outgoing: Outgoing,
    /// Our `DKIM-Signature`; empty if the message is not ours to sign.
    field: Vec<u8>,
    requires_tls: bool,
    /// The SRS address that replaces the envelope sender.
    rewritten: Option<Mailbox>,
    _under_way: Option<UnderWay>,
}

impl Submission {
    pub(crate) fn new(smarthost: Arc<Smarthost>, fields: &[u8], is_from_cloud: bool) -> Submission {
        let header = Header::parse(fields);
        let author = match author::find(header.values("From")) {
            Author::One { address, is_alone: true, .. } if address.len() <= AUTHOR_BYTES_MAX => Some(address),
            _ => None,
        };
        let poses_as_service =
            provenance::poses_as(&header, &[&smarthost.signing.domain, &smarthost.srs_host]);
        let verifier = (is_from_cloud || poses_as_service)
            .then(|| Verifier::new(&header, author.as_deref().map(domain_of), clock::unix_s()));
        Submission {
            smarthost,
            fields: fields.into(),
            author,
            body: BodyHasher::new(),
            poses_as_service,
            verifier,
        }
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
        let Submission { smarthost, fields, author, body, poses_as_service, verifier } = self;
        let signatures = match verifier {
            Some(verifier) => verifier.finish(&smarthost.records.begin()).await,
            None => Vec::new(),
        };
        let header = Header::parse(&fields);
        let [tenant, date] =
            [TENANT_FIELD, "Date"].map(|name| applicant.cloud.and_then(|_| only_value(&header, name)));
        let applicant = Applicant { tenant: tenant.as_deref(), ..applicant };
        let sender = transaction.sender.0.as_ref().map(ToString::to_string);
        let sender = sender.as_deref();
        let author = author.as_deref();
        let ours = &smarthost.signing.domain;
        let signers = || signatures.iter().filter(|it| it.verdict == Verdict::Pass).map(|it| &*it.domain);
        let telling = provenance::telling_domains(&header);
        let helo = transaction.helo.0.to_ascii_lowercase();
        let named = sender.or(author);
        let domains = named.map(domain_of).into_iter().chain(telling.iter().map(String::as_str));
        let domains = &Vec::from_iter(domains.chain(signers()).chain([&*helo]));
        let claim =
            Claim { sender, author, is_unproven: false, domains, recipients: transaction.recipients.len() };
        let arrival = Arrival::of(&fields, ours);
        let (credential, grant, rewritten) = smarthost.decide(applicant, claim, |rights| {
            let is_own = author.map_or(Ok(None), |it| rights.proven(domain_of(it)))?.is_some();
            let mut is_unproven = arrival.as_ref().is_some_and(|arrival| {
                if is_own {
                    author.is_some_and(|it| arrival.doubts_author(domain_of(it)))
                } else {
                    // A forged sender would pass SPF from here on, and use up the limits of the real one.
                    sender.is_some_and(|it| arrival.doubts_sender(domain_of(it)))
                }
            });
            if let Some(sender) = sender.filter(|_| is_own && !provenance::is_first_hand(&header)) {
                is_unproven |= rights.proven(domain_of(sender))?.is_none();
            }
            if rights.credential.kind.cloud().is_some() {
                // Microsoft's reports and forwards lack the domain's signature, and get none from us.
                let is_named =
                    rights.credential.tenant.is_some() && applicant.is_tenant_of(rights.credential);
                match check_tenant(rights, applicant, date.as_deref(), &signatures) {
                    Err(Denial::NotOfTenant) if is_named && (sender.is_none() || !is_own) => {
                        // Anybody can enter a tenant's id, so it must be one customer's alone.
                        if applicant
                            .rivals(rights.view)?
                            .iter()
                            .any(|it| it.customer != rights.credential.customer)
                        {
                            return Err(Denial::SharedAddress);
                        }
                        is_unproven = true
                    }
                    checked => checked?,
                }
            }
            let grant = rights.message(Claim { is_unproven, ..claim })?;
            let is_aligned = |signer: &str| {
                author.is_some_and(|it| organizational_domain(domain_of(it)) == organizational_domain(signer))
            };
            // Our own notices get forwarded too.
            if poses_as_service && grant.key.is_none() && !signers().any(is_aligned) {
                let is_unsure =
                    signatures.iter().any(|it| is_aligned(&it.domain) && it.verdict == Verdict::TempError);
                return Err(if is_unsure { Denial::Unsure } else { Denial::ServiceAuthor });
            }
            let is_partner = |other: &Mailbox| {
                let outgoing = Some(&grant.outgoing);
                tls_partner::of_sender(rights.view.queue(), &transaction.sender, outgoing, other.domain())
                    .is_some()
            };
            let rewrite = |it| {
                let mut parties = transaction.recipients.iter().map(|to| &to.mailbox).chain([it]);
                Srs::of(rights.view)
                    .ok_or(Denial::Unsure)?
                    .rewrite(it, &smarthost.srs_host, parties.any(is_partner))
                    .ok_or(Denial::UnfitSender)
            };
            let rewritten =
                transaction.sender.0.as_ref().filter(|_| grant.rewrites).map(rewrite).transpose()?;
            Ok((rights.credential.clone(), grant, rewritten))
        })?;
        let Grant { outgoing, limits, key, requires_tls, .. } = grant;
        let room =
            smarthost.borrower.make_room(&smarthost.intake, &outgoing, limits, claim.recipients as u32);
        let _under_way = room.await.map_err(Denial::OverLimit).inspect_err(|denial| {
            smarthost.note(*denial, Some(&credential), applicant, named);
        })?;
        let unsigned = Submitted { outgoing, field: Vec::new(), requires_tls, rewritten, _under_way };
        let Some((domain, key)) = key else { return Ok(unsigned) };
        let keeper = smarthost.clone();
        let owner = DkimKeys::of_customer(&credential.customer, &domain);
        let sign = move || {
            let signer = Signer {
                key: &*keeper.signing.open(&owner, &key)?,
                domain: &domain,
                selector: &key.selector,
            };
            signer
                .sign(&Header::parse(&fields), &body.finish(), clock::unix_s())
                .map_err(|why| why.to_string())
        };
        match holdfast_cluster::blocking(sign).await.map_err(|_| Denial::Unsure)? {
            Ok(field) => Ok(Submitted { field, ..unsigned }),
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
                Verdict::Pass if rights.proven(&signature.domain)?.is_some() => return Ok(()),
                Verdict::TempError if rights.proven(&signature.domain)?.is_some() => denial = Denial::Unsure,
                _ => {}
            }
        }
    }
    Err(denial)
}

impl Submitted {
    /// Marks `envelope` as outgoing, and gives it the signature.
    pub(crate) fn mark(&self, envelope: &mut Envelope) {
        envelope.sender.0 = self.rewritten.clone().or(envelope.sender.0.take());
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
        // The sender of a forwarded message is a stranger, and may be forged.
        extensions.tagged.is_submitted &= self.rewritten.is_none();
        extensions.tagged.prefix.clone_from(&self.field);
        extensions.tagged.outgoing = Some(Box::new(self.outgoing.clone()));
    }
}

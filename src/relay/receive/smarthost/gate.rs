//! Admits customers' logins and senders. Rights are read at each MAIL and each final dot, so a
//! revocation reaches open connections.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_authentication::spf;
use holdfast_authentication::verdict::Verdict;
use holdfast_base::clock;
use holdfast_base::config::{Cloud, Config};
use holdfast_base::dns::sender_records::SenderRecords;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::tables::sending::Refusal;
use holdfast_core::smtp::auth::Credentials;
use holdfast_events::counters::Counters;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::sending::applicant::Applicant;
use holdfast_tenancy::sending::credential::SendingCredential;
use holdfast_tenancy::sending::denial::Denial;
use holdfast_tenancy::sending::grant::{Claim, Rights, domain_of};
use holdfast_tenancy::{View, secret};

use super::borrowing::Borrower;
use super::refusals::Refusals;
use crate::receive::intake::Intake;
use crate::signing::Signing;

/// The means that all listeners for customers share.
pub struct Smarthost {
    pub(super) signing: Arc<Signing>,
    pub(super) records: SenderRecords,
    pub(super) intake: Arc<Intake>,
    /// The domain of rewritten senders.
    pub(super) srs_host: String,
    pub(super) borrower: Borrower,
    clouds: Vec<Cloud>,
    counters: Arc<Counters>,
    refusals: Arc<Refusals>,
}

impl Smarthost {
    /// Creates it from the node file.
    ///
    /// # Errors
    /// If the resolver cannot be built.
    pub fn new(
        config: &Config,
        signing: Arc<Signing>,
        intake: Arc<Intake>,
        counters: Arc<Counters>,
        refusals: Arc<Refusals>,
    ) -> anyhow::Result<Smarthost> {
        let records = SenderRecords::new(&config.dns)?;
        let clouds = config.authentication.clouds.clone();
        Ok(Smarthost {
            signing,
            records,
            intake,
            srs_host: config.srs_host().to_ascii_lowercase(),
            borrower: Borrower::default(),
            clouds,
            counters,
            refusals,
        })
    }

    /// Finds the enabled cloud that lists `client`.
    pub(crate) async fn cloud_of(&self, client: IpAddr) -> Result<Option<Cloud>, Denial> {
        let dns = self.records.begin();
        let mut found = Ok(None);
        for cloud in &self.clouds {
            for helo in cloud.spf_domains() {
                match spf::check(&dns, spf::Query { client, helo, sender: "" }).await.verdict {
                    Verdict::Pass => return Ok(Some(*cloud)),
                    Verdict::TempError => found = Err(Denial::Unsure),
                    _ => {}
                }
            }
        }
        found
    }

    /// Verifies a login. Returns `None` if this node may lack it.
    pub(crate) fn verify(
        &self,
        Credentials { name, password }: &Credentials,
        address: Option<IpAddr>,
    ) -> Option<bool> {
        let applicant = Applicant { user: Some(name), address, cloud: None, tenant: None };
        let hash = secret::hash(password);
        let is_right = |rights: &Rights<'_>| {
            rights.credential.secret_hash.as_ref().is_some_and(|it| secret::equal(it, &hash))
        };
        match self.decide(applicant, Claim::default(), |rights| is_right(rights).ok_or(Denial::WrongPassword))
        {
            Err(Denial::Unsure) => None,
            verified => Some(verified.is_ok()),
        }
    }

    /// Checks an envelope sender, and returns how many recipients it may name.
    pub(crate) fn admit_sender(
        &self,
        applicant: Applicant<'_>,
        sender: Option<&str>,
    ) -> Result<usize, Denial> {
        let domains = &Vec::from_iter(sender.map(domain_of));
        let claim = Claim { sender, domains, recipients: 1, ..Claim::default() };
        if applicant.user.is_none() {
            // Only the header may tell whose report or forward this is.
            match applicant.credential(&View::new(&self.intake.queue(), clock::wall()), domains) {
                Err(Denial::SharedAddress) => return Ok(usize::MAX),
                Err(Denial::Unknown | Denial::Unapproved) if applicant.cloud.is_some() => {
                    return Ok(usize::MAX);
                }
                _ => {}
            }
        }
        self.decide(applicant, claim, |rights| sender.map_or(Ok(usize::MAX), |_| Ok(rights.sender(claim)?.2)))
    }

    /// Returns the customer whose credential the applicant has for `sender`, or the empty string.
    pub(crate) fn customer_of(&self, applicant: Applicant<'_>, sender: &str) -> String {
        let queue = self.intake.queue();
        let found = applicant.credential(&View::new(&queue, clock::wall()), &[domain_of(sender)]);
        found.map(|credential| credential.customer.to_string()).unwrap_or_default()
    }

    /// Runs `rule` with the rights of the applicant's credential, and notes a refusal.
    pub(super) fn decide<T>(
        &self,
        applicant: Applicant<'_>,
        claim: Claim<'_>,
        rule: impl FnOnce(&Rights<'_>) -> Result<T, Denial>,
    ) -> Result<T, Denial> {
        // Read before the records and checked after them, because the process may pause in between.
        let complete = self.intake.complete_as_of();
        let lease = self.intake.handles.shared_settings.lease();
        let is_current = self.intake.is_current();
        let queue = self.intake.queue();
        let view = &View::new(&queue, clock::wall());
        let credential = if is_current && queue.level() >= feature_level::SENDING && !queue.is_restoring() {
            applicant.credential(view, claim.domains)
        } else {
            Err(Denial::Unsure)
        };
        let result = credential.as_ref().map_err(|denial| *denial).and_then(|credential| {
            applicant.check(view, credential)?;
            rule(&Rights { view, credential, service_domain: &self.signing.domain })
        });
        result.map_err(|denial| {
            // A cluster that lost its disks has neither routes nor proven domains.
            let is_complete = Intake::is_recent(complete)
                && self.intake.handles.shared_settings.is_current_in(&queue, lease)
                && (!queue.is_blank() || credential.is_ok() || Owner::exists(&queue));
            let rests_on_absence =
                matches!(denial, Denial::Unknown | Denial::ForeignSender | Denial::ForeignAuthor);
            let denial = if rests_on_absence && !is_complete { Denial::Unsure } else { denial };
            let is_shared = denial == Denial::SharedAddress;
            self.note(
                denial,
                credential.as_ref().ok().filter(|_| !is_shared),
                applicant,
                claim.sender.or(claim.author),
            );
            // The mail may be anybody's, so nobody learns its sender.
            for it in is_shared.then(|| applicant.rivals(view)).and_then(Result::ok).unwrap_or_default() {
                self.show([it.customer.as_str(), it.id.as_str()], applicant, "", denial.words());
            }
            denial
        })
    }

    /// Counts a refusal, and shows it to the customer of `credential`.
    pub(super) fn note(
        &self,
        denial: Denial,
        credential: Option<&SendingCredential>,
        applicant: Applicant<'_>,
        sender: Option<&str>,
    ) {
        self.counters.count_denial(denial);
        if let Some(SendingCredential { customer, id, .. }) = credential {
            self.show(
                [customer.as_str(), id.as_str()],
                applicant,
                sender.unwrap_or_default(),
                denial.words(),
            );
        }
    }

    /// Shows a final refusal that is no [`Denial`] to the applicant's customer, if it has one.
    pub(crate) fn show_other(&self, applicant: Applicant<'_>, sender: &str, reply: String) {
        let found = {
            let queue = self.intake.queue();
            let view = &View::new(&queue, clock::wall());
            applicant
                .credential(view, &[domain_of(sender)])
                .ok()
                .filter(|it| applicant.check(view, it).is_ok())
        };
        if let Some(SendingCredential { customer, id, .. }) = found {
            self.show([customer.as_str(), id.as_str()], applicant, sender, reply);
        }
    }

    /// Shows a refusal to the customer of a credential.
    pub(crate) fn show(
        &self,
        [customer, credential]: [&str; 2],
        applicant: Applicant<'_>,
        sender: &str,
        reply: String,
    ) {
        let refusal = Refusal {
            credential: credential.into(),
            sender: sender.into(),
            reply,
            client: applicant.address.map_or("unknown".into(), |address| address.to_canonical().to_string()),
            unix_s: clock::unix_s(),
            times: 1,
        };
        self.refusals.add(customer, refusal);
    }
}

//! Checks SPF, DKIM and DMARC of an incoming message, and renames the fields that pose as ours.
//!
//! An `SenderChecks` hashes each piece as it leaves memory, and asks DNS after the last one. No
//! stored byte of the body changes. `findings.rs` decides what the results cause.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_authentication::author::{self, Author};
use holdfast_authentication::dkim::Verifier;
use holdfast_authentication::dmarc::{self, Identifier};
use holdfast_authentication::header::{self, Header, HeaderEnd};
use holdfast_authentication::{results, spf};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::dns::sender_records::SenderRecords;
use holdfast_core::queue::message::PREFIX_TAG;
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::queue::{Queue, drill_domain};
use holdfast_core::smtp::reply::Reply;
use holdfast_tenancy::domain::Owner;
use tokio::sync::Semaphore;

use super::findings::Findings;
use super::received_header::begins_with_body;
use super::transaction::Transaction;

/// Longest header. Forged fields could hide behind a longer one, in a piece that has left memory.
const HEADER_BYTES_MAX: usize = 240 << 10;
/// Most messages that wait for DNS at once. A further one gets 451, so a flood turns no check off.
pub const CHECKS_MAX: usize = 512;

/// The means of the checks, which all listeners share.
pub struct SenderChecker {
    /// Our name in `Authentication-Results`: `[authentication] domain`, or else the cluster's id.
    identifier: String,
    has_domain: bool,
    /// The setting `[smtp] check_senders`.
    checks_by_default: bool,
    records: SenderRecords,
    running: Arc<Semaphore>,
}

impl SenderChecker {
    /// `running` has [`CHECKS_MAX`] permits.
    ///
    /// # Errors
    /// If the resolver cannot be built.
    pub fn new(config: &Config, running: Arc<Semaphore>) -> anyhow::Result<SenderChecker> {
        let has_domain = !config.authentication.domain.is_empty();
        // All nodes need one name, or a forger could send one node's field through another.
        let identifier = if has_domain { &config.authentication.domain } else { &config.cluster.id };
        let records = SenderRecords::new(&config.dns)?;
        Ok(SenderChecker {
            identifier: identifier.clone(),
            has_domain,
            checks_by_default: config.smtp.check_senders,
            records,
            running,
        })
    }

    /// Returns the value of `[authentication] domain`, if it is set.
    pub(super) fn service_domain(&self) -> Option<&str> {
        self.has_domain.then_some(&self.identifier)
    }

    /// Renames the forged ones among a client's `fields`.
    pub(super) fn screen(&self, fields: &mut [u8]) {
        results::rename_forged(fields, &self.identifier);
    }

    /// Returns the action of a recipient's domain, never [`DmarcAction::Auto`].
    pub(super) fn action_of(&self, queue: &Queue, domain: &str) -> DmarcAction {
        let route = queue.route(domain).filter(|(name, _)| *name != "*" && !drill_domain::is_reserved(name));
        let Some((name, route)) = route.and_then(|(name, entry)| Some((name, entry.route.as_ref()?))) else {
            return DmarcAction::Off;
        };
        let is_customers = || self.has_domain && queue.records().get(Owner::key(name).as_str()).is_some();
        match route.dmarc {
            DmarcAction::Auto if self.checks_by_default || route.filter || is_customers() => {
                DmarcAction::Record
            }
            DmarcAction::Auto => DmarcAction::Off,
            DmarcAction::Off if route.needs_sender_checks() => DmarcAction::Record,
            chosen => chosen,
        }
    }

    /// Returns the action for a whole message. It is refused only if all its recipients want that.
    pub(super) fn action_for(&self, queue: &Queue, transaction: &Transaction) -> DmarcAction {
        let recipients = || transaction.recipients.iter().map(|to| &to.mailbox);
        let actions = || recipients().map(|to| self.action_of(queue, to.domain()));
        // A sender that is refused by mistake must be able to report it (RFC 5321 §4.5.1).
        let is_complaint = recipients().all(|to| to.local().eq_ignore_ascii_case("postmaster"));
        if !queue.tags().contains(&PREFIX_TAG) || actions().all(|it| it == DmarcAction::Off) {
            DmarcAction::Off
        } else if !is_complaint && actions().all(|it| it == DmarcAction::Follow) {
            DmarcAction::Follow
        } else {
            DmarcAction::Record
        }
    }
}

/// Finds the end of the header in `start`, the first bytes that the client sent.
///
/// # Errors
/// The refusal of a header that is too long.
pub(super) fn header_end(start: &[u8]) -> Result<HeaderEnd, Reply> {
    let all = |bytes| HeaderEnd { fields_bytes: bytes, body_offset: bytes };
    match header::end(&start[..start.len().min(HEADER_BYTES_MAX)]) {
        _ if begins_with_body(start) => Ok(all(0)),
        Some(end) => Ok(end),
        None if start.len() <= HEADER_BYTES_MAX => Ok(all(start.len())),
        // Cause: The header is too long to be checked or signed. Remedy: The sender must shorten it.
        None => Err(Reply::new(552, "5.3.4", "Error: the header is longer than 240 KiB")),
    }
}

/// The checks of one message while it arrives.
pub(super) struct SenderChecks {
    sender_checker: Arc<SenderChecker>,
    follows: bool,
    author: Author,
    verifier: Verifier,
}

/// A message that may be accepted.
pub(super) struct CheckedSender {
    pub(super) findings: Findings,
    /// Our `Authentication-Results`.
    pub(super) field: Vec<u8>,
    /// The refusal of a domain that follows DMARC. The filter's judgement takes its place.
    pub(super) refusal: Option<Reply>,
}

impl SenderChecks {
    /// Begins with the client's header `fields`.
    pub(super) fn new(
        sender_checker: Arc<SenderChecker>,
        action: DmarcAction,
        fields: &[u8],
    ) -> SenderChecks {
        let header = Header::parse(fields);
        let author = author::find(header.values("From"));
        let domain = if let Author::One { domain, .. } = &author { Some(domain.as_str()) } else { None };
        let verifier = Verifier::new(&header, domain, clock::unix_s());
        let follows = action == DmarcAction::Follow;
        SenderChecks { sender_checker, follows, author, verifier }
    }

    /// Takes the next bytes of the body.
    pub(super) fn absorb(&mut self, body: &[u8]) {
        self.verifier.update(body);
    }

    /// Runs the checks. `client` is `None` if its address is unknown.
    ///
    /// # Errors
    /// The deferral, with the findings if the checks have run.
    #[expect(clippy::result_large_err, reason = "the findings are as large in the other case")]
    pub(super) async fn finish(
        self,
        client: Option<IpAddr>,
        transaction: &Transaction,
    ) -> Result<CheckedSender, (Reply, Option<Findings>)> {
        let SenderChecks { sender_checker, follows, author, verifier } = self;
        let Ok(_running) = sender_checker.running.try_acquire() else {
            // Cause: Too many messages on this node are waiting for SPF, DKIM or DMARC lookups.
            // Remedy: Check the node's name servers.
            return Err((
                Reply::new(451, "4.4.3", "Error: too many messages wait for DNS, try again later"),
                None,
            ));
        };
        let records = &sender_checker.records;
        let begin = || {
            if follows || sender_checker.has_domain { records.begin() } else { records.begin_unless_silent() }
        };
        let dns = begin();
        let sender = transaction.sender.0.as_ref().map(ToString::to_string).unwrap_or_default();
        let spf = async {
            Some(
                spf::check(&dns, spf::Query { client: client?, helo: &transaction.helo.0, sender: &sender })
                    .await,
            )
        };
        let (spf, dkim) = tokio::join!(spf, verifier.finish(&dns));
        let by_spf = spf.as_ref().map(|it| Identifier { domain: &it.domain, verdict: it.verdict });
        let by_dkim =
            Vec::from_iter(dkim.iter().map(|it| Identifier { domain: &it.domain, verdict: it.verdict }));
        // A forger's silent zone must not use up the time for the author's policy.
        let dmarc = dmarc::check(&begin(), &author, by_spf, &by_dkim).await;
        let findings = Findings { spf, dkim, dmarc };
        match findings.refusal().filter(|_| follows) {
            Some(deferral) if deferral.code() < 500 => Err((deferral, Some(findings))),
            refusal => {
                Ok(CheckedSender { refusal, field: findings.field(&sender_checker.identifier), findings })
            }
        }
    }
}

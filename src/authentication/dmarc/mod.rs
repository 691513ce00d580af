//! DMARC (RFC 9989): decides whether SPF or DKIM vouches for the author's domain.
//!
//! | Case | Verdict | Policy |
//! | --- | --- | --- |
//! | No author, or no record | `none` | |
//! | Several authors | `fail` | `quarantine` |
//! | The search for the record fails | `temperror` | |
//! | The record has no usable policy and asks for no reports | `permerror` | |
//! | An aligned identifier passes | `pass` | The record's, if known |
//! | DNS hides whether `sp` or `np` applies | `temperror` | |
//! | DNS hides whether an identifier passes or is aligned | `temperror` | The record's |
//! | Otherwise | `fail` | The record's |
//!
//! Names outside the author's organization are never queried. A forger's own silent name server
//! therefore cannot turn `fail` into `temperror`. No reports are sent.

mod record;
#[cfg(test)]
mod tests;
mod tree;

pub use record::{Policy, is_enforcing};

use crate::author::{Author, ascii_domain, is_within};
use crate::resolver::{LookupFailed, Resolver};
use crate::verdict::Verdict;
use record::{Policies, Record};
use tree::Tree;

/// Most DKIM identifiers that passed or may pass later and are judged. Further ones are ignored.
const DKIM_IDENTIFIERS_MAX: usize = 10;

/// A domain that SPF or a DKIM signature has judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identifier<'a> {
    /// SPF's checked domain, or a signature's `d=`.
    pub domain: &'a str,
    /// The result of that check.
    pub verdict: Verdict,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// `None`, `Pass`, `Fail`, `TempError` or `PermError`.
    pub verdict: Verdict,
    /// The author's domain, if there is exactly one.
    pub domain: Option<String>,
    /// The policy that applies after `sp`, `np` and `t`. `None` if unknown or there is no record.
    pub policy: Option<Policy>,
}

/// Judges the author by the results of SPF and DKIM.
pub async fn check(
    resolver: &dyn Resolver,
    author: &Author,
    spf: Option<Identifier<'_>>,
    dkim: &[Identifier<'_>],
) -> Outcome {
    let domain = match author {
        Author::None => return Outcome { verdict: Verdict::None, domain: None, policy: None },
        Author::Several => {
            return Outcome { verdict: Verdict::Fail, domain: None, policy: Some(Policy::Quarantine) };
        }
        Author::One { domain, .. } => domain,
    };
    let (verdict, policy) = judge(resolver, domain, spf, dkim).await.unwrap_or((Verdict::TempError, None));
    Outcome { verdict, domain: Some(domain.clone()), policy }
}

/// An identifier that passed, or may pass once DNS answers.
struct Candidate {
    domain: String,
    has_passed: bool,
    is_strict: bool,
}

async fn judge(
    resolver: &dyn Resolver,
    author: &str,
    spf: Option<Identifier<'_>>,
    dkim: &[Identifier<'_>],
) -> Result<(Verdict, Option<Policy>), LookupFailed> {
    let mut tree = Tree::new(resolver);
    let own = tree.record(author).await?;
    let record = if own.is_some() { own } else { tree.walk(author).await?.record };
    let Some(record) = record else { return Ok((Verdict::None, None)) };
    let Some(policies) = record.policies else { return Ok((Verdict::PermError, None)) };
    let policy = if own.is_some() { Ok(policies.own) } else { inherited(resolver, author, policies).await };
    match verdict(&mut tree, author, candidates(record, author, spf, dkim)).await {
        Verdict::Pass => Ok((Verdict::Pass, policy.ok())),
        verdict => Ok((verdict, Some(policy?))),
    }
}

/// Chooses between `sp` and `np` (RFC 9989 §4.10.1).
async fn inherited(
    resolver: &dyn Resolver,
    author: &str,
    policies: Policies,
) -> Result<Policy, LookupFailed> {
    let Policies { subdomain, absent_subdomain, .. } = policies;
    Ok(if subdomain == absent_subdomain || resolver.exists(author).await? {
        subdomain
    } else {
        absent_subdomain
    })
}

/// Lists the passes first, and among them the author's own domain, which needs no walk.
fn candidates(
    record: Record,
    author: &str,
    spf: Option<Identifier<'_>>,
    dkim: &[Identifier<'_>],
) -> Vec<Candidate> {
    let candidate = |identifier: &Identifier<'_>, is_strict| match identifier.verdict {
        Verdict::Pass | Verdict::TempError => Some(Candidate {
            domain: ascii_domain(identifier.domain)?,
            has_passed: identifier.verdict == Verdict::Pass,
            is_strict,
        }),
        _ => None,
    };
    let signers = dkim.iter().filter_map(|it| candidate(it, record.is_dkim_strict));
    let mut all: Vec<Candidate> = signers.take(DKIM_IDENTIFIERS_MAX).collect();
    all.extend(spf.and_then(|it| candidate(&it, record.is_spf_strict)));
    all.sort_by_key(|it| (!it.has_passed, it.domain != author));
    all
}

async fn verdict(tree: &mut Tree<'_>, author: &str, candidates: Vec<Candidate>) -> Verdict {
    let mut verdict = Verdict::Fail;
    for candidate in candidates {
        if verdict == Verdict::TempError && !candidate.has_passed {
            break;
        }
        match is_aligned(tree, author, &candidate).await {
            Ok(true) if candidate.has_passed => return Verdict::Pass,
            Ok(true) | Err(LookupFailed) => verdict = Verdict::TempError,
            Ok(false) => {}
        }
    }
    verdict
}

/// Tests for strict or relaxed alignment (RFC 9989 §4.10.2).
async fn is_aligned(tree: &mut Tree<'_>, author: &str, candidate: &Candidate) -> Result<bool, LookupFailed> {
    let domain = candidate.domain.as_str();
    // Names under different top-level domains share no organization.
    if domain == author || candidate.is_strict || domain.rsplit('.').next() != author.rsplit('.').next() {
        return Ok(domain == author);
    }
    let organization = tree.walk(author).await?.organization;
    Ok(is_within(domain, organization) && tree.walk(domain).await?.organization == organization)
}

//! DMARC's walk up the DNS tree, which finds records and organizations (RFC 9989 §4.10).

use std::collections::BTreeMap;

use super::record::{self, Record, Role};
use crate::resolver::{LookupFailed, Resolver};

/// Most queries of one walk. A longer name skips from itself to its last seven labels.
const WALK_QUERIES_MAX: usize = 8;

/// The part of DNS that one check has seen. No name is queried twice, even after a failure.
pub(super) struct Tree<'a> {
    resolver: &'a dyn Resolver,
    answers: BTreeMap<String, Result<Option<Record>, LookupFailed>>,
}

/// The findings of one walk.
pub(super) struct Walk<'d> {
    /// The Organizational Domain (RFC 9989 §4.10.2).
    pub(super) organization: &'d str,
    /// The organization's record, or else that of its public suffix (RFC 9989 §4.10.1).
    pub(super) record: Option<Record>,
}

impl<'a> Tree<'a> {
    pub(super) fn new(resolver: &'a dyn Resolver) -> Tree<'a> {
        Tree { resolver, answers: BTreeMap::new() }
    }

    /// Returns the record of exactly `domain`. Several records count as none.
    pub(super) async fn record(&mut self, domain: &str) -> Result<Option<Record>, LookupFailed> {
        if let Some(known) = self.answers.get(domain) {
            return *known;
        }
        let answer = self.resolver.texts(&format!("_dmarc.{domain}")).await.map(|texts| {
            let mut records = texts.iter().filter_map(|text| record::parse(text));
            records.next().filter(|_| records.next().is_none())
        });
        self.answers.insert(domain.into(), answer);
        answer
    }

    /// Walks from `domain` towards the root, until a record states its `psd`.
    pub(super) async fn walk<'d>(&mut self, domain: &'d str) -> Result<Walk<'d>, LookupFailed> {
        let mut walk = Walk { organization: domain, record: None };
        for name in names_to_query(domain) {
            let Some(record) = self.record(name).await? else { continue };
            if record.role == Role::PublicSuffix && name != domain {
                let organization = child_towards(name, domain);
                let own = walk.record.filter(|_| walk.organization == organization);
                return Ok(Walk { organization, record: own.or(Some(record)) });
            }
            walk = Walk { organization: name, record: Some(record) };
            if record.role != Role::Unstated {
                break;
            }
        }
        Ok(walk)
    }
}

/// Lists `domain` and its shortest ancestors, longest first.
fn names_to_query(domain: &str) -> Vec<&str> {
    let ancestors = domain.rmatch_indices('.').map(|(dot, _)| &domain[dot + 1..]);
    let mut names: Vec<&str> = ancestors.take(WALK_QUERIES_MAX - 1).chain([domain]).collect();
    names.reverse();
    names
}

/// Returns the name one label below `ancestor` on the way to `domain`.
fn child_towards<'d>(ancestor: &str, domain: &'d str) -> &'d str {
    let dot = domain.rmatch_indices('.').nth(ancestor.split('.').count());
    dot.map_or(domain, |(dot, _)| &domain[dot + 1..])
}

//! Evaluates SPF records within the limits of RFC 7208 §4.6.4.
//!
//! | Limit | Beyond it |
//! | --- | --- |
//! | Ten terms that query DNS; a term with `%{p}` counts twice | `permerror`, which also ends loops |
//! | Two terms whose own query finds nothing | `permerror` |
//! | Ten hosts of one `mx` | `permerror` |
//! | Ten names of the client | The others are ignored |
//!
//! A host of `mx` without an address is no void lookup. Otherwise three IPv4-only hosts would spoil
//! a record for every IPv6 client.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::macros::{Session, Template};
use super::record::{self, Mechanism, Prefixes};
use crate::author::{fits_dns, is_within};
use crate::resolver::{Lookup, LookupFailed, Resolver};
use crate::verdict::Verdict;

/// Most terms that query DNS in one check (RFC 7208 §4.6.4).
pub const LOOKUPS_MAX: usize = 10;
pub(super) const VOID_LOOKUPS_MAX: usize = 2;
pub(super) const MAIL_HOSTS_MAX: usize = 10;
const CLIENT_NAMES_MAX: usize = 10;

/// An error that ends the whole check, however deep the includes are.
enum Abort {
    Temporary,
    Permanent,
}

impl From<LookupFailed> for Abort {
    fn from(_: LookupFailed) -> Abort {
        Abort::Temporary
    }
}

/// The state of one check.
pub(super) struct Evaluation<'a> {
    resolver: &'a dyn Resolver,
    session: Session<'a>,
    lookups: usize,
    void_lookups: usize,
    /// The client's PTR records, once a term has asked for them.
    client_names: Option<ClientNames>,
}

#[derive(Clone)]
struct ClientNames {
    /// True if DNS said that there is no PTR record.
    is_void: bool,
    /// The names that lead back to the client's address, in lower case.
    validated: Vec<String>,
}

impl<'a> Evaluation<'a> {
    /// Returns the verdict of the sender's domain, and the number of terms that queried DNS.
    pub(super) async fn run(resolver: &'a dyn Resolver, session: Session<'a>) -> (Verdict, usize) {
        let mut evaluation =
            Evaluation { resolver, session, lookups: 0, void_lookups: 0, client_names: None };
        let verdict = match evaluation.check_host(session.sender_domain).await {
            Ok(verdict) => verdict,
            Err(Abort::Temporary) => Verdict::TempError,
            Err(Abort::Permanent) => Verdict::PermError,
        };
        (verdict, evaluation.lookups)
    }

    /// Evaluates the record of `domain` (RFC 7208 §4.4 to §4.7).
    async fn check_host(&mut self, domain: &str) -> Result<Verdict, Abort> {
        let texts = ask(domain, |name| self.resolver.texts(name)).await?;
        let mut records = texts.iter().filter(|text| record::is_spf(text));
        let record = match (records.next(), records.next()) {
            (None, _) => return Ok(Verdict::None),
            (Some(text), None) => record::parse(text).ok_or(Abort::Permanent)?,
            _ => return Err(Abort::Permanent),
        };
        for (verdict, mechanism) in &record.directives {
            if self.matches(mechanism, domain).await? {
                return Ok(*verdict);
            }
        }
        match &record.redirect {
            Some(template) => self.follow(template, domain).await,
            None => Ok(Verdict::Neutral),
        }
    }

    /// Evaluates the target of `include` or `redirect`; it needs a record (RFC 7208 §5.2, §6.1).
    fn follow<'b>(
        &'b mut self,
        template: &'b Template<'_>,
        domain: &'b str,
    ) -> BoxFuture<'b, Result<Verdict, Abort>> {
        async move {
            let target = self.target(Some(template), domain).await?;
            match self.check_host(&target).await? {
                Verdict::None => Err(Abort::Permanent),
                verdict => Ok(verdict),
            }
        }
        .boxed()
    }

    async fn matches(&mut self, mechanism: &Mechanism<'_>, domain: &str) -> Result<bool, Abort> {
        let resolver = self.resolver;
        let client = self.session.client;
        match mechanism {
            Mechanism::All => Ok(true),
            Mechanism::Network(network, prefixes) => Ok(prefixes.covers(*network, client)),
            Mechanism::Include(template) => Ok(self.follow(template, domain).await? == Verdict::Pass),
            Mechanism::A(template, prefixes) => {
                let target = self.target(template.as_ref(), domain).await?;
                let addresses = ask(&target, |name| resolver.addresses(name, client.is_ipv6())).await?;
                self.count_void(addresses.is_empty())?;
                Ok(addresses.iter().any(|address| prefixes.covers(*address, client)))
            }
            Mechanism::Mx(template, prefixes) => {
                let target = self.target(template.as_ref(), domain).await?;
                self.matches_mail_host(&target, *prefixes).await
            }
            Mechanism::Ptr(template) => {
                let target = self.target(template.as_ref(), domain).await?;
                let names = self.client_names().await;
                self.count_void(names.is_void)?;
                Ok(names.validated.iter().any(|name| is_within(name, &target)))
            }
            Mechanism::Exists(template) => {
                let target = self.target(Some(template), domain).await?;
                // The query is for A records even if the client uses IPv6 (RFC 7208 §5.7).
                let addresses = ask(&target, |name| resolver.addresses(name, false)).await?;
                self.count_void(addresses.is_empty())?;
                Ok(!addresses.is_empty())
            }
        }
    }

    /// Evaluates `mx`. A domain without MX records has no implicit one (RFC 7208 §5.4).
    async fn matches_mail_host(&mut self, target: &str, prefixes: Prefixes) -> Result<bool, Abort> {
        let resolver = self.resolver;
        let client = self.session.client;
        let hosts = ask(target, |name| resolver.mail_hosts(name)).await?;
        self.count_void(hosts.is_empty())?;
        if hosts.len() > MAIL_HOSTS_MAX {
            return Err(Abort::Permanent);
        }
        for host in &hosts {
            let addresses = ask(host, |name| resolver.addresses(name, client.is_ipv6())).await?;
            if addresses.iter().any(|address| prefixes.covers(*address, client)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Counts a term that queries DNS, and returns the name that it is about (RFC 7208 §4.8).
    async fn target(&mut self, template: Option<&Template<'_>>, domain: &str) -> Result<String, Abort> {
        self.count_lookup()?;
        let Some(template) = template else { return Ok(domain.into()) };
        let mut names = Vec::new();
        if template.needs_client_name() {
            self.count_lookup()?;
            names = self.client_names().await.validated;
        }
        // `%{p}` prefers the domain itself, then a name below it (RFC 7208 §7.3).
        let name = names.iter().min_by_key(|name| (*name != domain, !is_within(name, domain)));
        template.expand(self.session, domain, name.map_or("unknown", String::as_str)).ok_or(Abort::Permanent)
    }

    /// Validates the client's names, once. A failed lookup only loses names (RFC 7208 §5.5).
    async fn client_names(&mut self) -> ClientNames {
        if let Some(known) = &self.client_names {
            return known.clone();
        }
        let resolver = self.resolver;
        let client = self.session.client;
        let answer = resolver.names_of(client).await;
        let mut names =
            ClientNames { is_void: answer.as_ref().is_ok_and(Vec::is_empty), validated: Vec::new() };
        for name in answer.unwrap_or_default().into_iter().take(CLIENT_NAMES_MAX) {
            let addresses = ask(&name, |name| resolver.addresses(name, client.is_ipv6())).await;
            if addresses.is_ok_and(|addresses| addresses.contains(&client)) {
                names.validated.push(name.to_ascii_lowercase());
            }
        }
        self.client_names.insert(names).clone()
    }

    fn count_lookup(&mut self) -> Result<(), Abort> {
        if self.lookups == LOOKUPS_MAX {
            return Err(Abort::Permanent);
        }
        self.lookups += 1;
        Ok(())
    }

    fn count_void(&mut self, is_void: bool) -> Result<(), Abort> {
        self.void_lookups += usize::from(is_void);
        if self.void_lookups > VOID_LOOKUPS_MAX { Err(Abort::Permanent) } else { Ok(()) }
    }
}

/// Runs `lookup`, unless DNS cannot carry `name`. Such a name has no records (RFC 8616 §4).
async fn ask<'n, T>(
    name: &'n str,
    lookup: impl FnOnce(&'n str) -> Lookup<'n, T>,
) -> Result<Vec<T>, LookupFailed> {
    if fits_dns(name) { lookup(name).await } else { Ok(Vec::new()) }
}

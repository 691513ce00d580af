//! Pure. Checks a directory's settings as people type them.

use std::collections::BTreeMap;

use holdfast_base::tls::certificate::parse_key_digest;
use holdfast_core::smtp::address::is_host_name;
use holdfast_core::text::hex;
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::directory::settings::{Directory, DirectoryKind, Graph, GraphCloud, Ldap, Source};
use holdfast_tenancy::domain::{DOMAINS_MAX, Domain};
use holdfast_tenancy::import::address::{ListEntry, shown};
use holdfast_tenancy::import::attributes::ADDRESS_ATTRIBUTES;
use holdfast_tenancy::pasted_list::Pasted;
use holdfast_tenancy::{FieldError, ServiceError, ServiceResult, View, input, route_host, sentence};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::directory::order::authorities_in;

const TEXT_BYTES_MAX: usize = 2000;
const AUTHORITY_BYTES_MAX: usize = 16 << 10;
const ATTRIBUTES_MAX: usize = 20;
/// Most parentheses in a filter, whose parser recurses.
const PARENTHESES_MAX: usize = 50;

/// A directory's settings. In a change, those that are left out stay.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DirectorySettings {
    /// The kind. A new directory needs it, and it cannot change.
    pub kind: Option<DirectoryKind>,
    /// The name for people; by default that of the kind.
    pub name: Option<String>,
    /// The domains whose lists it feeds; by default all verified ones, except aliases and those already fed.
    pub domains: Option<Vec<String>>,
    /// Addresses that the lists have whatever the directory says: up to 400 for each domain.
    pub always_accepted: Option<Vec<String>>,
    /// Scheduled runs in a day; by default 24.
    #[schemars(range(min = 1, max = 24))]
    pub runs_per_day: Option<u8>,
    /// LDAP: `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]` for StartTLS.
    pub server: Option<String>,
    /// LDAP: the account, as a DN or as `name@domain`.
    pub bind_dn: Option<String>,
    /// LDAP: its password. It must be given again when `server` changes.
    pub password: Option<String>,
    /// LDAP: the root of the search.
    pub base_dn: Option<String>,
    /// LDAP: the filter. If empty, all entries with one of the attributes are read.
    pub filter: Option<String>,
    /// LDAP: the attributes that hold addresses. If empty, the usual ones.
    pub attributes: Option<Vec<String>>,
    /// LDAP: your own certificate authority in PEM, or empty.
    pub authority: Option<String>,
    /// LDAP: the name in the server's certificate, such as `dc1.corp.local`; empty if it is that of `server`.
    pub certificate_name: Option<String>,
    /// LDAP: the SHA-256 of the server's public key, which then replaces the check of its certificate; or empty.
    pub pin: Option<String>,
    /// Microsoft 365: the cloud; by default `global`.
    pub cloud: Option<GraphCloud>,
    /// Microsoft 365: the tenant's id or domain.
    pub tenant: Option<String>,
    /// Microsoft 365: the application's id.
    pub client_id: Option<String>,
}

/// The faults of a form, so that it shows all at once.
#[derive(Default)]
struct Faults(Vec<FieldError>);

impl Faults {
    fn unless(&mut self, holds: bool, field: &str, remedy: &str) {
        self.0.extend((!holds).then(|| FieldError { field: field.into(), message: remedy.into() }));
    }

    /// Stores one line of text, if it is given.
    fn line(&mut self, field: &str, typed: &Option<String>, stored: &mut String) {
        if let Some(text) = typed.as_deref().map(str::trim) {
            let fits = text.len() <= TEXT_BYTES_MAX && !text.contains(input::is_unprintable);
            self.unless(fits, field, "Write one line of at most 2,000 characters.");
            *stored = text.into();
        }
    }
}

/// Returns host, port, and whether StartTLS is used.
fn parse_server(typed: &str) -> Option<(String, u16, bool)> {
    let typed = typed.trim().trim_end_matches('/').to_ascii_lowercase();
    let (starts_tls, rest) = match typed.split_once("://") {
        Some((scheme @ ("ldap" | "ldaps"), rest)) => (Some(scheme == "ldap"), rest),
        Some(_) => return None,
        None => (None, &*typed),
    };
    let (host, port) = route_host::parse(rest).ok().filter(|(host, _)| !host.contains(':'))?;
    let port = if rest.contains([':', ' ']) {
        port
    } else if starts_tls == Some(true) {
        389
    } else {
        636
    };
    Some((host, port, starts_tls.unwrap_or(matches!(port, 389 | 3268))))
}

fn is_guid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|it| it == b'-' || it.is_ascii_hexdigit())
}

impl DirectorySettings {
    /// Returns `directory` with these settings.
    pub(super) fn applied_to(&self, mut directory: Directory) -> ServiceResult<Directory> {
        let mut faults = Faults::default();
        let kind = directory.source.kind();
        faults.unless(
            self.kind.is_none_or(|it| it == kind),
            "kind",
            "The kind cannot change. Add another directory.",
        );
        if let Some(name) = &self.name {
            directory.name = input::name("name", name)?;
        }
        directory.runs_per_day = self.runs_per_day.unwrap_or(directory.runs_per_day);
        faults.unless(
            (1..=24).contains(&directory.runs_per_day),
            "runs_per_day",
            "Enter a number from 1 to 24.",
        );
        let of_ldap = [
            &self.server,
            &self.bind_dn,
            &self.password,
            &self.base_dn,
            &self.filter,
            &self.authority,
            &self.pin,
            &self.certificate_name,
        ];
        let has_foreign = match &mut directory.source {
            Source::Ldap(ldap) => {
                self.change_server(ldap, &mut faults);
                self.change_search(ldap, &mut faults);
                self.cloud.is_some() || self.tenant.is_some() || self.client_id.is_some()
            }
            Source::Graph(graph) => {
                self.change_graph(graph, &mut faults);
                of_ldap.iter().any(|it| it.is_some()) || self.attributes.is_some()
            }
        };
        faults.unless(
            !has_foreign,
            "kind",
            &format!("Leave out the fields that are not for {}.", kind.label()),
        );
        if faults.0.is_empty() { Ok(directory) } else { Err(ServiceError::Invalid(faults.0)) }
    }

    fn change_server(&self, ldap: &mut Ldap, faults: &mut Faults) {
        if let Some(typed) = &self.server {
            let (host, port, starts_tls) = parse_server(typed).unwrap_or_default();
            if (&host, port) != (&ldap.host, ldap.port) {
                // Whoever may edit the settings could otherwise have the password sent to themselves.
                ldap.password.clear();
            }
            ldap.host = host;
            ldap.port = port;
            ldap.starts_tls = starts_tls;
        }
        faults.unless(!ldap.host.is_empty(), "server", "Enter a server such as ldaps://dc.example.org.");
        faults.line("bind_dn", &self.bind_dn, &mut ldap.bind_dn);
        faults.unless(!ldap.bind_dn.is_empty(), "bind_dn", "Enter the account with which we log in.");
        ldap.password = self.password.clone().unwrap_or(std::mem::take(&mut ldap.password));
        let remedy = "Enter the account's password. It cannot be empty, and a changed server needs it again.";
        faults.unless((1..=TEXT_BYTES_MAX).contains(&ldap.password.len()), "password", remedy);
        if let Some(typed) = self.pin.as_deref().map(|it| it.trim_matches(['`', ' ', '\n', '\r', '\t'])) {
            ldap.pin = parse_key_digest(typed).map(|pin| hex(&pin)).unwrap_or_default();
            faults.unless(
                ldap.pin.is_empty() == typed.is_empty(),
                "pin",
                "Enter 64 hexadecimal digits, or nothing.",
            );
        }
        if let Some(typed) = &self.certificate_name {
            ldap.certificate_name = typed.trim().trim_end_matches('.').to_ascii_lowercase();
            faults.unless(
                ldap.certificate_name.is_empty() || is_host_name(&ldap.certificate_name),
                "certificate_name",
                "Enter a host name such as dc1.corp.local, or nothing.",
            );
        }
        if let Some(typed) = &self.authority {
            ldap.authority = typed.trim_start_matches('\u{feff}').trim().replace("\r\n", "\n");
            let fits = typed.len() <= AUTHORITY_BYTES_MAX && !typed.contains("PRIVATE KEY");
            let remedy = "Paste up to 16 KiB of certificates, from -----BEGIN CERTIFICATE----- on, and no private key.";
            faults.unless(
                ldap.authority.is_empty() || fits && authorities_in(&ldap.authority).is_some(),
                "authority",
                remedy,
            );
        }
    }

    fn change_search(&self, ldap: &mut Ldap, faults: &mut Faults) {
        faults.line("base_dn", &self.base_dn, &mut ldap.base_dn);
        let is_forest = ldap.base_dn.is_empty() && matches!(ldap.port, 3268 | 3269);
        faults.unless(
            is_forest || ldap.base_dn.contains('='),
            "base_dn",
            "Enter a DN such as dc=example,dc=org.",
        );
        faults.line("filter", &self.filter, &mut ldap.filter);
        let is_filter =
            |text: &str| text.matches('(').count() <= PARENTHESES_MAX && ldap3::parse_filter(text).is_ok();
        let remedy = "Write a filter of up to 50 parts, such as (objectClass=inetOrgPerson), or nothing.";
        faults.unless(ldap.filter.is_empty() || is_filter(&ldap.filter), "filter", remedy);
        ldap.attributes = self.attributes.clone().unwrap_or(std::mem::take(&mut ldap.attributes));
        // In this order, the stored list would stand for all usual attributes.
        if self.attributes.is_some() && ldap.attributes == ldap.usual_attributes() {
            ldap.attributes.reverse();
        }
        if ldap.attributes.is_empty() || ldap.attributes == ADDRESS_ATTRIBUTES {
            ldap.attributes = ldap.usual_attributes().iter().map(ToString::to_string).collect();
        }
        let is_name = |name: &String| {
            name.len() <= 64
                && name.starts_with(char::is_alphabetic)
                && name.bytes().all(|it| it == b'-' || it.is_ascii_alphanumeric())
        };
        let fits = ldap.attributes.len() <= ATTRIBUTES_MAX && ldap.attributes.iter().all(is_name);
        faults.unless(fits, "attributes", "Name up to 20 attributes, such as mail.");
    }

    fn change_graph(&self, graph: &mut Graph, faults: &mut Faults) {
        let id = |typed: &String| typed.trim().trim_matches(['{', '}']).to_ascii_lowercase();

        graph.cloud = self.cloud.unwrap_or(graph.cloud);
        if let Some(typed) = self.tenant.as_ref().map(id) {
            graph.tenant =
                if is_guid(&typed) { typed } else { input::domain("tenant", &typed).unwrap_or_default() };
        }
        faults.unless(
            !graph.tenant.is_empty(),
            "tenant",
            "Copy the Directory (tenant) ID from the application's overview.",
        );
        graph.client_id = id(self.client_id.as_ref().unwrap_or(&graph.client_id));
        faults.unless(
            is_guid(&graph.client_id),
            "client_id",
            "Copy the Application (client) ID from the application's overview.",
        );
    }

    /// Returns the feeds that `directory` has with these settings, by domain.
    pub(super) fn feeds(
        &self,
        view: &View<'_>,
        directory: &Directory,
    ) -> ServiceResult<BTreeMap<String, Feed>> {
        let domains = match &self.domains {
            Some(typed) => typed
                .iter()
                .take(DOMAINS_MAX + 1)
                .map(|it| input::domain("domains", it))
                .collect::<Result<_, _>>()?,
            None if directory.revision == 0 => open_domains(view, directory)?,
            None => Vec::from_iter(Feed::of(view, directory)?.into_iter().map(|feed| feed.domain)),
        };
        let mut feeds = BTreeMap::new();
        for domain in domains {
            let mut feed = feed_for(view, directory, &domain)?;
            feed.always.retain(|_| self.always_accepted.is_none());
            feeds.insert(domain, feed);
        }
        if feeds.is_empty() {
            return Err(ServiceError::invalid(
                "domains",
                "Choose at least one verified domain that has no directory yet.",
            ));
        }
        let invalid = |text: String| ServiceError::invalid("always_accepted", sentence(&text));
        let entries = |item: &String| match (item.matches('@').count() > 1).then(|| Pasted::of(item)) {
            Some(pasted) if pasted.warning().is_some_and(|it| it.contains('@')) => Err(invalid(format!(
                "{} has an address in a comment; list each address by itself",
                shown(item)
            ))),
            Some(pasted) => Ok(pasted.entries),
            None => Ok(vec![item.clone()]),
        };
        for typed in
            &self.always_accepted.iter().flatten().map(entries).collect::<ServiceResult<Vec<_>>>()?.concat()
        {
            let ListEntry { domain, name } =
                ListEntry::parse(typed).map_err(|why| invalid(why.to_string()))?;
            let feed = feeds
                .get_mut(&domain)
                .ok_or_else(|| invalid(format!("{} is of no chosen domain", shown(typed))))?;
            feed.always.insert(name);
            feed.check("always_accepted")?;
        }
        Ok(feeds)
    }
}

/// Lists the domains that `directory` feeds, or could.
pub(super) fn open_domains(view: &View<'_>, directory: &Directory) -> ServiceResult<Vec<String>> {
    let names = view.names(&Domain::prefix(&directory.customer)).into_iter();
    Ok(names.filter(|name| feed_for(view, directory, name).is_ok()).collect())
}

/// Returns the present feed of `domain`, or a new one.
fn feed_for(view: &View<'_>, directory: &Directory, domain: &str) -> ServiceResult<Feed> {
    let is_proven =
        view.get(&Domain::key(&directory.customer, domain))?.is_some_and(|it| it.proven_at.is_some());
    let fault = match view.get(&Feed::key(&directory.customer, domain))? {
        _ if !is_proven => "is not among your verified domains",
        _ if view.queue().alias_of(domain).is_some() => {
            "is an alias, and follows the list of its main domain"
        }
        Some(feed) if feed.directory != directory.id => "is fed by another directory",
        Some(feed) => return Ok(feed),
        None => {
            return Ok(Feed {
                domain: domain.into(),
                directory: directory.id.clone(),
                is_confirmed: false,
                holds_removals: false,
                always: [].into(),
            });
        }
    };
    Err(ServiceError::invalid("domains", format!("{domain} {fault}.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_read_as_people_write_them() {
        for (typed, port, starts_tls) in [
            (" DC.example.org ", 636, false),
            ("LDAP://dc.example.org/", 389, true),
            ("dc.example.org:3268", 3268, true),
            ("ldaps://dc.example.org:3269", 3269, false),
        ] {
            assert_eq!(parse_server(typed), Some(("dc.example.org".into(), port, starts_tls)), "{typed}");
        }
        for typed in [
            "",
            "ldapi://%2Frun%2Fldapi",
            "https://dc.example.org",
            "ldap://a@dc.example.org",
            "ldap://dc.example.org/dc=a",
        ] {
            assert_eq!(parse_server(typed), None, "{typed}");
        }
    }

    #[test]
    fn the_deepest_filter_fits_on_the_stack() {
        for (depth, is_taken) in [(PARENTHESES_MAX - 1, true), (600, false)] {
            let filter = Some(format!("{}(a=b){}", "(!".repeat(depth), ")".repeat(depth)));
            let mut faults = Faults::default();
            DirectorySettings { filter, base_dn: Some("o=a".into()), ..Default::default() }
                .change_search(&mut Ldap::default(), &mut faults);
            assert_eq!(faults.0.is_empty(), is_taken);
        }
    }
}

//! Pure. A directory as the panel, the API and the metrics show it: without its secrets.

use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::directory::result::{FeedResult, ListResult};
use holdfast_tenancy::directory::runs::{DirectoryState, Run, Runs};
use holdfast_tenancy::directory::settings::{Directory, DirectoryKind, GraphCloud, Source};
use holdfast_tenancy::import::address::written;
use holdfast_tenancy::{DirectoryId, ServiceResult, Timestamp, Versioned, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Time before its end from which a certificate draws a warning.
const WARNING_S: u64 = 30 * 86_400;

/// A directory, with its last run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Directory")]
pub struct DirectoryInfo {
    /// The id.
    pub id: DirectoryId,
    /// The name.
    pub name: String,
    /// The kind.
    pub kind: DirectoryKind,
    /// The domains whose lists it feeds.
    pub domains: Vec<String>,
    /// Addresses that the lists have whatever the directory says.
    pub always_accepted: Vec<String>,
    /// Scheduled runs in a day.
    pub runs_per_day: u8,
    /// The person or key that has last set it up; null if that is not on record.
    #[serde(default)]
    pub made_by: Option<String>,
    /// The settings of LDAP or Active Directory.
    pub ldap: Option<LdapInfo>,
    /// The settings of Microsoft 365.
    pub microsoft_365: Option<GraphInfo>,
    /// The state.
    pub state: DirectoryState,
    /// True while a run is due or under way. The other fields then describe the run before.
    pub running: bool,
    /// The time of the next run; null until a preview is confirmed.
    pub next_run_at: Option<Timestamp>,
    /// The last time at which all lists were up to date.
    pub synced_at: Option<Timestamp>,
    /// Failed runs in a row.
    pub failures: u32,
    /// The last run.
    pub last_run: Option<Run>,
    /// What it did to each list; empty after a failure.
    pub lists: Vec<ListResult>,
}

/// The settings of an LDAP server.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LdapInfo {
    /// The server's URL.
    pub server: String,
    /// The account.
    pub bind_dn: String,
    /// The root of the search.
    pub base_dn: String,
    /// The filter, or empty.
    pub filter: String,
    /// The attributes that hold addresses.
    pub attributes: Vec<String>,
    /// Your certificate authority, or empty.
    pub authority: String,
    /// The name in the server's certificate, or empty.
    #[serde(default)]
    pub certificate_name: String,
    /// The pinned key, or empty.
    pub pin: String,
}

/// The settings of Microsoft 365.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GraphInfo {
    /// The cloud.
    pub cloud: GraphCloud,
    /// The tenant.
    pub tenant: String,
    /// The application's id.
    pub client_id: String,
    /// Our newest certificate in PEM, to be uploaded to the application.
    pub certificate: String,
    /// True until Microsoft has accepted a renewed certificate. The old one serves meanwhile.
    pub renewing: bool,
    /// The end of the certificate that is in use.
    pub certificate_expires_at: Timestamp,
    /// True from 30 days before that.
    pub expires_soon: bool,
}

/// Returns a directory's state, and whether a run is due.
pub(crate) fn standing(view: &View<'_>, directory: &Directory) -> ServiceResult<(DirectoryState, bool)> {
    let runs = Runs::load(view, directory)?;
    let is_due = |is_confirmed| {
        runs.request.is_some() || runs.next_at(directory, is_confirmed).is_some_and(|at| at <= view.now())
    };
    // The feeds are read only when they matter.
    let is_confirmed = is_due(true) && Feed::of(view, directory)?.iter().any(|feed| feed.is_confirmed);
    Ok((runs.state(directory, is_confirmed, view.now()), is_due(is_confirmed)))
}

impl DirectoryInfo {
    /// Describes a directory. Its version covers the settings, and no run.
    pub(super) fn of(view: &View<'_>, directory: &Directory) -> ServiceResult<Versioned<DirectoryInfo>> {
        let feeds = Feed::of(view, directory)?;
        let runs = Runs::load(view, directory)?;
        let (state, running) = standing(view, directory)?;
        let mut ldap = None;
        let mut microsoft_365 = None;
        let mut lists = Vec::new();
        match directory.source.clone() {
            Source::Ldap(it) => {
                let attributes = it.attributes_to_read();
                let server = it.url();
                let bind_dn = it.bind_dn;
                let base_dn = it.base_dn;
                let filter = it.filter;
                ldap = Some(LdapInfo {
                    server,
                    bind_dn,
                    base_dn,
                    filter,
                    attributes,
                    certificate_name: it.certificate_name,
                    authority: it.authority,
                    pin: it.pin,
                });
            }
            Source::Graph(it) => {
                let certificate_expires_at = it.keys.last().map(|key| key.expires_at).unwrap_or_default();
                microsoft_365 = Some(GraphInfo {
                    certificate: it.keys.first().map(|key| key.certificate.clone()).unwrap_or_default(),
                    renewing: it.keys.len() > 1,
                    expires_soon: certificate_expires_at <= view.now().plus(WARNING_S),
                    certificate_expires_at,
                    cloud: it.cloud,
                    tenant: it.tenant,
                    client_id: it.client_id,
                });
            }
        }
        for feed in feeds.iter().filter(|_| runs.last.as_ref().is_some_and(|last| last.failure.is_none())) {
            lists.extend(view.peek(&FeedResult::key(&directory.customer, &feed.domain))?.map(|it| it.shown));
        }
        let value = DirectoryInfo {
            id: directory.id.clone(),
            name: directory.name.clone(),
            kind: directory.source.kind(),
            domains: feeds.iter().map(|feed| feed.domain.clone()).collect(),
            always_accepted: feeds
                .iter()
                .flat_map(|it| it.always.iter().map(|name| written(name, &it.domain)))
                .collect(),
            runs_per_day: directory.runs_per_day,
            made_by: directory.maker.as_ref().map(|it| it.name.clone()),
            ldap,
            microsoft_365,
            state,
            running,
            next_run_at: runs.next_at(directory, feeds.iter().any(|feed| feed.is_confirmed)),
            synced_at: runs.synced_at,
            failures: runs.failures,
            last_run: runs.last,
            lists,
        };
        Ok(Versioned {
            version: view.version(&(
                &value.id,
                directory.revision,
                &value.domains,
                &value.always_accepted,
            ))?,
            value,
        })
    }
}

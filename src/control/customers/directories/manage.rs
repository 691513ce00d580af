//! Adds, changes and removes a customer's directories, and asks for their runs.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_core::queue::feature_level;
use holdfast_tenancy::activity::Topic;
use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::directory::runs::{RunRequest, Runs};
use holdfast_tenancy::directory::settings::{
    DIRECTORIES_MAX, Directory, DirectoryKind, Graph, GraphKey, Ldap, Source,
};
use holdfast_tenancy::leftovers::remove_directory;
use holdfast_tenancy::maker::Maker;
use holdfast_tenancy::{
    CustomerId, DirectoryId, Event, Page, PageRequest, Permission, ServiceError, ServiceResult, Transaction,
    Version, Versioned, View,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::info::DirectoryInfo;
use super::input::{DirectorySettings, open_domains};
use crate::customers::caller::Caller;
use crate::customers::context::require_level;
use crate::directory::graph_key;
use crate::directory::order::{Order, Unreachable};

/// A customer's requests and changes, each of which may start a reading.
const READINGS: Allowance =
    Allowance { purpose: "directory-runs", uses_max: 120, renewal: Renewal::OneEvery(30) };
/// Longest wait for a run. It covers the minute between two readings.
const WAIT_S_MAX: u64 = 90;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The terms of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SyncTerms {
    /// Only reports what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// Carries out removals despite `needs_force`, if they are exactly those that the last run has shown.
    #[serde(default)]
    pub force: bool,
    /// The id of the run that you confirm. The request fails with 409 if another has ended since.
    pub confirms: Option<String>,
    /// Seconds to wait for the run's end, at most 90, which is the default.
    pub wait: Option<u64>,
}

/// Returns a directory that has no settings yet.
fn blank(customer: CustomerId, kind: DirectoryKind) -> Directory {
    let source = match kind {
        DirectoryKind::Microsoft365 => Source::Graph(Graph::default()),
        _ => Source::Ldap(Ldap {
            is_active_directory: kind == DirectoryKind::ActiveDirectory,
            ..Ldap::default()
        }),
    };
    let id = DirectoryId::from([0; _]);
    let changed_at = Default::default();
    Directory {
        customer,
        id,
        name: kind.label().into(),
        revision: 0,
        changed_at,
        maker: None,
        runs_per_day: 24,
        source,
    }
}

fn event(directory: &Directory, verb: &str) -> Event {
    Event::customer(
        &directory.customer,
        format!("{verb} the directory \"{}\" ({})", directory.name, directory.source.place()),
    )
}

/// Writes a directory as its next revision, with the feeds that `settings` give it.
fn store(
    tx: &mut Transaction<'_>,
    mut directory: Directory,
    settings: &DirectorySettings,
) -> ServiceResult<Versioned<DirectoryInfo>> {
    let mut feeds = settings.feeds(tx, &directory)?;
    let search = |source: &Source| match source {
        Source::Ldap(it) => {
            [it.url(), it.bind_dn.clone(), it.base_dn.clone(), it.filter.clone(), it.attributes.join(" ")]
                .join("\n")
        }
        Source::Graph(it) => it.tenant.clone(),
    };
    if tx.get(&directory.key())?.is_some_and(|old| search(&old.source) != search(&directory.source)) {
        feeds.values_mut().for_each(|feed| feed.holds_removals = feed.is_confirmed);
    }
    READINGS.spend(tx, directory.customer.as_str())?;
    for old in Feed::of(tx, &directory)?.iter().filter(|old| !feeds.contains_key(&old.domain)) {
        Feed::end(tx, &directory.customer, &old.domain);
    }
    for (domain, feed) in &feeds {
        let key = Feed::key(&directory.customer, domain);
        if tx.get(&key)?.as_ref() != Some(feed) {
            tx.put(&key, feed)?;
        }
    }
    directory.revision += 1;
    directory.changed_at = tx.now();
    tx.put(&directory.key(), &directory)?;
    DirectoryInfo::of(tx, &directory)
}

impl Caller {
    /// Returns the customer, if the caller has `permission` for all its domains.
    fn for_directories(
        &self,
        view: &View<'_>,
        customer: &str,
        permission: Permission,
    ) -> ServiceResult<CustomerId> {
        let id = self.principal.customer(view, customer, permission)?.id;
        let refusal = || {
            ServiceError::Forbidden("A directory spans domains, so this needs rights for all of them.".into())
        };
        self.principal.domains.is_none().then_some(id).ok_or_else(refusal)
    }

    fn find_directory(
        &self,
        view: &View<'_>,
        (customer, id): (&str, &str),
        permission: Permission,
    ) -> ServiceResult<Directory> {
        let customer = self.for_directories(view, customer, permission)?;
        let id = DirectoryId::parse(id).ok_or(ServiceError::NotFound)?;
        view.get(&Directory::prefix(&customer).key(id.as_str()))?.ok_or(ServiceError::NotFound)
    }

    /// Lists a customer's directories.
    pub async fn directories(
        &self,
        customer: &str,
        request: &PageRequest,
    ) -> ServiceResult<Page<DirectoryInfo>> {
        let customer = self.read(|view| self.for_directories(view, customer, Permission::MailboxesView))?;
        self.look(Event::customer(&customer, "Looked at the directories")).await?;
        let page = self.read(|view| {
            view.page(&Directory::prefix(&customer), request, &|it| request.matches(&it.name))
        })?;
        let items = page.items.iter().map(|it| self.read(|view| Ok(DirectoryInfo::of(view, it)?.value)));
        Ok(Page { items: items.collect::<ServiceResult<_>>()?, next: page.next })
    }

    /// True if the last run of a visible customer's directory has failed, is late or waits for a person.
    pub fn is_out_of_sync(&self, customer: &str, id: &DirectoryId) -> ServiceResult<bool> {
        use holdfast_tenancy::directory::runs::DirectoryState::{Failed, NeedsAttention, Overdue};
        let key = Directory::prefix(&self.visible_customer(customer)?.id).key(id.as_str());
        let standing =
            self.read(|view| view.get(&key)?.map(|it| super::info::standing(view, &it)).transpose())?;
        Ok(matches!(standing, Some((Failed | NeedsAttention | Overdue, _))))
    }

    /// Lists the customers that have a directory and that the caller sees.
    pub fn customers_with_directories(&self) -> ServiceResult<Vec<CustomerId>> {
        let names = self.read(|view| Ok(view.names(&Directory::all())))?;
        let mut ids = Vec::from_iter(
            names.iter().filter_map(|it| Some(self.visible_customer(it.split_once('/')?.0).ok()?.id)),
        );
        ids.dedup();
        Ok(ids)
    }

    /// Returns the directory that `place` names by customer and id.
    pub async fn directory(&self, place: (&str, &str)) -> ServiceResult<Versioned<DirectoryInfo>> {
        let directory = self.read(|view| self.find_directory(view, place, Permission::MailboxesView))?;
        self.look(Event::customer(&directory.customer, "Looked at the directories")).await?;
        self.read(|view| DirectoryInfo::of(view, &directory))
    }

    /// Lists the domains that the directory at `place` may feed, or with an empty id a new one.
    pub async fn domains_for_directory(&self, place: (&str, &str)) -> ServiceResult<Vec<String>> {
        let directory = self.read(|view| match place.1 {
            "" => Ok(blank(
                self.for_directories(view, place.0, Permission::MailboxesChange)?,
                DirectoryKind::Ldap,
            )),
            _ => self.find_directory(view, place, Permission::MailboxesChange),
        })?;
        self.look(Event::customer(&directory.customer, "Looked at the directories")).await?;
        self.read(|view| open_domains(view, &directory))
    }

    /// Checks that the caller may set a directory up, and returns them as its maker.
    fn directory_maker(&self, view: &View<'_>, customer: &str) -> ServiceResult<Option<Maker>> {
        let customer = self.principal.visible_customer(view, customer)?;
        self.require_may_route(view, &customer)?;
        Maker::of(view, &self.principal, &customer).map(Some)
    }

    /// Adds a directory. It changes no list until a preview is confirmed.
    pub async fn add_directory(
        &self,
        customer: &str,
        settings: &DirectorySettings,
    ) -> ServiceResult<DirectoryInfo> {
        let id = self.read(|view| self.for_directories(view, customer, Permission::MailboxesChange))?;
        let no_kind =
            || ServiceError::invalid("kind", "Choose `active_directory`, `ldap` or `microsoft_365`.");
        let mut new = settings.applied_to(blank(id, settings.kind.ok_or_else(no_kind)?))?;
        self.refuse_forbidden(&new.source).await?;
        if let Source::Graph(graph) = &mut new.source {
            self.read(|view| settings.feeds(view, &blank(new.customer.clone(), DirectoryKind::Ldap)))?;
            graph.keys.push(self.new_graph_key().await?);
        }
        self.change(|tx| {
            self.for_directories(tx, customer, Permission::MailboxesChange)?;
            let maker = self.directory_maker(tx, customer)?;
            require_level(tx, feature_level::DIRECTORIES)?;
            tx.reserve(&Directory::prefix(&new.customer), DIRECTORIES_MAX, "directories")?;
            let directory = Directory { id: tx.new_id(), maker, ..new.clone() };
            Ok((store(tx, directory, settings)?.value, event(&new, "Added")))
        })
        .await
    }

    /// Changes a directory. One with a confirmed feed then runs at once.
    pub async fn change_directory(
        &self,
        place: (&str, &str),
        settings: &DirectorySettings,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<DirectoryInfo>> {
        let old = self.read(|view| self.find_directory(view, place, Permission::MailboxesChange))?;
        let new = settings.applied_to(old.clone())?;
        self.refuse_forbidden(&new.source).await?;
        self.change(|tx| {
            let maker = self.directory_maker(tx, place.0)?;
            if self.find_directory(tx, place, Permission::MailboxesChange)? != old {
                return Err(ServiceError::Changed);
            }
            DirectoryInfo::of(tx, &old)?.version.check(expected)?;
            Ok((store(tx, Directory { maker, ..new.clone() }, settings)?, event(&new, "Changed")))
        })
        .await
    }

    /// Makes a new certificate for Microsoft. The one in use serves until the new one works.
    pub async fn renew_directory_certificate(
        &self,
        place: (&str, &str),
    ) -> ServiceResult<Versioned<DirectoryInfo>> {
        self.read(|view| self.find_directory(view, place, Permission::MailboxesChange))?;
        let key = self.new_graph_key().await?;
        self.change(|tx| {
            let mut directory = self.find_directory(tx, place, Permission::MailboxesChange)?;
            let Source::Graph(graph) = &mut directory.source else {
                return Err(ServiceError::Refused(
                    "Only a directory of Microsoft 365 has a certificate of ours.".into(),
                ));
            };
            graph.keys = [key.clone()].into_iter().chain(graph.keys.pop()).collect();
            let event = event(&directory, "Made a new certificate for");
            Ok((store(tx, directory, &DirectorySettings::default())?, event))
        })
        .await
    }

    /// Removes a directory. Its lists stay as they are.
    pub async fn remove_directory(
        &self,
        place: (&str, &str),
        expected: Option<&Version>,
    ) -> ServiceResult<()> {
        self.change(|tx| {
            let directory = self.find_directory(tx, place, Permission::MailboxesChange)?;
            DirectoryInfo::of(tx, &directory)?.version.check(expected)?;
            remove_directory(tx, &directory)?;
            Ok(((), event(&directory, "Removed")))
        })
        .await
    }

    /// Asks for a run, which replaces any that is under way, and waits for it as `terms` say.
    pub async fn sync_directory(
        &self,
        place: (&str, &str),
        terms: &SyncTerms,
    ) -> ServiceResult<DirectoryInfo> {
        let find = |view: &View<'_>| self.find_directory(view, place, Permission::MailboxesChange);
        let asked = self.change(|tx| {
            let directory = find(tx)?;
            let &SyncTerms { dry_run, force, .. } = terms;
            let runs = Runs::load(tx, &directory)?;
            if terms.confirms.is_some() && terms.confirms.as_ref() != runs.last.as_ref().map(|last| &last.id)
            {
                return Err(ServiceError::Refused(
                    "Another run has ended meanwhile. Review its result, and confirm that.".into(),
                ));
            }
            READINGS.spend(tx, directory.customer.as_str())?;
            let request = Some(RunRequest { id: tx.new_token(), at: tx.now(), dry_run, force });
            tx.put(&Runs::key(&directory), &Runs { request, ..runs })?;
            let verb = if dry_run {
                "Asked for a preview of"
            } else if force {
                "Confirmed the removals of"
            } else {
                "Asked for a sync of"
            };
            let event = event(&directory, verb).under(Topic::Mailboxes);
            Ok((directory, event))
        });
        let directory = asked.await?;
        let deadline = clock::after(Duration::from_secs(terms.wait.unwrap_or(WAIT_S_MAX).min(WAIT_S_MAX)));
        while clock::now() < deadline
            && self.service.read(|view| Runs::load(view, &directory))?.request.is_some()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.read(|view| Ok(DirectoryInfo::of(view, &find(view)?)?.value))
    }

    /// Refuses a server that the guard forbids now. Each run checks again.
    async fn refuse_forbidden(&self, source: &Source) -> ServiceResult<()> {
        if matches!(source, Source::Ldap(_))
            && let Err(Unreachable::Forbidden(why)) =
                Box::pin(Order::new(&self.service.operations.delivery, source, [].into())).await
        {
            return Err(ServiceError::invalid("server", why));
        }
        Ok(())
    }

    async fn new_graph_key(&self) -> ServiceResult<GraphKey> {
        let (_turn, settings) = (self.service.heavy_work.lock().await, self.service.settings());
        let made = holdfast_cluster::blocking(move || graph_key::generate(&settings.site.name)).await;
        made.ok()
            .and_then(Result::ok)
            .ok_or_else(|| ServiceError::Unavailable("No key could be made. Try again.".into()))
    }
}

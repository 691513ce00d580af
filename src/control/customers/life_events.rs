//! Carries out the steps of life events that take several log entries, whoever causes them.
//!
//! Each hides before it shows, and may be repeated. So an interruption shows nobody too much.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_base::clock;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_tenancy::addresses::{Description, Links, Regrouping, Stored};
use holdfast_tenancy::beginnings::{self, Beginning};
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::filter::moving::{self, Mailboxes};
use holdfast_tenancy::filter::place;
use holdfast_tenancy::filter::settings::Exceptions;
use holdfast_tenancy::life_events::LifeEvent;
use holdfast_tenancy::person::Person;
use holdfast_tenancy::route::own_route;
use holdfast_tenancy::{ServiceError, ServiceResult, Transaction, lapsed_logins};

use super::context::Service;
use super::list_work::in_background;
use crate::operations::error::OperationError;
use crate::operations::settings_patch::SettingsPatch;

/// Attempts at a change of a domain's addresses that keeps losing races.
const ATTEMPTS_MAX: usize = 8;

impl Service {
    /// Commits `step` until it writes nothing.
    pub(super) async fn repeat(
        &self,
        mut step: impl FnMut(&mut Transaction<'_>) -> ServiceResult<()> + Send,
    ) -> ServiceResult<()> {
        while self.commit(&mut step).await?.1.is_some() {}
        Ok(())
    }

    pub(super) fn quarantine_owner_of(&self, domain: &str) -> ServiceResult<Option<QuarantineOwner>> {
        let owner = self.read(|view| view.get(&Owner::key(domain)))?;
        Ok(owner.map(|it| QuarantineOwner { customer: it.customer.to_string(), domain: domain.into() }))
    }

    /// Ends the logins of `domain` that have lapsed. Precedes each change that could revive them.
    pub(super) async fn end_lapsed_logins(&self, domain: &str) -> ServiceResult<()> {
        let Some(owner) = self.quarantine_owner_of(domain)? else { return Ok(()) };
        self.catch_up().await?;
        self.end_logins(&owner, &[]).await
    }

    /// Ends the logins of `names`, and those that have lapsed.
    pub(super) async fn end_logins(&self, owner: &QuarantineOwner, names: &[String]) -> ServiceResult<()> {
        let names = BTreeSet::from_iter(names.iter().map(String::as_str));
        for QuarantineOwner { domain, .. } in self.read(|view| Ok(place::family(view, owner)))? {
            self.repeat(|tx| lapsed_logins::end_some(tx, &domain, &names)).await?;
        }
        Ok(())
    }

    /// Logs out all mailbox users of a domain and its aliases.
    pub(super) async fn end_all_logins(&self, owner: &QuarantineOwner) -> ServiceResult<()> {
        let list = self.read(|view| Ok(view.queue().list_for(&owner.domain).cloned()))?;
        let names = Vec::from_iter(list.iter().flat_map(|it| it.names()).map(String::from));
        self.end_logins(owner, &names).await
    }

    pub(super) fn servers_of(&self, domain: &str) -> ServiceResult<Vec<(String, u16)>> {
        self.read(|view| Ok(own_route(view, domain).map(|it| it.hosts.clone()).unwrap_or_default()))
    }

    /// Precedes a change of a domain's servers to `new`. If one goes, the logins end whose links it got.
    pub async fn before_servers(&self, domain: &str, new: &[(String, u16)]) -> ServiceResult<()> {
        let drops_one = self.servers_of(domain)?.iter().any(|it| !new.contains(it));
        match self.quarantine_owner_of(domain)?.filter(|_| drops_one) {
            Some(owner) => self.end_all_logins(&owner).await,
            None => Ok(()),
        }
    }

    /// Returns a beginning that follows all mail so far.
    pub(super) fn beginning_now(&self) -> Beginning {
        let index = *self.operations.cluster.applied().borrow();
        Beginning { at_ms: clock::wall().timestamp_millis() as u64, index }
    }

    /// Marks that `names` begin now, or for `None` all mailboxes.
    pub(super) async fn mark(
        &self,
        owner: &QuarantineOwner,
        names: Option<&[String]>,
    ) -> ServiceResult<Beginning> {
        let now = self.beginning_now();
        let parts = names.map_or(vec![None], |all| all.chunks(beginnings::NAMES_MAX).map(Some).collect());
        for part in parts {
            self.commit(|tx| beginnings::mark(tx, owner, part, now)).await?;
        }
        Ok(now)
    }

    /// Gives the addresses `names` a new holder.
    pub(super) async fn begin_anew(&self, owner: &QuarantineOwner, names: &[String]) -> ServiceResult<()> {
        if names.is_empty() {
            return Ok(());
        }
        let now = self.mark(owner, Some(names)).await?;
        self.end_logins(owner, names).await?;
        self.set_aside(owner, names.to_vec(), now).await
    }

    async fn set_aside(
        &self,
        owner: &QuarantineOwner,
        all: Vec<String>,
        now: Beginning,
    ) -> ServiceResult<()> {
        if all.is_empty() {
            return Ok(());
        }
        let all = in_background(move || Mailboxes::new(all.iter().map(|name| (name, ())))).await?;
        self.repeat(|tx| {
            moving::set_aside_some(tx, owner, &all, now.at_ms);
            Ok(())
        })
        .await
    }

    /// Notes whether somebody else may get the mail for the accounts with the addresses `names`.
    pub(super) async fn note_accounts(
        &self,
        owner: &QuarantineOwner,
        names: &[String],
        has_lost_address: bool,
    ) -> ServiceResult<()> {
        self.repeat(|tx| {
            let all = Person::with_addresses(tx, owner, names)?.into_iter();
            all.filter(|it| it.has_lost_address != has_lost_address)
                .try_for_each(|it| Person { has_lost_address, ..it }.save(tx))
        })
        .await
    }

    /// Ends the work of `names` as managers of groups, and the links in the digests that they got for it.
    pub(super) async fn dismiss_managers(
        &self,
        owner: &QuarantineOwner,
        names: &[String],
    ) -> ServiceResult<()> {
        let stored = self.read(|view| Ok(Stored::read(view, owner)))?;
        let names = Arc::<[String]>::from(names);
        let leaving = names.clone();
        let groups = in_background(move || stored.links().map(|mut it| it.dismiss(&leaving))).await??;
        if groups.is_empty() {
            return Ok(());
        }
        self.mark(owner, Some(&groups)).await?;
        self.change_links(owner, move |mut links| {
            links.dismiss(&names);
            links
        })
        .await
    }

    /// Lets all mailboxes of a domain begin now, each by itself.
    async fn begin_list(&self, owner: &QuarantineOwner) -> ServiceResult<()> {
        self.mark(owner, None).await?;
        self.part_addresses(owner, owner).await?;
        self.end_logins(owner, &[]).await
    }

    /// Parts the addresses that the list of `from` joins. In `owner` each keeps the settings and blocks.
    async fn part_addresses(&self, owner: &QuarantineOwner, from: &QuarantineOwner) -> ServiceResult<()> {
        let stored = self.read(|view| Ok(Stored::read(view, from)))?;
        let plan = |links: Links| (Mailboxes::with_addresses(&links.further_addresses()), links.parted());
        let (further, parted) = in_background(move || stored.links().map(plan)).await??;
        self.repeat(|tx| moving::hand_down_some(tx, owner, &further)).await?;
        self.change_links(owner, move |_| parted.clone()).await
    }

    /// Follows a change that may have deleted the domain's own list.
    pub async fn after_dropping(&self, domain: &str) -> ServiceResult<()> {
        let has_list = self.read(|view| Ok(view.queue().mailbox_lists().contains_key(domain)))?;
        match self.quarantine_owner_of(domain)?.filter(|_| !has_list) {
            Some(owner) => self.part_addresses(&owner, &owner).await,
            None => Ok(()),
        }
    }

    /// Gives an `alias` that ends the settings which it had through its `main` domain.
    pub(super) async fn inherit(&self, main: &QuarantineOwner, alias: &QuarantineOwner) -> ServiceResult<()> {
        self.copy_settings(LifeEvent::AliasEnds, main, alias).await?;
        self.part_addresses(alias, main).await
    }

    /// Precedes an operator's `update` of a domain's settings. One that will be refused hides nothing.
    pub async fn before_routing(&self, domain: &str, update: &SettingsPatch) -> Result<(), OperationError> {
        let unavailable = |why: ServiceError| OperationError::Unavailable(why.to_string());
        if self.quarantine_owner_of(domain)?.is_some()
            && let Ok(new) = self.operations.preview_route(domain, update).await
        {
            self.before_servers(domain, &new.hosts).await.map_err(unavailable)?;
        }
        if !["alias_of", "subaddress_delimiter"].iter().any(|name| update.named.contains_key(*name)) {
            return Ok(());
        }
        let now = self.operations.preview_route(domain, update).await?;
        let Some(owner) = self.quarantine_owner_of(domain)? else { return Ok(()) };
        self.commit(|tx| {
            let was = own_route(tx, domain).cloned().unwrap_or_default();
            beginnings::follow_route(tx, &owner, [&was, &now], self.beginning_now())
        })
        .await
        .map(drop)
        .map_err(unavailable)
    }

    /// Precedes a change of a domain's list. Each of the `names` that is not in it yet begins now.
    pub async fn before_changing(
        &self,
        domain: &str,
        names: &[String],
        removed: &[String],
    ) -> ServiceResult<()> {
        let Some(owner) = self.quarantine_owner_of(domain)? else { return Ok(()) };
        if !removed.is_empty() {
            let departures = Vec::from_iter(removed.iter().filter_map(|name| beginnings::departure(name)));
            self.commit(|tx| beginnings::start(tx, &owner, self.beginning_now())).await?;
            self.mark(&owner, Some(&departures)).await?;
        }
        // An alias refuses the change, unless the same request ends it.
        if names.is_empty() || self.read(|view| Ok(place::followed(view, &owner)))? != owner {
            return Ok(());
        }
        self.catch_up().await?;
        let Some(list) = self.read(|view| Ok(view.queue().mailbox_lists().get(domain).cloned()))? else {
            return self.begin_list(&owner).await;
        };
        let new = Vec::from_iter(names.iter().filter(|name| !name.is_empty() && !list.has(name)).cloned());
        if !list.is_enforced || new.is_empty() {
            return self.end_logins(&owner, &[]).await;
        }
        self.dismiss_managers(&owner, &new).await?;
        self.begin_anew(&owner, &new).await?;
        self.change_links(&owner, move |links| links.without(&new.iter().map(String::as_str).collect())).await
    }

    /// Follows the removal of `names` from a domain's list.
    pub async fn after_removing(&self, domain: &str, names: &[String]) -> ServiceResult<()> {
        let Some(owner) = self.quarantine_owner_of(domain)?.filter(|_| !names.is_empty()) else {
            return Ok(());
        };
        self.note_accounts(&owner, names, true).await?;
        self.dismiss_managers(&owner, names).await
    }

    pub(super) async fn change_links(
        &self,
        owner: &QuarantineOwner,
        change: impl Fn(Links) -> Links + Clone + Send + 'static,
    ) -> ServiceResult<()> {
        for _ in 0..ATTEMPTS_MAX {
            let stored = self.read(|view| Ok(Stored::read(view, owner)))?;
            let change = change.clone();
            let planned = in_background(move || stored.links().map(|it| (Stored::of(&change(it)), stored)));
            let (wanted, stored) = planned.await??;
            match self.store_links(owner, stored, &wanted).await {
                Err(ServiceError::Changed) => {}
                result => return result,
            }
        }
        Err(ServiceError::TooMany(1))
    }

    async fn store_links(
        &self,
        owner: &QuarantineOwner,
        mut stored: Stored,
        wanted: &Stored,
    ) -> ServiceResult<()> {
        while stored != *wanted {
            stored = self.commit(|tx| stored.approach(tx, owner, wanted)).await?.0;
        }
        Ok(())
    }

    /// Works out what `description` does to the list, before or after names are `added` and `removed`.
    pub(super) async fn plan_regrouping(
        &self,
        owner: &QuarantineOwner,
        description: Description,
        [added, removed]: [Vec<String>; 2],
    ) -> ServiceResult<(Regrouping, Stored)> {
        let (stored, list, own) = self.read(|view| {
            let list = view.queue().mailbox_lists().get(&owner.domain).cloned();
            Ok((Stored::read(view, owner), list, view.all(&Exceptions::prefix(owner))?))
        })?;
        let own = BTreeMap::from_iter(own.into_iter().map(|it| (it.name, it.filter)));
        let plan = move || {
            // Joining two mailboxes with different settings would drop those of one.
            let stays_apart =
                |alias: &str, main: &str| own.get(alias).is_some_and(|it| Some(it) != own.get(main));
            let [added, removed] = [added, removed].map(BTreeSet::from_iter);
            let is_listed = |name: &str| {
                added.contains(name)
                    || !removed.contains(name) && list.as_ref().is_some_and(|it| it.has(name))
            };
            let links = stored.links()?.without(&added.iter().map(String::as_str).collect());
            let regrouping = links.regroup(&description, (&is_listed, &added), &stays_apart);
            Ok((regrouping, stored))
        };
        in_background(plan).await?
    }

    /// False until all nodes are upgraded. The next import or sync after that describes everybody again.
    pub(super) fn can_regroup(&self) -> ServiceResult<bool> {
        self.read(|view| Ok(view.queue().level() >= feature_level::HOLDERS))
    }

    /// Carries such a plan out.
    pub(super) async fn regroup(
        &self,
        owner: &QuarantineOwner,
        (plan, stored): (Regrouping, Stored),
    ) -> ServiceResult<()> {
        if !self.can_regroup()? {
            return Ok(());
        }
        let Regrouping { links, reassigned, redirected, joined, new_aliases } = plan;
        self.note_accounts(owner, &reassigned, true).await?;
        self.set_aside(owner, new_aliases, self.beginning_now()).await?;
        self.begin_anew(owner, &reassigned).await?;
        // This ends the links in the digests that a group's members or former managers have.
        self.mark(owner, Some(&redirected)).await?;
        // Otherwise the user of a joined address would be logged in to its new mailbox.
        if !joined.is_empty() {
            self.end_logins(owner, &Vec::from_iter(joined.keys().cloned())).await?;
        }
        let prepare = move || {
            let mains = BTreeSet::from_iter(joined.values().cloned());
            (
                Mailboxes::new(joined.iter().map(|(name, main)| (name, main.clone()))),
                mains,
                Stored::of(&links),
            )
        };
        let (joined, mains, wanted) = in_background(prepare).await?;
        if wanted != stored {
            self.repeat(|tx| moving::join_some(tx, owner, &joined)).await?;
            self.repeat(|tx| moving::rewind_some(tx, owner, &mains)).await?;
            self.store_links(owner, stored, &wanted).await?;
        }
        Ok(())
    }

    /// Gives the owner `to` the settings of `from` that `event` copies.
    pub(super) async fn copy_settings(
        &self,
        event: LifeEvent,
        from: &QuarantineOwner,
        to: &QuarantineOwner,
    ) -> ServiceResult<()> {
        self.repeat(|tx| moving::copy_some(tx, event, from, to)).await
    }

    /// Returns each of `domains` that is a customer's alias, with its main domain.
    pub fn aliases_among<'a>(
        &self,
        domains: impl Iterator<Item = &'a String>,
    ) -> Vec<(QuarantineOwner, QuarantineOwner)> {
        let with_main = |domain: &String| {
            let owner = self.quarantine_owner_of(domain).ok()??;
            let main = self.read(|view| Ok(place::followed(view, &owner))).ok()?;
            (main != owner).then_some((owner, main))
        };
        domains.filter_map(with_main).collect()
    }

    /// Gives those of the former `aliases` that have ended the settings of their main domains.
    pub async fn after_ending(&self, aliases: &[(QuarantineOwner, QuarantineOwner)]) -> ServiceResult<()> {
        for (alias, main) in aliases {
            let has_ended = |view: &holdfast_tenancy::View<'_>| Ok(place::followed(view, alias) == *alias);
            if self.read(has_ended)? {
                self.inherit(main, alias).await?;
                if self.read(|view| Ok(view.queue().list_for(&alias.domain).is_some()))? {
                    self.begin_list(alias).await?;
                }
            }
        }
        Ok(())
    }
}

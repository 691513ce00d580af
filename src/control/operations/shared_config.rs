//! Reads and changes the configuration that the cluster shares: routes, mailbox lists and pauses.
//!
//! The routes and lists of customers' domains belong to the panel, and those of drills to their
//! drill. Neither is read or changed here.
//!
//! `export` sorts names and leaves out defaults. A route that was removed with `--hold` has only
//! `held = true`. `apply` commits one log entry of at most 1 MiB, and is refused if somebody has
//! changed the same route or list meanwhile. The audit log keeps the old and new values. In a
//! fleet, `export`, `diff` and `apply` cover all clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{COMMAND_BYTES_MAX, Fence, LogIndex};
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::config_change::ConfigChange;
use holdfast_core::queue::tables::mailboxes::MailboxList;
use holdfast_core::queue::tables::pauses::{PAUSES_MAX, REASON_BYTES_MAX, RoutePause};
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::queue::{Command, Queue, RouteEntry, drill_domain, feature_level};
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::pause::BY_CUSTOMER;

use super::audit_recorder::changes::{self, RouteState};
use super::context::{Operations, postmaster_of};
use super::error::OperationError;
use super::fleet_mail::MailCall;
use super::queue::QueuePages;
use super::routes::{SETTINGS_NEED_UPGRADE, route_name};

/// Time to get a current view of the configuration.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// The operators' configuration at one moment.
pub struct SharedConfig {
    /// The routes, by name.
    pub routes: BTreeMap<String, RouteEntry>,
    /// The mailbox lists, by domain.
    pub lists: BTreeMap<String, MailboxList>,
    /// The running pauses, by name.
    pub pauses: BTreeMap<String, RoutePause>,
}

/// The result of [`Operations::set_pause`].
pub struct PauseSet {
    /// The name, in normal form.
    pub name: String,
    /// The pause that ran under this name before.
    pub was: Option<RoutePause>,
    /// True if a route other than `*` covers the name.
    pub is_routed: bool,
    /// The name of a pause that still covers it.
    pub paused_by: Option<String>,
}

/// Returns the refusal for a name that is not the operators' to configure.
fn foreign(queue: &Queue, name: &str) -> Option<OperationError> {
    let owner = if drill_domain::is_reserved(name) {
        "is reserved for `holdfast drill`"
    } else {
        queue
            .records()
            .get(Owner::key(name).as_str())
            .map(|_| "belongs to a customer, who sets it up in the panel")?
    };
    Some(OperationError::Refused(format!("{name} {owner}: take it out of the file")))
}

/// Checks an operator's reason, and makes a pause of the operator `by` that begins now.
///
/// # Errors
/// If the reason is empty, too long, or more than one line.
pub fn new_pause(because: &str, by: &str) -> Result<RoutePause, OperationError> {
    let because = because.trim();
    if because.is_empty() || because.len() > REASON_BYTES_MAX || because.contains(char::is_control) {
        let why = format!("a pause needs a reason: one line of up to {REASON_BYTES_MAX} bytes");
        return Err(OperationError::Invalid(why));
    }
    Ok(RoutePause { because: because.into(), by: by.into(), since_unix_s: clock::unix_s() })
}

impl Operations {
    /// Returns the configuration, including every change that was committed before the call.
    ///
    /// # Errors
    /// If there is no quorum.
    pub async fn shared_config(&self) -> Result<SharedConfig, OperationError> {
        self.catch_up(clock::after(READ_TIMEOUT)).await?;
        let queue = lock(&self.queue);
        let mut routes = queue.routes().clone();
        let mut lists = queue.mailbox_lists().clone();
        routes.retain(|name, _| foreign(&queue, name).is_none());
        for entry in routes.values_mut() {
            // The file says only whom an alias follows.
            if let Some(main) = entry.alias_of() {
                entry.route = Some(DomainSettings::default().for_alias_of(main));
            }
        }
        lists.retain(|domain, _| foreign(&queue, domain).is_none());
        // A customer's pause has an end, which no file can say.
        let mut pauses = queue.pauses().running().clone();
        pauses.retain(|_, pause| pause.by != BY_CUSTOMER);
        Ok(SharedConfig { routes, lists, pauses })
    }

    /// Commits `change` in one log entry, or only checks it if `dry_run` is set.
    ///
    /// # Errors
    /// If a name is not the operators', mail waits for a removed route, or the commit fails.
    pub async fn configure(&self, mut change: ConfigChange, dry_run: bool) -> Result<(), OperationError> {
        let is_normal = change
            .routes
            .keys()
            .chain(change.pauses.keys())
            .all(|name| route_name(name).as_ref() == Ok(name))
            && change
                .mailboxes
                .keys()
                .all(|domain| postmaster_of(domain).is_ok_and(|it| it.domain() == domain));
        if !is_normal {
            return Err(OperationError::Invalid("a name is not in its normal form".into()));
        }
        let mut names = change.routes.keys().chain(change.mailboxes.keys());
        if let Some(refusal) = names.find_map(|name| foreign(&lock(&self.queue), name)) {
            return Err(refusal);
        }
        super::aliases::complete(&lock(&self.queue), &mut change)?;
        self.refuse_if_mail_waits(&change.routes).await?;
        self.check_file_for_tls(&change.routes).await?;
        if dry_run {
            return self.configure_command(change).map(drop);
        }
        let held = change.routes.iter().filter(|(_, (_, change))| *change == RouteChange::Hold);
        self.note_tls_before_hold(&Vec::from_iter(held.map(|(name, _)| name.as_str()))).await?;
        self.commit_config(change).await
    }

    /// Words the values that `change` would replace, and its own. Pauses, then removals, come first.
    ///
    /// # Errors
    /// If there is no quorum.
    pub(crate) async fn audited_changes(&self, change: &ConfigChange) -> Result<Vec<String>, OperationError> {
        self.catch_up(clock::after(READ_TIMEOUT)).await?;
        let queue = lock(&self.queue);
        let mut found = Vec::from_iter(change.pauses.iter().filter_map(|(name, now)| {
            changes::pause(name, queue.pauses().running().get(name), now.as_ref().map(|now| &*now.because))
        }));
        let mut routes = Vec::from_iter(&change.routes);
        routes.sort_by_key(|(_, (_, change))| matches!(change, RouteChange::Set(_)));
        found.extend(routes.into_iter().filter_map(|(name, (_, change))| {
            let now = match change {
                RouteChange::Set(route) => RouteState::Set(route),
                RouteChange::Hold => RouteState::Held,
                RouteChange::Remove => RouteState::Absent,
            };
            changes::route(name, RouteState::of(queue.routes().get(name).map(|entry| &entry.route)), now)
        }));
        found.extend(change.mailboxes.iter().map(|(domain, (_, edit))| {
            let was = queue.mailbox_lists().get(domain);
            let now = edit.as_ref().map_or(changes::list_size(None), |edit| {
                let added = edit.added.len();
                let removed = edit.removed.len();
                let size = (was.map_or(0, MailboxList::len) + added).saturating_sub(removed);
                format!("{size} ({added} added, {removed} removed)")
            });
            changes::mailboxes(domain, &changes::list_size(was), &now)
        }));
        Ok(found)
    }

    /// Words the size of a domain's mailbox list for the audit log.
    pub(crate) async fn audited_list_size(&self, domain: &str) -> Result<String, OperationError> {
        let postmaster = postmaster_of(domain)?;
        self.catch_up(clock::after(READ_TIMEOUT)).await?;
        Ok(changes::list_size(lock(&self.queue).mailbox_lists().get(postmaster.domain())))
    }

    /// Returns the pause that covers a domain or a route, with its name.
    pub fn pause_covering(&self, name: &str) -> Option<(String, RoutePause)> {
        lock(&self.queue).pause_covering(name).map(|(name, pause)| (name.into(), pause.clone()))
    }

    /// Starts or rewords a pause, or ends it if `because` is `None`.
    ///
    /// # Errors
    /// If name or reason is malformed, nothing is there to resume, or the commit fails.
    pub async fn set_pause(
        &self,
        name: &str,
        because: Option<&str>,
        by: &str,
    ) -> Result<PauseSet, OperationError> {
        let name = route_name(name)?;
        let pause = because.map(|because| new_pause(because, by)).transpose()?;
        self.catch_up(clock::after(READ_TIMEOUT)).await?;
        let covering = || self.pause_covering(&name).map(|(name, _)| name);
        let was = lock(&self.queue).pauses().running().get(&name).cloned();
        if let Some(wider) = covering().filter(|_| pause.is_none() && was.is_none()) {
            return Err(OperationError::Refused(format!("{name} is paused as part of {wider}: resume that")));
        }
        let pauses = BTreeMap::from([(name.clone(), pause)]);
        self.commit_config(ConfigChange { pauses, ..ConfigChange::default() }).await?;
        self.catch_up(clock::after(READ_TIMEOUT)).await?;
        let is_routed = lock(&self.queue).route(&name).is_some_and(|(route, _)| route != "*");
        Ok(PauseSet { paused_by: covering(), name, was, is_routed })
    }

    /// Scans each cluster's queue once for mail under the routes that are to be removed.
    async fn refuse_if_mail_waits(
        &self,
        routes: &BTreeMap<String, (LogIndex, RouteChange)>,
    ) -> Result<(), OperationError> {
        let is_removed =
            |name: &str| routes.get(name).is_some_and(|(_, change)| *change == RouteChange::Remove);
        let refusal = |name: &str| {
            OperationError::Refused(format!(
                "mail waits for the route {name}: keep the route, give it `held = true`, or return its mail \
                 with `route remove {name} --bounce`"
            ))
        };
        let mut pages = QueuePages::new(&self.queue);
        while routes.keys().any(|name| is_removed(name))
            && let Some(messages) = pages.next().await
        {
            let queue = lock(&self.queue);
            let recipients =
                messages.iter().flat_map(|it| it.pending().map(|n| &it.envelope.recipients[n as usize]));
            let mut names =
                recipients.filter_map(|recipient| Some(queue.route(recipient.address.domain())?.0));
            if let Some(name) = names.find(|name| is_removed(name)) {
                return Err(refusal(name));
            }
        }
        let removed = Vec::from_iter(routes.keys().filter(|name| is_removed(name)).cloned());
        if removed.is_empty() {
            return Ok(());
        }
        let counts = self.count_elsewhere(MailCall::UnderRoutes(removed.clone())).await?;
        removed
            .iter()
            .zip(counts)
            .find(|(_, count)| *count > 0)
            .map_or(Ok(()), |(name, _)| Err(refusal(name)))
    }

    fn configure_command(&self, change: ConfigChange) -> Result<Command, OperationError> {
        let command = Command::Configure { change };
        // Checked here too: an older leader would append a command it cannot read, and stop.
        if lock(&self.queue).level() < feature_level::CONFIGURE {
            return Err(OperationError::LevelTooLow("pauses and `apply`"));
        }
        if !lock(&self.queue).allows(&command) {
            return Err(SETTINGS_NEED_UPGRADE);
        }
        if command.encode().len() > COMMAND_BYTES_MAX {
            return Err(too_large());
        }
        Ok(command)
    }

    async fn commit_config(&self, change: ConfigChange) -> Result<(), OperationError> {
        match self.propose(self.configure_command(change)?, Fence::Any).await?.0 {
            Some(CommandResult::Done) => Ok(()),
            Some(CommandResult::Conflict) => {
                Err(OperationError::Conflict("a route or list was changed meanwhile: run it again".into()))
            }
            Some(CommandResult::NoRoom) => Err(OperationError::Refused(format!(
                "no room: the disks are full, or there would be more than {} mailboxes or {PAUSES_MAX} \
                 pauses, counting those of the last two hours",
                lock(&self.queue).address_usage().1
            ))),
            result => Err(OperationError::Refused(format!("not done: {result:?}"))),
        }
    }
}

/// Returns the refusal of a change that does not fit into one log entry.
pub fn too_large() -> OperationError {
    OperationError::Refused(
        "the change is larger than 1 MiB, so it cannot be atomic: load large lists with `mailbox load` \
         first, or apply the file in parts"
            .into(),
    )
}

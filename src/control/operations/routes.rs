//! Lists, sets and removes routes.
//!
//! A route's name ignores case and a final dot. `bücher.example` is stored as
//! `xn--bcher-kva.example`, and `*.example.org` as `.example.org`. A host may stand in brackets and
//! name its port, as in Postfix's `[mail.example.org]:submission`.
//!
//! `route set` needs `--to` or `--mx` for a new or held route, and with `--replace`. It refuses
//! contradictions, such as `--mx` with pinned keys, and warns on standard error if pins or a login
//! may not fit the new hosts. It prints the route before and after: `was`, `now` and `notes` in
//! JSON. Across a change of leader it retries for 15 s, and exits with 3 if the outcome is still
//! unknown.
//!
//! A guarded route becomes an operator's by `--mx`, `--replace`, or `--to` with none of its hosts,
//! and the command says so. Any other change leaves it guarded. `route list` ends its line with
//! `guarded`, and has `"guarded": true` in JSON.
//!
//! A route cannot be removed while another domain is its alias. Removal forgets its options, with
//! `--hold` all but the TLS policy, and an interrupted removal can leave it held. `status` counts
//! held mail, and `route list` shows its domain. `route set` releases that mail, with the same
//! extra time as after a pause, and `route remove --bounce` returns it. A sender in the removed
//! domain gets no bounce, because it has nowhere to go, but the mail counts as returned.

use std::fmt;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::config::filter::Scanner;
pub use holdfast_base::config::host::ascii_name;
use holdfast_base::sync::lock;
use holdfast_cluster::{Fence, LogIndex, ProposeError};
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::drill_domain;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::quarantine::options::Profile;
use holdfast_core::queue::tables::routes::{RouteChange, TlsMin, TlsPolicy};
use holdfast_relay::deliver::host::next_hop::pending_under;
use holdfast_relay::deliver::leader_actions::operator::Actor;
use holdfast_tenancy::alias;
use holdfast_tenancy::domain::Owner;
use serde::{Deserialize, Serialize};

use super::audit_recorder::Act;
use super::audit_recorder::changes::{self, RouteState};
use super::context::{Operations, confirm};
use super::error::OperationError;
use super::fleet_mail::MailCall;
use super::queue::QueuePages;
use super::settings_patch::SettingsPatch;

/// Time for `route set` to get a current view of the route table, over all its attempts.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that `route remove --bounce` waits for the results of open transactions.
const BOUNCE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The refusal of route limits while a node runs a version without them.
pub const LIMITS_NEED_UPGRADE: OperationError = OperationError::LevelTooLow("route limits");

/// The refusal of a setting whose tag a member does not know.
pub const SETTINGS_NEED_UPGRADE: OperationError = OperationError::LevelTooLow("these settings");

/// A row of the route table.
#[derive(Clone, Debug)]
pub struct DomainRoute {
    /// The domain, `.domain` or `*`.
    pub domain: String,
    /// The route; `None` if it was removed and its mail is held.
    pub route: Option<DomainSettings>,
}

/// The result of [`Operations::set_route`].
#[derive(Clone, Debug)]
pub struct RouteSet {
    /// The row before the change, if there was one.
    pub was: Option<DomainRoute>,
    /// The row after the change.
    pub now: DomainRoute,
    /// Consequences that the operator may not expect.
    pub notes: Vec<RouteNote>,
}

impl RouteSet {
    /// Words the old and new values for the audit log.
    pub(crate) fn audited(&self) -> Option<String> {
        let was = RouteState::of(self.was.as_ref().map(|was| &was.route));
        changes::route(&self.now.domain, was, RouteState::of(Some(&self.now.route)))
    }

    /// Describes the change from `was` to `now`. `has_login` tells if a route has a login.
    pub(crate) fn new(
        domain: &str,
        was: Option<DomainRoute>,
        now: &DomainSettings,
        update: &SettingsPatch,
        has_login: &dyn Fn(&DomainSettings) -> bool,
    ) -> RouteSet {
        let old = was.as_ref().and_then(|was| was.route.as_ref());
        let keeps_pins = update.pins.is_none() && !now.pins.is_empty();
        let verifies = matches!(now.tls, TlsPolicy::Verify | TlsPolicy::Dane);
        let wants_13 = now.tls_min == TlsMin::Tls13;
        let notes = [
            (RouteNote::WasHeld, was.is_some() && old.is_none() && !update.replace),
            (RouteNote::GuardLifted, old.is_some_and(|old| old.guarded) && !now.guarded),
            (RouteNote::PinsKept, keeps_pins && old.is_some_and(|old| old.hosts != now.hosts)),
            (RouteNote::LoginLost, old.is_some_and(has_login) && !has_login(now)),
            (RouteNote::LoginUnverified, has_login(now) && !verifies),
            (RouteNote::TlsMinOpportunistic, wants_13 && now.tls == TlsPolicy::Opportunistic),
            (RouteNote::TlsMinWithoutTls, wants_13 && now.tls == TlsPolicy::None),
            (RouteNote::NeedsFilter, !now.filter && now.changes_filter_option(old)),
        ];
        let notes = notes.into_iter().filter_map(|(note, applies)| applies.then_some(note)).collect();
        RouteSet { was, now: DomainRoute { domain: domain.into(), route: Some(now.clone()) }, notes }
    }
}

/// A remark on a valid route that may not do what the operator expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteNote {
    /// The route was held, so it had no options to keep.
    WasHeld,
    /// A customer's route became an operator's.
    GuardLifted,
    /// The hosts changed and the pinned keys did not.
    PinsKept,
    /// An earlier host had a login, and none of the new hosts has one.
    LoginLost,
    /// A host has a login, and the TLS policy does not verify its certificate.
    LoginUnverified,
    /// The route has no login, and this warning is about one that may be meant for it.
    LoginUnused(String),
    /// The route asks for a client certificate, and this node has none.
    NoClientCertificate,
    /// The route asks for the profile `full`, and this node has no such scanner.
    NoFullScanner,
    /// No TLS policy was named, so the route has the one under which its waiting mail was accepted.
    TlsKept(TlsPolicy),
    /// TLS 1.3 is the minimum, and TLS is opportunistic.
    TlsMinOpportunistic,
    /// TLS 1.3 is the minimum, and TLS is off.
    TlsMinWithoutTls,
    /// An option of the filter has changed, and the filter is off.
    NeedsFilter,
    /// Waiting mail may be read, and nobody can log in for this domain.
    NoReaders,
    /// The limit of connections is below this number of clusters, each of which may open one.
    LimitBelowClusters(usize),
}

impl fmt::Display for RouteNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LimitBelowClusters(clusters) => {
                return write!(
                    f,
                    "each datacenter may open one connection, so {clusters} may be open at once"
                );
            }
            Self::WasHeld => {
                "a held route keeps only its TLS policy: other options not named have their defaults"
            }
            Self::GuardLifted => "it is no longer a customer route: its hosts may have any address and port",
            Self::TlsKept(policy) => {
                let word = policy.word();
                return write!(
                    f,
                    "its waiting mail was accepted under --tls {word}, so that stays: name --tls to lower it"
                );
            }
            Self::PinsKept => "the pinned keys stay: if the new hosts have others, use --pin or --no-pin",
            Self::LoginLost => "[delivery] credentials has a login for an old host, and none for the new",
            Self::LoginUnverified => {
                "a host has a login, which is sent only after its certificate is verified: use --tls verify"
            }
            Self::LoginUnused(warning) => warning,
            Self::NeedsFilter => "the filter's options have no effect until you add --filter",
            Self::NoReaders => "--read-waiting has no effect: it is for the domains that the panel manages",
            Self::NoClientCertificate => "mail waits until [delivery] client_cert and client_key are set",
            Self::NoFullScanner => {
                "mail is scanned with the profile `local` until [filter] full names a scanner"
            }
            Self::TlsMinOpportunistic => {
                "--tls-min 1.3 counts only on port 465 and where DANE, MTA-STS or a message needs TLS: \
                 otherwise an older version is used rather than none; --tls require insists on it"
            }
            Self::TlsMinWithoutTls => {
                "--tls-min 1.3 counts under --tls none only for messages that need TLS: others go in the \
                 clear"
            }
        })
    }
}

/// The fate of waiting mail whose route is removed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum QueuedMail {
    /// The route stays if any mail waits.
    #[default]
    Refuse,
    /// The mail is held until there is a route again.
    Hold,
    /// The mail is returned to its senders.
    Bounce,
}

/// The result of [`Operations::remove_route`].
#[derive(Clone, Debug)]
pub struct RouteRemoved {
    /// The route's domain.
    pub domain: String,
    /// Messages that are now held.
    pub held: usize,
    /// Recipients that were returned to their senders.
    pub bounced: usize,
}

impl Operations {
    /// Returns the route table as this node knows it.
    pub fn routes(&self) -> Vec<DomainRoute> {
        let routes = lock(&self.queue).routes().clone();
        routes.into_iter().map(|(domain, entry)| DomainRoute { domain, route: entry.route }).collect()
    }

    /// Creates a route, or changes the options that `update` names and keeps all others.
    ///
    /// A change commits only if the row is still the one that was read; otherwise it is merged
    /// again. Below feature level 10 the log has no such condition for a missing row, so only the
    /// leader creates routes: one at a time, and within the term in which it saw none.
    ///
    /// # Errors
    /// If the route would be invalid, or the change cannot be committed from this node.
    pub async fn set_route(&self, domain: &str, update: &SettingsPatch) -> Result<RouteSet, OperationError> {
        let domain = route_name(domain)?;
        if drill_domain::is_reserved(&domain) {
            return Err(OperationError::Invalid(format!("`{domain}` is reserved for `holdfast drill`")));
        }
        let deadline = clock::after(READ_TIMEOUT);
        let _turn = self.route_set_lock.lock().await;
        let mut proposed = None;
        let mut unknown = None;
        loop {
            let error = match self.try_set_route(&domain, update, deadline, &mut proposed).await {
                Ok(set) => return Ok(set),
                Err(error @ OperationError::OutcomeUnknown(_)) => unknown.insert(error).clone(),
                Err(error @ (OperationError::Conflict(_) | OperationError::Unavailable(_))) => error,
                Err(error) => return Err(unknown.unwrap_or(error)),
            };
            tokio::time::sleep(POLL_INTERVAL).await;
            if clock::now() >= deadline {
                return Err(unknown.unwrap_or(error));
            }
        }
    }

    /// Returns the settings that [`Operations::set_route`] would give `domain` now, or its refusal.
    pub(crate) async fn preview_route(
        &self,
        domain: &str,
        update: &SettingsPatch,
    ) -> Result<DomainSettings, OperationError> {
        self.catch_up(clock::after(READ_TIMEOUT)).await?;
        let current = lock(&self.queue).routes().get(domain).and_then(|entry| entry.route.clone());
        self.merge_route(domain, current.as_ref(), update)
    }

    fn merge_route(
        &self,
        domain: &str,
        current: Option<&DomainSettings>,
        update: &SettingsPatch,
    ) -> Result<DomainSettings, OperationError> {
        let protected = update.with_protection(current, lock(&self.queue).tags());
        let route = protected.apply(current).map_err(|why| OperationError::Invalid(why.to_string()))?;
        let route = super::aliases::complete_one(&lock(&self.queue), domain, route)?;
        self.check_filter(domain, current, &route).map(|()| route)
    }

    /// Reads, merges and proposes once. `proposed` carries the last proposal between attempts.
    async fn try_set_route(
        &self,
        domain: &str,
        update: &SettingsPatch,
        deadline: Instant,
        proposed: &mut Option<RouteSet>,
    ) -> Result<RouteSet, OperationError> {
        let leader_fence = self.catch_up(deadline).await?;
        let entry = lock(&self.queue).routes().get(domain).cloned();
        let current = entry.as_ref().and_then(|entry| entry.route.as_ref());
        // A committed proposal seems to fail if its answer is lost or its resend conflicts with it.
        if let Some(set) = proposed.take_if(|set| set.now.route.as_ref() == current) {
            if let Some(entry) = entry.filter(|_| lock(&self.queue).fleet().is_some()) {
                confirm(&self.cluster, self.shared_settings(), entry.made_by).await?;
            }
            return Ok(set);
        }
        let route = self.merge_route(domain, current, update)?;
        let (only_if, fence) = match &entry {
            Some(entry) => (Some(entry.made_by), Fence::Any),
            // A replacement does not depend on what was read.
            None if update.replace => (None, Fence::Any),
            None => {
                // The panel creates routes without `route_set_lock`.
                let has_panel = lock(&self.queue).level() >= feature_level::RECORDS;
                (has_panel.then_some(LogIndex(0)), leader_fence.ok_or(OperationError::NotLeader)?)
            }
        };
        let was = entry.map(|entry| DomainRoute { domain: domain.into(), route: entry.route });
        let mut set = RouteSet::new(domain, was, &route, update, &|route| self.has_login(route));
        set.notes.extend(self.notes_on_node_file(domain, &route));
        let has_owner = || lock(&self.queue).records().get(Owner::key(domain).as_str()).is_some();
        set.notes.extend((route.read_waiting && !has_owner()).then_some(RouteNote::NoReaders));
        let clusters = Some(lock(&self.queue)).filter(|queue| !queue.may_borrow());
        let clusters = clusters.and_then(|it| Some(it.fleet()?.others_delivering().count() + 1)).unwrap_or(1);
        let is_below = route.limits.connections.is_some_and(|max| (max.get() as usize) < clusters);
        set.notes.extend(is_below.then_some(RouteNote::LimitBelowClusters(clusters)));
        *proposed = Some(set.clone());
        let is_committed = self.change_route(domain, RouteChange::Set(route), only_if, fence).await?;
        if is_committed { Ok(set) } else { Err(changed_meanwhile(domain)) }
    }

    /// Warns of each login in this node's `[delivery] credentials` that no route uses.
    pub fn unused_logins(&self) -> Vec<String> {
        self.unused_logins_beside(None).into_iter().map(|(_, warning)| warning).collect()
    }

    /// Lists the logins that no route but `left_out` uses, each with its host and its warning.
    fn unused_logins_beside(&self, left_out: Option<&str>) -> Vec<(Option<String>, String)> {
        let config = self.delivery.config();
        let queue = lock(&self.queue);
        let entries = queue.routes().iter().filter(|(name, _)| Some(name.as_str()) != left_out);
        let free = entries.filter_map(|(_, entry)| entry.route.as_ref()).filter(|route| !route.guarded);
        let unused = config.dialer.credentials.unused(free.flat_map(|route| &route.hosts));
        unused.into_iter().map(|(host, warning)| (host.map(Into::into), warning)).collect()
    }

    /// Names what this node's files lack for `route`, and the logins that just miss it.
    fn notes_on_node_file(&self, domain: &str, route: &DomainSettings) -> Vec<RouteNote> {
        let lacks_certificate =
            route.client_certificate && self.delivery.config().tls_with_certificate.is_none();
        let mut notes = Vec::from_iter(lacks_certificate.then_some(RouteNote::NoClientCertificate));
        let scorer = self.handles.scanners.section().scorer(route.filter_profile);
        let falls_back = route.filter_profile == Profile::Full && scorer == Some(Scanner::Local);
        notes.extend(falls_back.then_some(RouteNote::NoFullScanner));
        if !route.guarded && !route.hosts.is_empty() && !self.has_login(route) {
            let is_near = |host: &Option<String>| {
                domain == "*" || route.hosts.iter().any(|(name, _)| Some(name) == host.as_ref())
            };
            let near = self.unused_logins_beside(Some(domain)).into_iter().filter(|(host, _)| is_near(host));
            notes.extend(near.map(|(_, warning)| RouteNote::LoginUnused(warning)));
        }
        notes
    }

    fn has_login(&self, route: &DomainSettings) -> bool {
        let config = self.delivery.config();
        !route.guarded
            && route.hosts.iter().any(|(host, port)| config.dialer.credentials.of(host, *port).is_some())
    }

    /// Waits until this node has applied all that was committed before the call.
    ///
    /// On the leader, returns the fence of its term.
    pub(super) async fn catch_up(&self, deadline: Instant) -> Result<Option<Fence>, OperationError> {
        let mut term = self.cluster.leading();
        let mut began = clock::now();
        while clock::now() < deadline {
            let is_complete = self.cluster.complete_as_of() >= Some(began);
            let leading = self.cluster.leading();
            if leading != term {
                term = leading;
                began = clock::now();
            } else if is_complete {
                return Ok(term.map(Fence::Term));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(ProposeError::NotTaken.into())
    }

    /// Removes a route.
    ///
    /// The route is held first, so that delivery and intake stop and all waiting mail is counted.
    /// Mail still being received for it is held once the route is gone, or takes a wider route.
    ///
    /// # Errors
    /// If this node does not lead, the route is missing or changes meanwhile, or mail still waits.
    pub async fn remove_route(
        &self,
        domain: &str,
        queued: QueuedMail,
        act: &Act,
    ) -> Result<RouteRemoved, OperationError> {
        self.require_leader()?;
        let domain = route_name(domain)?;
        let entry = lock(&self.queue).routes().get(&domain).cloned();
        let entry =
            entry.ok_or_else(|| OperationError::NotFound(format!("there is no route for {domain}")))?;
        if let Some(why) = alias::why_needed(&lock(&self.queue), &domain) {
            return Err(OperationError::Refused(why));
        }
        // Counting first spares the route an interruption if it is busy, or a datacenter is silent.
        let elsewhere = self.count_elsewhere(MailCall::UnderRoutes(vec![domain.clone()])).await?[0];
        if queued == QueuedMail::Refuse {
            match self.waiting_under_route(&domain).await.len() + elsewhere {
                0 => {}
                waiting => return Err(mail_waits(&domain, waiting)),
            }
        }
        self.refuse_lost_partners(&domain, None).await?;
        self.note_tls_before_hold(&[&domain]).await?;
        if !self.change_route(&domain, RouteChange::Hold, Some(entry.made_by), Fence::Any).await? {
            return Err(changed_meanwhile(&domain));
        }
        let was = entry.route.clone();
        let record = |now| act.set_changes(changes::route(&domain, RouteState::of(Some(&was)), now));
        record(RouteState::Held);
        let held_by = self.held_by(&domain).ok_or_else(|| changed_meanwhile(&domain))?;
        let ids = self.waiting_under_route(&domain).await;
        let stays_held =
            |why| OperationError::Incomplete(format!("the route of {domain} stays held, because {why}"));
        let in_others = async |call| self.count_elsewhere(call).await.map_err(stays_held);
        let waiting = ids.len() + in_others(MailCall::UnderRoutes(vec![domain.clone()])).await?[0];
        let operator = act.operator().to_string();
        act.selected(waiting).await;
        let bounced = match queued {
            _ if waiting == 0 => 0,
            QueuedMail::Hold => {
                self.delivery.log_held(&domain, &ids, &act.actor).await;
                act.actor.count(in_others(MailCall::Hold { domain: domain.clone(), operator }).await?[0]);
                return Ok(RouteRemoved { domain, held: waiting, bounced: 0 });
            }
            QueuedMail::Refuse => {
                let restore = entry.route.map_or(RouteChange::Hold, RouteChange::Set);
                if self.change_route(&domain, restore, Some(held_by), Fence::Any).await? {
                    act.set_changes(None);
                }
                return Err(mail_waits(&domain, waiting));
            }
            QueuedMail::Bounce => {
                let here = self.bounce_held(&domain, held_by, &act.actor).await?;
                let counts = in_others(MailCall::Bounce { domain: domain.clone(), operator }).await?;
                act.actor.count(counts[1]);
                here + counts[0]
            }
        };
        if !self.change_route(&domain, RouteChange::Remove, Some(held_by), Fence::Any).await? {
            return Err(changed_meanwhile(&domain));
        }
        record(RouteState::Absent);
        Ok(RouteRemoved { domain, held: 0, bounced })
    }

    /// Bounces the mail of a held route until none is left. Returns the number of recipients.
    pub(super) async fn bounce_held(
        &self,
        domain: &str,
        held_by: LogIndex,
        actor: &Actor,
    ) -> Result<usize, OperationError> {
        let deadline = clock::after(BOUNCE_TIMEOUT);
        let mut bounced = 0;
        loop {
            let ids = self.waiting_under_route(domain).await;
            if self.held_by(domain) != Some(held_by) {
                return Err(changed_meanwhile(domain));
            }
            if ids.is_empty() {
                return Ok(bounced);
            }
            if clock::now() > deadline {
                return Err(OperationError::Incomplete(format!(
                    "{bounced} recipients were returned; {} messages are still under way and are held if \
                     they come back: remove the route again",
                    ids.len()
                )));
            }
            bounced += self.delivery.bounce(domain, &ids, actor).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the log entry that put a domain's mail on hold, if it is held.
    pub(super) fn held_by(&self, domain: &str) -> Option<LogIndex> {
        let queue = lock(&self.queue);
        queue.routes().get(domain).filter(|entry| entry.route.is_none()).map(|entry| entry.made_by)
    }

    /// Returns the messages with a pending recipient that the route `name` covers.
    pub(super) async fn waiting_under_route(&self, name: &str) -> Vec<MessageId> {
        let mut found = Vec::new();
        let mut pages = QueuePages::new(&self.queue);
        while let Some(messages) = pages.next().await {
            let queue = lock(&self.queue);
            let under = messages.iter().filter(|m| pending_under(&queue, m, name).next().is_some());
            found.extend(under.map(|m| m.id));
        }
        found
    }

    /// Commits a change. Returns false if the row is no longer the one that entry `only_if` made.
    pub(super) async fn change_route(
        &self,
        domain: &str,
        change: RouteChange,
        only_if: Option<LogIndex>,
        fence: Fence,
    ) -> Result<bool, OperationError> {
        let too_low = match &change {
            RouteChange::Set(route) if route.changed().next().is_some() => SETTINGS_NEED_UPGRADE,
            RouteChange::Set(route) if !route.limits.is_empty() => LIMITS_NEED_UPGRADE,
            _ => OperationError::LevelTooLow("pinned keys, LMTP and greylisting"),
        };
        let command = Command::Route { domain: domain.into(), change, only_if };
        // Checked here too: an older leader would append a command it cannot read, and stop.
        if !lock(&self.queue).allows(&command) {
            return Err(too_low);
        }
        match self.propose(command, fence).await?.0 {
            Some(CommandResult::LevelTooLow) => Err(too_low),
            result => Ok(result != Some(CommandResult::Conflict)),
        }
    }
}

/// Returns the stored form of a route's name. `*.example.org` stands for `.example.org`.
///
/// # Errors
/// If `typed` is no domain, `.domain` or `*`.
pub fn route_name(typed: &str) -> Result<String, OperationError> {
    let text = typed.trim();
    let name = match text.strip_prefix("*.").or(text.strip_prefix('.')) {
        Some(parent) => ascii_name(parent).map(|parent| format!(".{parent}")),
        None if text == "*" => Some(text.into()),
        None => ascii_name(text.strip_prefix('@').unwrap_or(text)),
    };
    let remedy = if text.contains('@') { "; a route is for all addresses of a domain" } else { "" };
    name.ok_or_else(|| OperationError::Invalid(format!("`{typed}` is no domain, `.domain` or `*`{remedy}")))
}

fn changed_meanwhile(domain: &str) -> OperationError {
    OperationError::Conflict(format!("the route of {domain} was changed meanwhile: look again"))
}

fn mail_waits(domain: &str, messages: usize) -> OperationError {
    OperationError::Refused(format!(
        "{messages} messages wait for {domain}: deliver or remove them first, keep them with --hold, or \
         return them to their senders with --bounce"
    ))
}

//! Pure. Each request, with the type of the items that answer it.
//!
//! Only this file makes a [`Call`], so a command cannot read an answer as that of another request.

use std::marker::PhantomData;
use std::ops::Deref;

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::tables::audit::AuditRecord;
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::queue::tables::models::ModelId;
use holdfast_core::text::hex;
use holdfast_filter::model::choice::Learned;
use holdfast_tenancy::sending::settings::SendingLimits;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::answers::audit::{AuditItem, AuditedAct, NewRevocation, RevokedOperator};
use super::answers::drill::DrillsEnded;
use super::answers::invitation::StaffInvitation;
use super::answers::mailboxes::{List, ListChanged, ListItem};
use super::answers::members::{
    DrainItem, JoinItem, MemberRemoved, MemberUpdated, NodeSettings, Resumed, Transferred,
};
use super::answers::pause::PauseChanged;
use super::answers::queue::{MessagesChanged, QueuedMessage};
use super::answers::route_check::CheckItem;
use super::answers::routes::{ListedRoute, RouteChanged, RouteRemoved};
use super::answers::shape::Shape;
use super::answers::status::Status;
use super::api::Request;
use super::audit::AuditRequest;
use super::backup::BackupRequest;
use super::config::{ConfigItem, ConfigRequest};
use super::customer::{ConfirmingDomain, CustomerRequest, HolderChange, ListedDirectory, Standing};
use super::drill::{DrillAction, DrillRequest};
use super::fleet::{FleetRequest, TimersSet};
use super::model::ModelRequest;
use super::node::NodeRequest;
use super::quarantine::QuarantineRequest;
use super::sending::{Case, Cases, SendingRequest};
use crate::customers::directories::info::DirectoryInfo;
use crate::customers::directories::manage::SyncTerms;
use crate::customers::holders::MailboxHolder;
use crate::customers::quarantine::operator::{Progress, Selection, Work};
use crate::customers::resellers::manage::{CreatedReseller, NewReseller, ResellerSummary};
use crate::customers::resellers::terms::CustomersReseller;
use crate::customers::sending::suspensions::LimitsUpdate;
use crate::customers::sso::settings::SingleSignOn;
use crate::customers::usage::Usage;
use crate::operations::cluster_status::PeerView;
use crate::operations::datacenters::conflicts::Conflicts;
use crate::operations::datacenters::joining::{Candidate, Place};
use crate::operations::datacenters::states::{Changed, Timer};
use crate::operations::datacenters::status::{FleetStatus, Links};
use crate::operations::dkim::ServiceKeys;
use crate::operations::drill::fleet::{Adoption, FleetView};
use crate::operations::drill::inspect::{NodeView, Survey};
use crate::operations::drill::mail::NodeMail;
use crate::operations::drill::search::SearchResult;
use crate::operations::members::{MemberUpdate, NewMember};
use crate::operations::model::ModelReport;
use crate::operations::pki::{NodePki, PkiRequest};
use crate::operations::queue_change::QueueAction;
use crate::operations::route_survey::RouteSurvey;
use crate::operations::routes::QueuedMail;
use crate::operations::selector::Selector;
use crate::operations::settings_patch::SettingsPatch;
use crate::operations::steering::availability::Availability;

/// A request whose answer has items of type `A`.
pub struct Call<A> {
    request: Request,
    answer: PhantomData<fn() -> A>,
}

/// An item of an answer. It dereferences to its typed form.
#[derive(Clone, Debug)]
pub struct Item<A> {
    /// The keys that this version knows.
    pub typed: A,
    /// The item as the node sent it, for `--json`.
    pub json: Value,
}

/// The type of items that nobody reads.
pub type Unread = IgnoredAny;

/// An answer that does not fit its type.
#[derive(Debug, thiserror::Error)]
#[error("the node's answer is unreadable ({0}); use the version of Holdfast that the nodes run")]
pub struct Unreadable(pub(super) String);

impl<A> Call<A> {
    /// Returns the request that is sent.
    pub fn request(&self) -> &Request {
        &self.request
    }
}

impl<A: DeserializeOwned> Item<A> {
    /// Reads an item as its type.
    ///
    /// # Errors
    /// The key that does not fit, and why.
    pub fn read(json: Value) -> Result<Item<A>, Unreadable> {
        let typed = serde_path_to_error::deserialize(&json).map_err(|why| Unreadable(why.to_string()))?;
        Ok(Item { typed, json })
    }
}

impl<A> Deref for Item<A> {
    type Target = A;

    fn deref(&self) -> &A {
        &self.typed
    }
}

fn call<A>(request: Request) -> Call<A> {
    Call { request, answer: PhantomData }
}

/// Reports the cluster's status.
pub fn status() -> Call<Status> {
    call(Request::Status)
}

/// Reports a node's own view of its peers.
pub fn peer_view() -> Call<PeerView> {
    call(Request::PeerView)
}

/// Reports the state of the fleet's clusters.
pub fn fleet_status() -> Call<FleetStatus> {
    call(Request::Fleet(FleetRequest::Status))
}

/// Reports the fleet's measured availability.
pub fn fleet_availability(span_s: u64) -> Call<Availability> {
    call(Request::Fleet(FleetRequest::Availability { span_s }))
}

/// Has a node try its link to the other clusters.
pub fn fleet_links() -> Call<Links> {
    call(Request::Fleet(FleetRequest::Links))
}

/// Founds a fleet.
pub fn fleet_init(name: String) -> Call<Place> {
    call(Request::Fleet(FleetRequest::Init { name }))
}

/// Describes a cluster that is to be added.
pub fn fleet_candidacy() -> Call<Candidate> {
    call(Request::Fleet(FleetRequest::Candidacy))
}

/// Has the primary invite a cluster.
pub fn fleet_invite(
    (name, cell): (String, Cell),
    candidate: Candidate,
    dry_run: bool,
    force: bool,
) -> Call<Place> {
    call(Request::Fleet(FleetRequest::Invite { name, cell, candidate: Box::new(candidate), dry_run, force }))
}

/// Has an invited cluster join.
pub fn fleet_join(name: String, invitation: String) -> Call<Place> {
    call(Request::Fleet(FleetRequest::Join { name, invitation }))
}

/// Lets the asked cluster take mail.
pub fn fleet_open(name: String, force: bool) -> Call<Changed> {
    call(Request::Fleet(FleetRequest::Open { name, force }))
}

/// Hands the asked cluster's mail over.
pub fn fleet_drain(name: String, dry_run: bool) -> Call<Changed> {
    call(Request::Fleet(FleetRequest::Drain { name, dry_run }))
}

/// Makes the asked cluster refuse mail, and keep what it has.
pub fn fleet_close(name: String, dry_run: bool) -> Call<Changed> {
    call(Request::Fleet(FleetRequest::Close { name, dry_run }))
}

/// Has the heir adopt another cluster's mail.
pub fn fleet_take_over(name: String, force: bool, dry_run: bool) -> Call<Changed> {
    call(Request::Fleet(FleetRequest::TakeOver { name, force, dry_run }))
}

/// Forgets another cluster.
pub fn fleet_remove(name: String, force: bool, dry_run: bool) -> Call<Changed> {
    call(Request::Fleet(FleetRequest::Remove { name, force, dry_run }))
}

/// Lists the conflicts of settings.
pub fn fleet_conflicts() -> Call<Conflicts> {
    call(Request::Fleet(FleetRequest::Conflicts))
}

/// Closes a conflict, and lists the rest.
pub fn fleet_resolve(id: String, apply: bool) -> Call<Conflicts> {
    call(Request::Fleet(FleetRequest::Resolve { id, apply }))
}

/// Changes the fleet's timers.
pub fn fleet_set(alone_after: Option<Timer>, take_over_after: Option<Timer>) -> Call<TimersSet> {
    call(Request::Fleet(FleetRequest::Set { alone_after, take_over_after }))
}

/// Lists the routes.
pub fn route_list() -> Call<ListedRoute> {
    call(Request::RouteList)
}

/// Creates a route, or changes the settings that `options` names.
pub fn route_update(domain: String, options: SettingsPatch) -> Call<RouteChanged> {
    call(Request::RouteUpdate { domain, options })
}

/// Replaces a route, for a leader that lacks [`route_update`]. Such a leader knows no other settings.
pub(super) fn route_replace(domain: String, settings: DomainSettings) -> Call<Unread> {
    let DomainSettings { hosts: to, tls, tls_min, lifetime_ms, pins, protocol, greylist, .. } = settings;
    let tls = tls.word().into();
    let pins = pins.iter().map(|pin| hex(pin)).collect();
    call(Request::RouteSet { domain, to, tls, tls_min, lifetime_ms, pins, protocol, greylist })
}

/// Removes a route.
pub fn route_remove(domain: String, waiting: QueuedMail) -> Call<RouteRemoved> {
    call(Request::RouteRemove { domain, waiting })
}

/// Lists the routes, lists and pauses that operators configure.
pub fn config_export() -> Call<ConfigItem> {
    call(Request::ConfigExport)
}

/// Changes routes, lists and pauses together.
pub fn config_apply(change: ConfigRequest) -> Call<Unread> {
    call(Request::ConfigApply(change))
}

/// Tries a domain's hosts without sending mail.
pub fn route_check(domain: String) -> Call<CheckItem> {
    call(Request::RouteCheck { domain })
}

/// Tries all routes from the node that is asked.
pub fn route_survey() -> Call<RouteSurvey> {
    call(Request::RouteSurvey)
}

/// Pauses delivery to a domain, or resumes it if `because` is `None`.
pub fn route_pause(domain: String, because: Option<String>) -> Call<PauseChanged> {
    call(Request::RoutePause { domain, because })
}

/// Lists the mailbox lists.
pub fn mailbox_lists() -> Call<List> {
    call(Request::MailboxList { domain: None })
}

/// Lists a domain's mailboxes.
pub fn mailbox_list(domain: String) -> Call<ListItem> {
    call(Request::MailboxList { domain: Some(domain) })
}

/// Changes a list that the log entry `only_if` changed last.
pub fn mailbox_change(domain: String, change: ListChange, only_if: u64) -> Call<ListChanged> {
    call(Request::MailboxChange { domain, change, only_if })
}

/// Lists messages.
pub fn queue_list(selector: Selector) -> Call<QueuedMessage> {
    call(Request::QueueList(selector))
}

/// Changes messages, or only counts them.
pub fn queue_change(action: QueueAction, selector: Selector, dry_run: bool) -> Call<MessagesChanged> {
    // Older nodes know only the first two requests.
    call(match action {
        QueueAction::Remove => Request::QueueRemove { selector, dry_run },
        QueueAction::Retry if !dry_run => Request::QueueRetry(selector),
        _ => Request::QueueChange { action, selector, dry_run },
    })
}

/// Describes the `limit` domains with the most waiting mail.
pub fn queue_shape(limit: usize) -> Call<Shape> {
    call(Request::QueueShape { limit })
}

/// Brings a node into the cluster.
pub fn cluster_add(new: NewMember) -> Call<JoinItem> {
    call(Request::ClusterAdd(new))
}

/// Changes a member's labels or addresses.
pub fn cluster_update(update: MemberUpdate) -> Call<MemberUpdated> {
    call(Request::ClusterUpdate(update))
}

/// Takes a node out of the cluster.
pub fn cluster_remove(id: u64, force: bool) -> Call<MemberRemoved> {
    call(Request::ClusterRemove { id, force })
}

/// Hands leadership over.
pub fn cluster_transfer(to: Option<u64>) -> Call<Transferred> {
    call(Request::ClusterTransfer { to })
}

/// Makes a node refuse clients and give up leadership.
pub fn node_drain(force: bool) -> Call<DrainItem> {
    call(Request::NodeDrain { force })
}

/// Reads the settings that are in effect on a node.
pub fn node_settings() -> Call<NodeSettings> {
    call(Request::Node(NodeRequest::Settings))
}

/// Ends a node's drain.
pub fn node_resume() -> Call<Resumed> {
    call(Request::NodeResume)
}

/// Suspends a customer, or lifts that.
pub fn customer_suspend(customer: String, suspends: bool) -> Call<Standing> {
    call(Request::Customer(CustomerRequest::Suspend { customer, suspends }))
}

/// Makes a proven domain its customer's confirming domain.
pub fn customer_confirming_domain(domain: String) -> Call<ConfirmingDomain> {
    call(Request::Customer(CustomerRequest::ConfirmingDomain { domain }))
}

/// Tells who is behind a customer's mailbox, after any `change`.
pub fn mailbox_holder(address: String, change: Option<HolderChange>) -> Call<MailboxHolder> {
    call(Request::Customer(CustomerRequest::Holder { address, change }))
}

/// Reads a customer's single sign-on, after lifting its requirement if `allows_passwords`.
pub fn customer_sso(customer: String, allows_passwords: bool) -> Call<SingleSignOn> {
    call(Request::Customer(CustomerRequest::Sso { customer, allows_passwords }))
}

/// Lists the directories of one customer, or of all.
pub fn directories(customer: Option<String>) -> Call<Vec<ListedDirectory>> {
    call(Request::Customer(CustomerRequest::Directories { customer }))
}

/// Asks for a directory's run.
pub fn directory_sync(listed: &ListedDirectory, terms: SyncTerms) -> Call<DirectoryInfo> {
    let customer = listed.customer.clone();
    let directory = listed.directory.id.to_string();
    call(Request::Customer(CustomerRequest::Sync { customer, directory, terms }))
}

/// Lists the usage of all customers, or of a reseller's, in a month.
pub fn customer_usage(month: Option<String>, reseller: Option<String>) -> Call<Vec<Usage>> {
    call(Request::Customer(CustomerRequest::Usage { month, reseller }))
}

/// Gives a customer to a reseller, or takes it away.
pub fn customer_move(customer: String, reseller: Option<String>) -> Call<CustomersReseller> {
    call(Request::Customer(CustomerRequest::Move { customer, reseller }))
}

/// Lists the resellers.
pub fn reseller_list() -> Call<Vec<ResellerSummary>> {
    call(Request::Customer(CustomerRequest::Resellers))
}

/// Creates a reseller.
pub fn reseller_add(name: String, administrator: String) -> Call<CreatedReseller> {
    call(Request::Customer(CustomerRequest::AddReseller(NewReseller { name, administrator })))
}

/// Lists the reached limits on sending, and the networks that await approval.
pub fn sending_list() -> Call<Cases> {
    call(Request::Sending(SendingRequest::List))
}

/// Does some of `work` on the quarantine.
pub fn quarantine(work: Work, selection: Selection) -> Call<Progress> {
    call(Request::Quarantine(QuarantineRequest { work, selection }))
}

/// Reports the learned model of each node.
pub fn model_show() -> Call<ModelReport> {
    call(Request::Model(ModelRequest::Show))
}

/// The same, if the operator could store a new model.
pub fn model_prepare() -> Call<ModelReport> {
    call(Request::Model(ModelRequest::Prepare))
}

/// Reads a part of a model, in base64.
pub fn model_read(id: ModelId, number: u16) -> Call<String> {
    call(Request::Model(ModelRequest::Read(id, number)))
}

/// Stores such a part.
pub fn model_store(id: ModelId, number: u16, part: String) -> Call<Unread> {
    call(Request::Model(ModelRequest::Store(id, number, part)))
}

/// Makes a stored model count, or the seed.
pub fn model_choose(learned: Option<Learned>) -> Call<ModelReport> {
    call(Request::Model(ModelRequest::Choose(learned)))
}

/// Approves a customer's network.
pub fn sending_approve(id: String) -> Call<Case> {
    call(Request::Sending(SendingRequest::Approve { id }))
}

/// Resumes a suspended sender.
pub fn sending_resume(id: String) -> Call<Case> {
    call(Request::Sending(SendingRequest::Resume { id }))
}

/// Reads a customer's limits on sending, after the changes in `update`.
pub fn sending_limits(customer: String, update: LimitsUpdate) -> Call<SendingLimits> {
    call(Request::Sending(SendingRequest::Limits { customer, update }))
}

/// Lists the service's DKIM keys.
pub fn dkim_show() -> Call<ServiceKeys> {
    call(Request::DkimShow)
}

/// Adds a DKIM key for the service, unless one is pending.
pub fn dkim_new() -> Call<ServiceKeys> {
    call(Request::DkimNew)
}

/// Ends all use of one of the service's DKIM keys.
pub fn dkim_revoke(selector: String) -> Call<ServiceKeys> {
    call(Request::DkimRevoke { selector })
}

/// Invites a member of staff to the panel, or resets their account.
pub fn panel_invite(address: String, superuser: bool, us_person: bool) -> Call<StaffInvitation> {
    call(Request::PanelInvite { address, superuser, us_person })
}

/// Lists the acts in a node's audit log.
pub fn audit_acts(since_unix_ms: u64) -> Call<AuditItem<AuditedAct>> {
    call(Request::Audit(AuditRequest::List { since_unix_ms, records: false }))
}

/// Lists a node's whole chain, to be verified.
pub fn audit_chain() -> Call<AuditItem<AuditRecord>> {
    call(Request::Audit(AuditRequest::List { since_unix_ms: 0, records: true }))
}

/// Lists the chain's records for an archive, which takes those of any version.
pub fn audit_archive(since_unix_ms: u64) -> Call<AuditItem<Unread>> {
    call(Request::Audit(AuditRequest::List { since_unix_ms, records: true }))
}

/// Revokes the certificates issued to a name up to `unix_ms`.
pub fn revoke(name: String, unix_ms: u64) -> Call<NewRevocation> {
    call(Request::Audit(AuditRequest::Revoke { name, unix_ms }))
}

/// Lists the revocations.
pub fn revoked() -> Call<RevokedOperator> {
    call(Request::Audit(AuditRequest::Revoked))
}

/// Reads or changes a node's certificates. The answer is their state afterwards.
pub fn pki(request: PkiRequest) -> Call<NodePki> {
    call(Request::Pki(request))
}

/// Takes a step of a backup or restore.
pub fn backup<A>(request: BackupRequest) -> Call<A> {
    call(Request::Backup(request))
}

fn drill<A>(secret: &str, action: DrillAction) -> Call<A> {
    call(Request::Drill(DrillRequest { secret: secret.into(), action }))
}

/// Takes a step of a drill, of which only the success matters.
pub fn drill_step(secret: &str, action: DrillAction) -> Call<Unread> {
    drill(secret, action)
}

/// Lists the members for a drill.
pub fn drill_survey(secret: &str) -> Call<Survey> {
    drill(secret, DrillAction::Survey)
}

/// Reads a node's state, and keeps the drill alive.
pub fn drill_poll(secret: &str) -> Call<NodeView> {
    drill(secret, DrillAction::Poll)
}

/// Lists the clusters of the leader's fleet, and checks its fitness for a drill.
pub fn drill_view_fleet(secret: &str) -> Call<FleetView> {
    drill(secret, DrillAction::ViewFleet)
}

/// Takes over the datacenter that a drill has crashed.
pub fn drill_take_over(secret: &str, name: &str) -> Call<Adoption> {
    drill(secret, DrillAction::TakeOver(name.into()))
}

/// Counts a drill's waiting messages; `None` if the drill has ended.
pub fn drill_count(secret: &str) -> Call<Option<usize>> {
    drill(secret, DrillAction::Count)
}

/// Searches a node's files for the bodies of a drill that is `age_ms` old.
pub fn drill_search(secret: &str, age_ms: u64) -> Call<SearchResult> {
    drill(secret, DrillAction::Search(age_ms))
}

/// Lists a node's record of customers' mail during a drill that is `age_ms` old, in pages.
pub fn drill_mail(secret: &str, age_ms: u64) -> Call<Option<NodeMail>> {
    drill(secret, DrillAction::Mail(age_ms))
}

/// Ends any drill, and removes the mail of all drills.
pub fn drill_clean(secret: &str) -> Call<DrillsEnded> {
    drill(secret, DrillAction::Clean)
}
/// Makes a request about logs, whose variant decides the answer's type.
pub fn logs<A>(request: super::logs::LogsRequest) -> Call<A> {
    call(Request::Logs(request))
}

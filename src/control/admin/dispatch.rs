//! Authorises and records a request, calls its operation, and sends the results as JSON items.

use std::sync::Arc;

use holdfast_base::tls::operator::Operator;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::tables::mailboxes::MailboxList;
use serde_json::json;

use super::answers::mailboxes::{List, ListChanged, ListItem};
use super::answers::members::{DrainItem, Resumed, Transferred};
use super::answers::pause::{Pause, PauseChanged};
use super::answers::queue::{MessagesChanged, QueuedMessage};
use super::answers::route_check::{CheckedDomain, CheckedHost};
use super::answers::routes::{ListedRoute, RouteChanged, RouteRemoved};
use super::answers::shape::Shape;
use super::answers::status::Status;
use super::api::Request;
use super::config::NAMES_PER_ITEM;
use super::items::{Items, JsonSink, offer, send};
use super::{audit, backup, config, drill, fleet, forward, node, panel, pki, policy, trace};
use crate::customers::Service;
use crate::operations::Operations;
use crate::operations::audit_recorder::{Act, changes};
use crate::operations::drain::DrainProgress;
use crate::operations::error::OperationError;
use crate::operations::queue_change::QueueAction;
use crate::operations::selector::Selector;
use crate::operations::settings_patch::{RouteLifetime, SettingsPatch};

/// Most domains in the answer to `queue_shape`.
const SHAPE_DOMAINS_MAX: usize = 20_000;

/// Answers one request. A change is recorded before it is carried out, and again afterwards.
pub(super) async fn answer(
    operations: &Operations,
    service: &Arc<Service>,
    operator: &Operator,
    request: Request,
    items: &Items,
) -> Result<(), OperationError> {
    let change = policy::change_of(&request);
    // Refusals stay out of the audit log, or anybody could push its records out.
    let authorized = operations.authorize(operator, request.role());
    authorized.inspect_err(|why| tracing::warn!("a request was refused: {why}"))?;
    operations.cluster.wait_out_earlier_lease().await;
    if let Some(result) = Box::pin(forward::to_primary(operations, operator, &request, items)).await {
        return result;
    }
    let act = match change {
        Some(change) => Some(operations.audit.begin(operator, &change.action, change.scope).await?),
        None => None,
    };
    let for_customers = panel::activity_of(&request);
    let result = Box::pin(async {
        let endings = panel::prepare(service, &request).await?;
        Box::pin(carry_out(operations, service, operator, act.as_ref(), request, items)).await?;
        panel::finish(service, &endings).await
    })
    .await;
    if result.is_ok() {
        Box::pin(forward::record_activity(operations, service, &operator.name, for_customers)).await;
    }
    if let Some(act) = act {
        act.finish(result.as_ref().err()).await;
    }
    result
}

async fn carry_out(
    operations: &Operations,
    service: &Arc<Service>,
    operator: &Operator,
    act: Option<&Act>,
    request: Request,
    items: &Items,
) -> Result<(), OperationError> {
    let own_id = operations.cluster.id();
    let record = |change: Option<String>| act.into_iter().for_each(|act| act.set_changes(change.clone()));
    let result = match request {
        Request::Status => json!(Status::from(&operations.status().await)),
        Request::RouteList => return list_routes(operations, items).await,
        Request::RouteUpdate { domain, options } => {
            let warnings = panel::alias_warnings(service, &domain, &options);
            let set = operations.set_route(&domain, &options).await?;
            record(set.audited());
            let mut changed = RouteChanged::from(&set);
            changed.notes.extend(warnings);
            json!(changed)
        }
        Request::RouteSet { domain, to, tls, tls_min, lifetime_ms, pins, protocol, greylist } => {
            let options = SettingsPatch {
                replace: true,
                hosts: Some(to.into_iter().map(|(host, port)| (host, Some(port))).collect()),
                tls: Some(tls),
                tls_min: Some(tls_min),
                lifetime: lifetime_ms.map(RouteLifetime::Ms),
                pins: Some(pins),
                protocol: Some(protocol),
                greylist: Some(greylist),
                ..SettingsPatch::default()
            };
            return operations.set_route(&domain, &options).await.map(|set| record(set.audited()));
        }
        Request::RouteCheck { domain } => {
            let check = operations.check_route(&domain, &JsonSink(items, &CheckedHost::from)).await?;
            json!(CheckedDomain::new(&domain, check))
        }
        Request::RouteSurvey => json!(Box::pin(operations.survey_routes()).await),
        Request::RouteRemove { domain, waiting } => {
            let removed = operations.remove_route(&domain, waiting, Act::required(act)?).await?;
            json!(RouteRemoved { domain: removed.domain, held: removed.held, bounced: removed.bounced })
        }
        Request::MailboxList { domain } => return list_mailboxes(operations, domain, items).await,
        Request::MailboxChange { domain, change, only_if } => {
            let was = operations.audited_list_size(&domain).await?;
            let index = operations.change_mailboxes(&domain, change, LogIndex(only_if)).await?;
            let now = operations.audited_list_size(&domain).await.ok();
            record(now.map(|now| changes::mailboxes(&domain, &was, &now)));
            json!(ListChanged { changed_by: index.0 })
        }
        Request::QueueList(selector) => {
            return operations.list_messages(&selector, &JsonSink(items, &QueuedMessage::from)).await;
        }
        Request::QueueRetry(selector) => {
            let done = change_messages(operations, act, &QueueAction::Retry, &selector, items).await?;
            json!(MessagesChanged { in_transit: None, dry_run: None, ..done })
        }
        Request::QueueRemove { selector, .. } => {
            json!(change_messages(operations, act, &QueueAction::Remove, &selector, items).await?)
        }
        Request::QueueChange { action, selector, .. } => {
            json!(change_messages(operations, act, &action, &selector, items).await?)
        }
        Request::QueueShape { limit } => {
            json!(Shape::from(&operations.delivery.shape(limit.min(SHAPE_DOMAINS_MAX))))
        }
        Request::RoutePause { domain, because } => {
            let set = operations.set_pause(&domain, because.as_deref(), &operator.name).await?;
            record(changes::pause(&set.name, set.was.as_ref(), because.as_deref()));
            json!(PauseChanged::from(&set))
        }
        Request::ConfigExport => return Box::pin(config::export(operations, items)).await,
        Request::ConfigApply(request) => {
            return Box::pin(config::apply(operations, act, request, &operator.name)).await;
        }
        Request::PeerView => json!(operations.peer_view().await),
        Request::ClusterAdd(new) => {
            json!(node::add_member(operations, Act::required(act)?, new, items).await?)
        }
        Request::ClusterUpdate(update) => {
            json!(node::update_member(operations, Act::required(act)?, update).await?)
        }
        Request::ClusterRemove { id, force } => {
            json!(node::remove_member(operations, Act::required(act)?, id, force).await?)
        }
        Request::ClusterTransfer { to } => {
            let leader = operations.transfer_leadership(to).await?;
            record((leader != own_id).then(|| format!("leader: {own_id} -> {leader}")));
            json!(Transferred { leader })
        }
        Request::NodeDrain { force } => json!(drain(operations, force, items).await?),
        Request::NodeResume => operations.resume().map(|()| json!(Resumed { resumed: own_id }))?,
        Request::Customer(it) => Box::pin(super::customer::answer(service, &operator.name, &it)).await?,
        Request::Sending(it) => Box::pin(super::sending::answer(service, &operator.name, &it)).await?,
        Request::Quarantine(it) => json!(Box::pin(it.answer(service, &operator.name, act)).await?),
        Request::Logs(it) => Box::pin(it.answer(operations, service, &operator.name)).await?,
        Request::Model(it) => Box::pin(it.answer(operations)).await?,
        Request::DkimShow => json!(Box::pin(operations.service_keys()).await?),
        Request::DkimNew => json!(Box::pin(operations.new_service_key()).await?),
        Request::DkimRevoke { selector } => json!(Box::pin(operations.revoke_service_key(&selector)).await?),
        Request::PanelInvite { address, superuser, us_person } => {
            json!(Box::pin(panel::invite(service, &operator.name, &address, superuser, us_person)).await?)
        }
        Request::Drill(request) => return Box::pin(drill::answer(operations, act, request, items)).await,
        Request::Fleet(request) => return Box::pin(fleet::answer(operations, act, request, items)).await,
        Request::Trace(request) => return Box::pin(trace::answer(operations, request, items)).await,
        Request::Audit(it) => return Box::pin(audit::answer(operations, operator, it, items)).await,
        Request::Backup(it) => return Box::pin(backup::answer(operations, operator, act, it, items)).await,
        Request::Node(it) => return Box::pin(node::answer(operations, operator, act, it, items)).await,
        Request::Pki(request) => return Box::pin(pki::answer(operations, request, items)).await,
    };
    // The operation is done, even if the operator has gone.
    drop(send(items, result).await);
    Ok(())
}

async fn drain(operations: &Operations, force: bool, items: &Items) -> Result<DrainItem, OperationError> {
    let id = operations.cluster.id();
    let progress = |DrainProgress { sessions, leads }| {
        offer(items, DrainItem::Progress { id, sessions, leads });
    };
    operations.drain(force, &progress).await.map(|()| DrainItem::Drained { drained: id })
}

/// Changes the selected messages. A dry run, which alone has no `act`, only counts them.
async fn change_messages(
    operations: &Operations,
    act: Option<&Act>,
    action: &QueueAction,
    selector: &Selector,
    items: &Items,
) -> Result<MessagesChanged, OperationError> {
    let item = |change| MessagesChanged::new(action, change, act.is_none());
    Ok(item(match act {
        Some(act) => {
            Box::pin(operations.change_messages(action, selector, &JsonSink(items, &item), act)).await?
        }
        None => Box::pin(operations.count_changes(action, selector)).await?,
    }))
}

async fn list_routes(operations: &Operations, items: &Items) -> Result<(), OperationError> {
    for route in operations.routes() {
        let pause = operations.pause_covering(&route.domain).map(|(name, pause)| Pause::new(&name, &pause));
        send(items, json!(ListedRoute { pause, ..(&route).into() })).await?;
    }
    Ok(())
}

/// Sends the summaries of all lists, or the summary and the names of one domain's list.
async fn list_mailboxes(
    operations: &Operations,
    domain: Option<String>,
    items: &Items,
) -> Result<(), OperationError> {
    let Some(domain) = domain else {
        for summary in operations.mailbox_lists() {
            send(items, List::from(summary)).await?;
        }
        return Ok(());
    };
    let (summary, list) = operations.mailbox_list(&domain)?;
    send(items, List::from(summary)).await?;
    let names: Vec<&str> = list.iter().flat_map(MailboxList::names).collect();
    for names in names.chunks(NAMES_PER_ITEM) {
        send(items, ListItem::Names { names: names.iter().map(ToString::to_string).collect() }).await?;
    }
    Ok(())
}

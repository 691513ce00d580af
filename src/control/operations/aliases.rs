//! Pure. Checks operators' changes against aliases and directories; gives an alias its settings.

use holdfast_cluster::LogIndex;
use holdfast_core::queue::config_change::ConfigChange;
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::queue::{DomainSettings, Queue};
use holdfast_tenancy::alias;
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::domain::Owner;

use super::error::OperationError;

/// Checks the tables as they would be after `change`, and completes the aliases that it sets.
pub(super) fn complete(queue: &Queue, change: &mut ConfigChange) -> Result<(), OperationError> {
    let wanted = change.routes.clone();
    let route_after = |name: &str| match wanted.get(name) {
        Some((_, RouteChange::Set(route))) => Some(route),
        Some(_) => None,
        None => queue.routes().get(name)?.route.as_ref(),
    };
    let main_after = |name: &str| route_after(name)?.alias_of.as_deref();
    let owner = |name: &str| queue.records().get(Owner::key(name).as_str()).map(|record| &record.value);
    let refused = |why: String| Err(OperationError::Refused(why));
    for (name, (_, route)) in &mut change.routes {
        let follower = queue.aliases_of(name).into_iter().find(|it| main_after(it) == Some(name));
        if let Some(follower) =
            follower.as_ref().filter(|_| route_after(name).is_none_or(|it| it.hosts.is_empty()))
        {
            return refused(format!(
                "{follower} is an alias of {name} and needs its hosts: end that alias first"
            ));
        }
        let RouteChange::Set(route) = route else { continue };
        alias::check_control(name, route).map_err(|(_, why)| OperationError::Invalid(why))?;
        let Some(main) = main_after(name) else { continue };
        *route = alias::following(name, follower.is_some(), main, route_after(main))
            .map_err(OperationError::Refused)?;
        if owner(name) != owner(main) {
            return refused(format!("{name} and {main} do not belong to the same customer"));
        }
        if Feed::of_domain(queue, name).is_some() {
            return refused(format!(
                "a directory feeds {name}: its customer must take it out of there first"
            ));
        }
        if queue.mailbox_lists().contains_key(name) && !change.mailboxes.contains_key(name) {
            return refused(format!(
                "{name} has a recipient list, and an alias has none: delete the list first"
            ));
        }
    }
    match change.mailboxes.iter().find(|(name, (_, edit))| edit.is_some() && main_after(name).is_some()) {
        Some((name, _)) => refused(format!("{name} is an alias, and cannot have a recipient list")),
        None => Ok(()),
    }
}

/// Does the same for one route.
pub(super) fn complete_one(
    queue: &Queue,
    name: &str,
    mut route: DomainSettings,
) -> Result<DomainSettings, OperationError> {
    if queue.alias_of(name).is_some() && route.alias_of.is_none() {
        alias::detach(name, &mut route);
    }
    let routes = [(name.into(), (LogIndex(0), RouteChange::Set(route.clone())))].into();
    let mut change = ConfigChange { routes, ..ConfigChange::default() };
    complete(queue, &mut change)?;
    Ok(match change.routes.remove(name) {
        Some((_, RouteChange::Set(completed))) => completed,
        _ => route,
    })
}

/// Refuses a change to a list that follows another domain or a directory.
pub(super) fn require_own_list(queue: &Queue, name: &str) -> Result<(), OperationError> {
    let fed = Feed::of_domain(queue, name).filter(|feed| feed.is_confirmed).map(|_| {
        format!("a directory feeds the list of {name}, and would undo the change: add addresses in the panel")
    });
    alias::why_fixed(queue, name).or(fed).map_or(Ok(()), |why| Err(OperationError::Refused(why)))
}

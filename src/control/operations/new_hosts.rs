//! Tests the hosts that `route set` names, before it sends waiting mail to them.

use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::message::TlsRequest;
use holdfast_core::text::counted;
use holdfast_relay::deliver::client::recipient_probe::Doubt;
use holdfast_relay::deliver::host::candidate::ResolveError;
use holdfast_relay::deliver::host::next_hop::next_hop_under;
use holdfast_tenancy::route_advice::is_turned_away;
use tokio::time::timeout;

use super::context::Operations;
use super::error::OperationError;
use super::route_check::{Purpose, Way};
use super::routes::route_name;
use super::settings_patch::SettingsPatch;

/// Time for the test. Mail only waits for a host that is silent, so that is no objection.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Operations {
    /// Refuses a change of hosts if they refuse the mail that waits under the route.
    ///
    /// # Errors
    /// If they do, or as [`Operations::set_route`].
    pub(crate) async fn test_new_hosts(
        &self,
        name: &str,
        update: &SettingsPatch,
    ) -> Result<(), OperationError> {
        let name = route_name(name)?;
        let Some((domain, waiting)) = update.hosts.as_ref().and_then(|_| self.mail_to_move(&name)) else {
            return Ok(());
        };
        let route = self.preview_route(&name, update).await?;
        let current = lock(&self.queue).route(&domain).and_then(|(_, entry)| entry.route.clone());
        // Under a wide route, each domain has an MX of its own.
        if current.is_some_and(|it| it.hosts == route.hosts) || route.hosts.is_empty() && name != domain {
            return Ok(());
        }
        let target = next_hop_under(Some(&route), &domain, TlsRequest::None);
        let tried = Box::pin(self.try_hosts(&domain, &target, Way::Direct, Purpose::NewHosts, None));
        let refusal = match timeout(TEST_TIMEOUT, tried).await {
            Ok(Ok(Err(ResolveError::Failed(why)))) => Some(why.text),
            Ok(Ok(Err(ResolveError::Temporary(why)))) => Some(why.text).filter(|it| is_turned_away(it)),
            Ok(Ok(Ok(doubt))) => doubt.and_then(Doubt::into_reply).filter(|reply| reply.starts_with('5')),
            _ => None,
        };
        refusal.map_or(Ok(()), |reply| {
            Err(OperationError::Refused(format!(
                "the route is unchanged, because its new host refuses mail for {domain}: {reply}; mail for {} \
                 would go there: correct the host, or add --force",
                counted(waiting, "recipient")
            )))
        })
    }

    /// Returns the domain with the most mail that the route `name` would send, also after a pause, and all such recipients.
    fn mail_to_move(&self, name: &str) -> Option<(String, u64)> {
        let queue = lock(&self.queue);
        let is_under =
            |domain: &str| domain == name || queue.route(domain).map_or("*", |(own, _)| own) == name;
        let domains = queue.backlog().domains().filter(|(domain, _)| is_under(domain));
        let counts = Vec::from_iter(domains.map(|(domain, it)| (it.recipients - it.on_hold, domain)));
        let (_, largest) = counts.iter().max().filter(|(count, _)| *count > 0)?;
        Some(((*largest).into(), counts.iter().map(|(count, _)| count).sum()))
    }
}

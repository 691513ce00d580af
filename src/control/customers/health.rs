//! The service while a node is drained or without a quorum.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_tenancy::ServiceResult;

use super::caller::Caller;
use super::context::Service;

impl Service {
    /// True if a load balancer should send requests to this node.
    pub async fn is_ready(&self) -> bool {
        self.operations.readiness.admission.state().is_in_service()
            && (self.primary_elsewhere().await.is_some() || self.catch_up().await.is_ok())
    }

    /// As [`Service::session_caller`], but without a quorum it still knows the sessions of staff.
    pub async fn session_caller_without_quorum(
        self: &Arc<Self>,
        cookie: &str,
        client: IpAddr,
    ) -> ServiceResult<Caller> {
        match self.session_caller(cookie, client).await {
            Err(error) if error.is_unavailable() => {
                let known = self.stale_session_caller(cookie, client).ok();
                let mut caller = known.filter(|it| it.principal.is_staff()).ok_or(error)?;
                caller.is_stale = true;
                Ok(caller)
            }
            result => result,
        }
    }
}

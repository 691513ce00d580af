//! Holds back the start of a node whose peer certificate has expired, until it has a new one.
//!
//! Only the admin port is open meanwhile, so that `holdfast pki renew` can reach the node.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::config::Config;
use holdfast_base::reloadable::Reloadable;
use holdfast_control::admin::{renewal_server, server};
use holdfast_control::operations::audit_recorder::StartupRecorder;
use holdfast_control::operations::error::OperationError;
use holdfast_control::operations::pki::{NodePki, PkiHandle};

use super::certificate_store::{CertificateStore, self_renew};
use super::tls;

/// Pause between checks for files that were copied to the node.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns at once unless the peer certificate has expired and has no successor.
///
/// # Errors
/// If the admin port cannot be opened.
pub(super) async fn wait_for_renewal(config: &Config) -> anyhow::Result<()> {
    self_renew(config);
    let Some(mut reason) = tls::expiry_error(config) else { return Ok(()) };
    let admin_tls = Arc::new(Reloadable::new(tls::admin_tls(config)?));
    let listener = server::bind(config.admin.listen).await.map_err(anyhow::Error::msg)?;
    let (handle, mut jobs) = PkiHandle::channel();
    let audit = StartupRecorder::open(config.node.id, &config.node.data_dir);
    let port = tokio::spawn(renewal_server::run(
        listener,
        admin_tls.clone(),
        handle,
        audit,
        config.admin.us_persons_only,
    ));
    tracing::error!("{reason}. This node waits for that on {}, and then starts", config.admin.listen);
    let mut store = CertificateStore::default();
    loop {
        let job = tokio::time::timeout(POLL_INTERVAL, jobs.recv()).await.ok().flatten();
        let answered = job.map(|(request, reply)| (store.answer(config, &request), reply));
        // Loaded before the reply, because the operator may use a new authority right after it.
        let loaded = tls::admin_tls(config).map(|acceptor| admin_tls.set(acceptor));
        if let Some((result, reply)) = answered {
            let reload_error = loaded.as_ref().err().map(|e| format!("{e:#}"));
            let result = result.map(|state| NodePki { is_waiting: true, reload_error, ..state });
            drop(reply.send(result.map_err(|e| OperationError::Refused(format!("{e:#}")))));
        }
        self_renew(config);
        let Err(error) = loaded.and_then(|()| tls::peer_tls(config, &[])) else { break };
        let error = format!("{error:#}");
        if error != reason {
            tracing::error!("still waiting: {error}");
            reason = error;
        }
    }
    port.abort();
    // The port is free once its task has ended.
    drop(port.await);
    tracing::info!("the certificate is valid; starting");
    Ok(())
}

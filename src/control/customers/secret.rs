//! Rotates the cluster's secret, at an operator's request.

use holdfast_base::sync::lock;
use holdfast_core::queue::feature_level;

use super::context::Service;
use crate::operations::error::OperationError;

impl Service {
    /// Replaces the key with which links, logins and the senders of forwarded mail are signed.
    pub(crate) async fn rotate_secret(&self, ends_grace: bool) -> Result<(), OperationError> {
        self.catch_up().await?;
        // The restore would bring back the former key.
        if self.operations.readiness.intake.awaits_restore() {
            return Err(OperationError::Restoring);
        }
        if lock(&self.operations.queue).level() < feature_level::SIGNING_KEYS {
            return Err(OperationError::LevelTooLow("rotations of the secret"));
        }
        self.commit(|tx| tx.rotate_secret(ends_grace)).await?;
        Ok(())
    }
}

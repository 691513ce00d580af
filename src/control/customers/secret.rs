//! Rotates the cluster's secret, at an operator's request.

use holdfast_base::sync::lock;
use holdfast_core::queue::feature_level;

use super::context::Service;
use crate::operations::error::OperationError;

impl Service {
    /// Replaces the key with which links, logins and the senders of forwarded mail are signed.
    pub(crate) async fn rotate_secret(&self) -> Result<(), OperationError> {
        self.catch_up().await?;
        if lock(&self.operations.queue).level() < feature_level::SIGNING_KEYS {
            return Err(OperationError::LevelTooLow("rotations of the secret"));
        }
        self.commit(|tx| tx.rotate_secret()).await?;
        Ok(())
    }
}

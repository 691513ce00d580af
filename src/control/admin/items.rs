//! Sends the items of an answer to the operator.

use futures_util::future::BoxFuture;
use serde_json::Value;
use tokio::sync::mpsc;

use crate::operations::Sink;
use crate::operations::error::OperationError;

/// The channel to the task that writes items to the operator's connection.
pub(super) type Items = mpsc::Sender<Value>;

pub(super) fn send(items: &Items, item: Value) -> BoxFuture<'_, Result<(), OperationError>> {
    Box::pin(async move { items.send(item).await.map_err(|_| OperationError::Cancelled) })
}

/// Sends a progress item, or drops it if the operator reads slowly. False if the operator has gone.
pub(super) fn offer(items: &Items, item: Value) -> bool {
    drop(items.try_send(item));
    !items.is_closed()
}

/// Converts an operation's items to JSON and sends them.
pub(super) struct JsonSink<'a, T>(pub(super) &'a Items, pub(super) &'a (dyn Fn(T) -> Value + Sync));

impl<T> Sink<T> for JsonSink<'_, T> {
    fn send(&self, item: T) -> BoxFuture<'_, Result<(), OperationError>> {
        send(self.0, self.1(item))
    }
}

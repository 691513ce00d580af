//! Sends the items of an answer to the operator.

use futures_util::future::BoxFuture;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::operations::Sink;
use crate::operations::error::OperationError;

/// The channel to the task that writes items to the operator's connection. A [`Value`] sorts its keys.
pub(super) type Items = mpsc::Sender<Value>;

pub(super) fn send(items: &Items, item: impl Serialize) -> BoxFuture<'_, Result<(), OperationError>> {
    let item = json!(item);
    Box::pin(async move { items.send(item).await.map_err(|_| OperationError::Cancelled) })
}

/// Sends a progress item, or drops it if the operator reads slowly. False if the operator has gone.
pub(super) fn offer(items: &Items, item: impl Serialize) -> bool {
    drop(items.try_send(json!(item)));
    !items.is_closed()
}

/// Converts an operation's items to those of its answer, and sends them.
pub(super) struct JsonSink<'a, T, A>(pub(super) &'a Items, pub(super) &'a (dyn Fn(T) -> A + Sync));

impl<T, A: Serialize> Sink<T> for JsonSink<'_, T, A> {
    fn send(&self, item: T) -> BoxFuture<'_, Result<(), OperationError>> {
        send(self.0, self.1(item))
    }
}

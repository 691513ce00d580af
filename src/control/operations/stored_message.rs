//! Reads the content of a queued message for the panel, in this cell or in another.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use holdfast_core::queue::{Message, MessageId};
use holdfast_filter::excerpt::Excerpt;
use holdfast_filter::reading::{Heading, Reading};

use super::context::Operations;
use super::error::{OperationError, read_interrupted};
use super::quarantine_cells::Source;

/// A message, and the place of its content.
#[derive(Clone)]
pub(crate) struct StoredMessage {
    pub(crate) row: Arc<Message>,
    /// The cluster that has its content, if it is in another cell.
    pub(crate) source: Option<Source>,
}

fn unreadable() -> OperationError {
    OperationError::Refused(
        "this message cannot be read now; it may just have been delivered or deleted".into(),
    )
}

impl Operations {
    /// Reads author and subject of each message. They are empty for a body that a node is still fetching.
    pub(crate) async fn headings_of(&self, all: Vec<StoredMessage>) -> Result<Vec<Heading>, OperationError> {
        let mut elsewhere = BTreeMap::<Source, Vec<MessageId>>::new();
        for (source, message) in all.iter().filter_map(|it| Some((it.source?, it))) {
            elsewhere.entry(source).or_default().push(message.row.id);
        }
        let reads = Vec::from_iter(elsewhere.into_iter().map(|(source, ids)| self.headings_at(source, ids)));
        let fetched = BTreeMap::from_iter(try_join_all(reads).await?.into_iter().flatten());
        let cluster = self.cluster.clone();
        let read = move |StoredMessage { row, source }| match source {
            Some(_) => fetched.get(&row.id).cloned().unwrap_or_default(),
            None => Heading::of(&row.read_body(0, |index| cluster.body(index)).unwrap_or_default()),
        };
        holdfast_cluster::blocking(|| all.into_iter().map(read).collect()).await.map_err(read_interrupted)
    }

    /// Reads one of a message's pieces.
    async fn body_of(&self, message: &StoredMessage, number: usize) -> Result<Bytes, OperationError> {
        let cluster = self.cluster.clone();
        let index = message.row.bodies[number];
        let body = match message.source {
            Some(source) => self.body_at(source, message.row.id, number).await?,
            None => holdfast_cluster::blocking(move || cluster.body(index).ok())
                .await
                .map_err(read_interrupted)?,
        };
        body.and_then(|body| message.row.read_body(number, |_| Ok(body)).ok()).ok_or_else(unreadable)
    }

    /// Reads a message's stored bytes, up to the first piece that goes beyond `bytes_max`.
    pub(crate) async fn content_of(
        &self,
        message: &StoredMessage,
        bytes_max: usize,
    ) -> Result<Vec<u8>, OperationError> {
        let mut bytes = Vec::new();
        let mut numbers = 0..message.row.bodies.len();
        while let Some(number) = numbers.next().filter(|_| bytes.len() <= bytes_max) {
            bytes.extend_from_slice(&self.body_of(message, number).await?);
        }
        Ok(bytes)
    }

    /// Reads a message as text, one piece at a time.
    pub(crate) async fn text_of(&self, message: &StoredMessage) -> Result<Reading, OperationError> {
        let mut excerpt = Excerpt::default();
        for number in 0..message.row.bodies.len() {
            let body = self.body_of(message, number).await?;
            let update = move || {
                excerpt.update(&body);
                excerpt
            };
            excerpt = holdfast_cluster::blocking(update).await.map_err(read_interrupted)?;
        }
        holdfast_cluster::blocking(|| Reading::of_excerpt(excerpt)).await.map_err(read_interrupted)
    }
}

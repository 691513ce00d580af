//! Operators' requests about the filter's learned model.

use data_encoding::BASE64;
use holdfast_base::tls::operator::Role;
use holdfast_core::queue::tables::models::ModelId;
use holdfast_filter::model::choice::{self, Learned};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::operations::Operations;
use crate::operations::error::OperationError;

/// A request. Each may be repeated.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", content = "with", rename_all = "snake_case")]
pub enum ModelRequest {
    /// Reports the model of each node.
    Show,
    /// The same, if a new model could be stored.
    Prepare,
    /// Returns the part of this number, in base64.
    Read(ModelId, u16),
    /// Stores such a part.
    Store(ModelId, u16, String),
    /// Makes a stored model count, or the seed.
    Choose(Option<Learned>),
}

impl ModelRequest {
    /// Returns the role that it needs. A model tells which words were in the mail that it was taught.
    pub(super) fn role(&self) -> Role {
        if *self == ModelRequest::Show { Role::Read } else { Role::Admin }
    }

    /// Returns its words in the audit log; `None` if it neither changes scores nor begins to read a model.
    pub(super) fn recorded_as(&self) -> Option<String> {
        if let ModelRequest::Read(id, 0) = self {
            return Some(format!("filter learn: read model {}", choice::version(Some(id))));
        }
        let ModelRequest::Choose(learned) = self else { return None };
        Some(learned.as_ref().map_or("filter forget".into(), |it| {
            format!(
                "filter learn: model {} of {} ham and {} spam",
                choice::version(it.id().as_ref()),
                it.ham,
                it.spam
            )
        }))
    }

    pub(super) async fn answer(self, operations: &Operations) -> Result<Value, OperationError> {
        match self {
            ModelRequest::Show => {}
            ModelRequest::Prepare => operations.require_models().and(operations.read_barrier().await)?,
            ModelRequest::Read(id, number) => {
                return Ok(json!(BASE64.encode(&operations.model_part(id, number).await?)));
            }
            ModelRequest::Store(id, number, part) => {
                let part =
                    BASE64.decode(part.as_bytes()).map_err(|why| OperationError::Invalid(why.to_string()))?;
                // A replica must not keep what did not reach the primary.
                operations.read_barrier().await?;
                return operations.store_model_part(id, number, part.into()).await.map(|()| json!(number));
            }
            ModelRequest::Choose(learned) => operations.choose_model(learned).await?,
        }
        Ok(json!(operations.model_report().await))
    }
}

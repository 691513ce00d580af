//! The steps of `filter learn`, which stores and chooses the filter's learned model.

use data_encoding::BASE64;
use holdfast_base::tls::operator::Role;
use holdfast_core::queue::tables::models::ModelId;
use holdfast_filter::model::choice::{self, Learned};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::Operations;
use crate::operations::audit_recorder::Scope;
use crate::operations::error::OperationError;

/// One step. Repeating one does no harm.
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
    /// Goes back to the model before the last automatic one.
    RollBack,
}

impl Operation for ModelRequest {
    type Answer = Value;

    fn policy(&self) -> Policy {
        // A model tells which words were in the mail that it was taught.
        let role = if *self == ModelRequest::Show { Role::Read } else { Role::Admin };
        Policy {
            role,
            runs_on: RunsOn::Primary,
            audit: self.recorded_as().map(|action| Audit::new(Scope::Quorum, action)),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(self.carry_out(context.operations).await?).await
    }
}

impl ModelRequest {
    /// Returns its words in the audit log; `None` if it neither changes scores nor begins to read a model.
    fn recorded_as(&self) -> Option<String> {
        if let ModelRequest::Read(id, 0) = self {
            return Some(format!("filter learn: read model {}", choice::version(Some(id))));
        }
        if *self == ModelRequest::RollBack {
            return Some("filter rollback".into());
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

    async fn carry_out(self, operations: &Operations) -> Result<Value, OperationError> {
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
            ModelRequest::RollBack => operations.roll_back_model().await?,
            ModelRequest::Choose(learned) => operations.choose_model(learned).await?,
        }
        Ok(json!(operations.model_report().await))
    }
}

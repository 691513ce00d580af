//! Operators' requests about the quarantine.

use std::sync::Arc;

use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_core::text::exact_duration;
use serde::{Deserialize, Serialize};

use crate::customers::Service;
use crate::customers::quarantine::operator::{Progress, Selection, Work};
use crate::operations::audit_recorder::Act;
use crate::operations::error::OperationError;

/// A request. Its answer says whether another must follow.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct QuarantineRequest {
    /// The work.
    pub work: Work,
    /// The recipients.
    pub selection: Selection,
}

impl QuarantineRequest {
    /// Returns its words in the audit log, which names no mailbox; `None` if it changes nothing.
    pub(super) fn recorded_as(&self) -> Option<String> {
        let QuarantineRequest { work: Work::Act(act), selection } = self else { return None };
        let masked = |address: &String| format!("*@{}", address.rsplit('@').next().unwrap_or_default());
        let options = [
            ("domain", selection.domain.clone()),
            ("to", selection.to.as_ref().map(masked)),
            ("from", selection.from.as_ref().map(masked)),
            ("class", selection.class.clone()),
            ("older-than", selection.older_than_ms.map(exact_duration)),
        ];
        let mut words =
            format!("quarantine {}", if *act == QuarantineAct::Recover { "recover" } else { "discard" });
        words.extend((!selection.ids.is_empty()).then(|| format!(" ({} ids)", selection.ids.len())));
        words.extend(
            options
                .iter()
                .filter_map(|(name, it)| Some(format!(" --{name} {}", it.as_ref()?.escape_debug()))),
        );
        Some(words)
    }

    /// Answers it for `operator`.
    pub(super) async fn answer(
        &self,
        service: &Arc<Service>,
        operator: &str,
        act: Option<&Act>,
    ) -> Result<Progress, OperationError> {
        let caller = service.operator_caller(operator).await?;
        let progress = Box::pin(caller.work_on_quarantine(&self.selection, self.work)).await?;
        act.iter().for_each(|act| act.set_changes(Some(format!("recipients: {}", progress.count))));
        Ok(progress)
    }
}

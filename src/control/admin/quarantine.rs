//! The operation on the quarantine.

use holdfast_base::tls::operator::Role;
use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_core::text::exact_duration;
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::customers::quarantine::operator::{Progress, Selection, Work};
use crate::operations::audit_recorder::Scope;

/// Lists, recovers or discards some quarantined mail. The answer says whether more is left.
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
    fn recorded_as(&self) -> Option<String> {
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
}

impl Operation for QuarantineRequest {
    type Answer = Progress;

    fn policy(&self) -> Policy {
        let Some(action) = self.recorded_as() else { return Policy::reading(RunsOn::Primary) };
        Policy {
            role: Role::Queue,
            runs_on: RunsOn::Primary,
            audit: Some(Audit::new(Scope::Quorum, action)),
            activity: Activity::ByCaller,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let progress = caller.work_on_quarantine(&self.selection, self.work).await?;
        context.record(Some(format!("recipients: {}", progress.count)));
        answer.end(progress).await
    }
}

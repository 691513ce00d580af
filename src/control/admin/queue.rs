//! The operations on waiting mail.

use std::num::NonZeroU64;

use holdfast_base::sync::lock;
use holdfast_base::tls::operator::Role;
use holdfast_tenancy::activity::Topic;
use serde::{Deserialize, Serialize};

use super::answers::queue::{MessagesChanged, QueuedMessage};
use super::answers::shape::Shape;
use super::audit_words::{because, selection};
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::error::OperationError;
use crate::operations::queue_change::QueueAction;
use crate::operations::selector::Selector;

/// Most domains in the answer to [`ShowShape`].
const SHAPE_DOMAINS_MAX: usize = 20_000;

/// Lists messages.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ListMessages(pub Selector);

impl Operation for ListMessages {
    type Answer = QueuedMessage;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        context.operations.list_messages(&self.0, &answer.sink(&QueuedMessage::from)).await
    }
}

/// Describes the domains with the most waiting mail.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowShape {
    /// The most domains to list.
    pub limit: usize,
}

impl Operation for ShowShape {
    type Answer = Shape;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let shape = context.operations.delivery.shape(self.limit.min(SHAPE_DOMAINS_MAX));
        let rejected = NonZeroU64::new(lock(&context.operations.queue).rejected().usage(None).items);
        answer.end(Shape { rejected, ..Shape::from(&shape) }).await
    }
}

/// Changes messages. Retries and removals also have their own requests, which older nodes know.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ChangeMessages {
    /// The change.
    pub action: QueueAction,
    /// The messages.
    pub selector: Selector,
    /// Only counts.
    pub dry_run: bool,
}

impl Operation for ChangeMessages {
    type Answer = MessagesChanged;

    fn policy(&self) -> Policy {
        policy_of(&self.action, &self.selector, self.dry_run)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let changed = change(context, &self.action, &self.selector, &answer).await?;
        answer.end(changed).await
    }
}

/// Retries waiting messages now.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct RetryMessages(pub Selector);

impl Operation for RetryMessages {
    type Answer = MessagesChanged;

    fn policy(&self) -> Policy {
        policy_of(&QueueAction::Retry, &self.0, false)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let changed = change(context, &QueueAction::Retry, &self.0, &answer).await?;
        answer.end(MessagesChanged { in_transit: None, dry_run: None, ..changed }).await
    }
}

/// Removes messages without a notice.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RemoveMessages {
    /// The messages.
    pub selector: Selector,
    /// Only counts.
    pub dry_run: bool,
}

impl Operation for RemoveMessages {
    type Answer = MessagesChanged;

    fn policy(&self) -> Policy {
        policy_of(&QueueAction::Remove, &self.selector, self.dry_run)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let changed = change(context, &QueueAction::Remove, &self.selector, &answer).await?;
        answer.end(changed).await
    }
}

fn policy_of(action: &QueueAction, selector: &Selector, is_dry_run: bool) -> Policy {
    if is_dry_run {
        return Policy::reading(RunsOn::Leader);
    }
    let verb = action.words().0;
    let why = if let QueueAction::Bounce(why) = action { why.as_deref() } else { None };
    let activity = match &selector.to_domain {
        Some(domain) => Activity::of(domain, format!("Ran \"queue {verb}\" on waiting mail"), Topic::Domains),
        None => Activity::None,
    };
    Policy {
        role: Role::Queue,
        runs_on: RunsOn::Leader,
        audit: Some(Audit::new(
            Scope::Leader,
            format!("queue {verb}{}{}", selection(selector), because(why)),
        )),
        activity,
    }
}

/// Changes the selected messages. A dry run, which alone has no audit entry, only counts them.
async fn change(
    context: &Context<'_>,
    action: &QueueAction,
    selector: &Selector,
    answer: &Answer<'_, impl Operation<Answer = MessagesChanged>>,
) -> Result<MessagesChanged, OperationError> {
    let operations = context.operations;
    let item = |change| MessagesChanged::new(action, change, context.act.is_none());
    Ok(item(match context.act {
        Some(act) => Box::pin(operations.change_messages(action, selector, &answer.sink(&item), act)).await?,
        None => Box::pin(operations.count_changes(action, selector)).await?,
    }))
}

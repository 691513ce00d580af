//! The operation that invites staff to the control panel.

use holdfast_base::tls::operator::Role;
use holdfast_tenancy::{Role as PanelRole, ServiceError};
use serde::{Deserialize, Serialize};

use super::answers::invitation::StaffInvitation;
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::error::OperationError;

/// Invites a member of staff to the panel, or resets their account.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct InviteStaff {
    /// The person's mail address.
    pub address: String,
    /// True for a superuser, false for support.
    pub superuser: bool,
    /// Lets the person see restricted customers.
    pub us_person: bool,
}

impl Operation for InviteStaff {
    type Answer = StaffInvitation;

    fn policy(&self) -> Policy {
        let mark = if self.us_person { " --us-person" } else { "" };
        let action = format!("panel invite {} --{}{mark}", self.address.escape_debug(), self.role().1);
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Primary,
            audit: Some(Audit::naming_person(Scope::Quorum, action)),
            activity: Activity::ByCaller,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        if context.service.settings().site.url.is_empty() {
            let remedy = "the node that answered has no panel: set `listen` in [panel] of its configuration file, and restart it";
            return Err(OperationError::Refused(remedy.into()));
        }
        let (role, word) = self.role();
        let InviteStaff { address, us_person, .. } = self;
        let invited = async { context.caller().await?.invite_staff(&address, role, us_person).await };
        let (invitation, reset) = invited.await.map_err(|error| match error {
            ServiceError::Invalid(_) => {
                OperationError::Invalid(format!("{address:?} is not an address like oncall@example.com"))
            }
            other => other.into(),
        })?;
        let invitation = StaffInvitation {
            address: invitation.person.address,
            role: word.into(),
            us_person,
            reset,
            link: invitation.link,
            expires_at: invitation.expires_at.into(),
        };
        answer.end(invitation).await
    }
}

impl InviteStaff {
    fn role(&self) -> (PanelRole, &'static str) {
        if self.superuser { (PanelRole::Superuser, "superuser") } else { (PanelRole::Support, "support") }
    }
}

//! Commands for the control panel.

use anyhow::Context;
use clap::{ArgGroup, Subcommand};
use holdfast_control::admin::api::Request;

use super::access::{Access, ask};

#[derive(Subcommand)]
pub(super) enum PanelCommand {
    /// Print a link with which a member of staff sets a password and a second factor. An existing
    /// account is reset, which lets somebody back in who is locked out
    #[command(group(ArgGroup::new("role").required(true)))]
    Invite {
        /// The person's mail address
        address: String,
        /// Allow changing customers and staff
        #[arg(long, group = "role")]
        superuser: bool,
        /// Allow viewing customers and the cluster
        #[arg(long, group = "role")]
        support: bool,
        /// Mark the person as a US person, who also sees restricted customers
        #[arg(long)]
        us_person: bool,
        #[command(flatten)]
        access: Access,
    },
}

pub(super) fn run(command: PanelCommand) -> anyhow::Result<()> {
    let PanelCommand::Invite { address, superuser, support: _, us_person, access } = command;
    let request = Request::PanelInvite { address, superuser, us_person };
    let invited = ask(&access, &request, false)?.pop().context("the node sent no invitation")?;
    if access.json {
        println!("{invited}");
        return Ok(());
    }
    let text = |field: &str| invited[field].as_str().unwrap_or_default();
    let mark = if us_person { "a US person" } else { "not marked as a US person" };
    println!("Invited {} as {}, {mark}.", text("address"), text("role"));
    if invited["reset"] == true {
        println!("The account existed: its password, second factor, sessions and API keys no longer work.");
    }
    println!("This link works once, until {}:\n\n{}", text("expires_at"), text("link"));
    Ok(())
}

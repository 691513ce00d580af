//! Commands for the control panel.

use clap::{ArgGroup, Subcommand};
use holdfast_control::admin::answers::invitation::StaffInvitation;
use holdfast_control::admin::panel::InviteStaff;

use super::access::Access;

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
    access.show(&access.call(InviteStaff { address, superuser, us_person })?, print);
    Ok(())
}

fn print(StaffInvitation { address, role, us_person, reset, link, expires_at }: &StaffInvitation) {
    let mark = if *us_person { "a US person" } else { "not marked as a US person" };
    println!("Invited {address} as {role}, {mark}.");
    if *reset {
        println!("The account existed: its password, second factor, sessions and API keys no longer work.");
    }
    println!("This link works once, until {expires_at}:\n\n{link}");
}

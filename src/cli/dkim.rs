//! Commands for the DKIM key that signs the service's own mail.

use clap::Subcommand;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::dkim::{AddKey, RevokeKey, ShowKeys};
use holdfast_control::operations::dkim::{KeyReport, ServiceKeys};
use holdfast_tenancy::dkim_keys::KeyState;

use super::access::Access;

#[derive(Subcommand)]
pub(super) enum DkimCommand {
    /// Make a key, and print its TXT record. It signs once DNS has the record, or an hour after that
    /// if it replaces a key. While a key waits for its record, no further one is made
    New {
        #[command(flatten)]
        access: Access,
    },
    /// Print the keys, their TXT records, and whether DNS has them
    Show {
        #[command(flatten)]
        access: Access,
    },
    /// End all use of a key at once, and delete its private half
    Revoke {
        /// The key's selector, as `dkim show` prints it
        selector: String,
        #[command(flatten)]
        access: Access,
    },
}

pub(super) fn run(command: DkimCommand) -> anyhow::Result<()> {
    let (access, call) = match command {
        DkimCommand::New { access } => (access, Call::from(AddKey {})),
        DkimCommand::Show { access } => (access, Call::from(ShowKeys {})),
        DkimCommand::Revoke { selector, access } => (access, Call::from(RevokeKey { selector })),
    };
    access.show(&access.call(&call)?, print);
    Ok(())
}

fn print(ServiceKeys { domain, keys, why_unsigned }: &ServiceKeys) {
    match why_unsigned {
        Some(_) if keys.iter().any(|key| key.state == KeyState::Pending) && !is_any_active(keys) => {
            println!("Mail from {domain} is not signed yet.");
        }
        Some(why) => println!("Mail from {domain} is not signed: {why}."),
        None => println!("Mail from {domain} is signed."),
    }
    for key in keys {
        println!("\n{}: {}", key.selector, advice(key));
        if key.state != KeyState::Revoked {
            println!("{}", key.zone_line());
        }
    }
}

fn is_any_active(keys: &[KeyReport]) -> bool {
    keys.iter().any(|key| key.state == KeyState::Active)
}

/// Words a key's state, and the next step.
fn advice(KeyReport { state, since, until, name, published, .. }: &KeyReport) -> String {
    let until = until.map(|until| until.to_string());
    let state = match (state, published, until) {
        (KeyState::Pending, Some(true), Some(until)) => {
            format!("pending. DNS has its record; it signs from {until}.")
        }
        (KeyState::Pending, Some(true), None) => {
            "pending. DNS has its record, which the leader sees shortly.".into()
        }
        (KeyState::Pending, ..) => "pending. Publish this record, as the only one of its name.".into(),
        (KeyState::Active, Some(false), _) => "active, but DNS lacks its record. Publish it again.".into(),
        (KeyState::Active, ..) => format!("active since {since}."),
        (KeyState::Retired, _, until) => {
            format!("retired. Keep its record until {}.", until.unwrap_or_default())
        }
        (KeyState::Revoked, Some(false), _) => format!("revoked on {since}, and its record is gone."),
        (KeyState::Revoked, ..) => {
            format!("revoked. Delete the record {name}, or its signatures stay valid.")
        }
    };
    if published.is_none() { format!("{state} DNS gave no answer.") } else { state }
}

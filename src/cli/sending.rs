//! Commands for customers' outgoing mail.

use clap::{Args, Subcommand};
use holdfast_control::admin::sending::{ApproveNetwork, Case, Cases, ListCases, ResumeSender, SetLimits};
use holdfast_control::customers::sending::suspensions::LimitsUpdate;
use holdfast_core::text::thousands;
use holdfast_tenancy::sending::settings::SendingLimits;

use super::access::Access;

#[derive(Subcommand)]
pub(super) enum SendingCommand {
    /// List the limits that customers have reached, and the networks that await approval
    List {
        #[command(flatten)]
        access: Access,
    },
    /// Let a customer send from a network without a login. Make sure first that nobody shares it
    Approve {
        /// The id, as `sending list` prints it
        id: String,
        #[command(flatten)]
        access: Access,
    },
    /// Let a suspended sender go on
    Resume {
        /// The id, as `sending list` prints it
        id: String,
        #[command(flatten)]
        access: Access,
    },
    /// Print or change a customer's limits on recipients
    Limits {
        /// The customer's id, or one of its proven domains
        customer: String,
        #[command(flatten)]
        limits: LimitOptions,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Args)]
pub(super) struct LimitOptions {
    /// Recipients at which one sender address is suspended
    #[arg(long, value_name = "N")]
    sender_per_hour: Option<u32>,
    /// Rejected recipients at which it is suspended, if they are over 30 %
    #[arg(long, value_name = "N")]
    rejected_per_hour: Option<u32>,
    /// Most recipients of one credential in an hour
    #[arg(long, value_name = "N")]
    credential_per_hour: Option<u32>,
    /// Most recipients of one credential in a day
    #[arg(long, value_name = "N")]
    credential_per_day: Option<u32>,
    /// Most recipients of the customer in a day; 0 stops its outgoing mail
    #[arg(long, value_name = "N")]
    customer_per_day: Option<u32>,
}

pub(super) fn run(command: SendingCommand) -> anyhow::Result<()> {
    match command {
        SendingCommand::List { access } => access.show(&access.call(ListCases {})?, print_cases),
        SendingCommand::Approve { id, access } => {
            access.show(&access.call(ApproveNetwork { id })?, |it| {
                println!("Approved for {}: {}", it.customer_name, it.text)
            });
        }
        SendingCommand::Resume { id, access } => {
            access.show(&access.call(ResumeSender { id })?, |it| {
                println!("Resumed at {}: {}", it.customer_name, it.text)
            });
        }
        SendingCommand::Limits { customer, limits, access } => {
            let update = LimitsUpdate {
                sender_per_hour: limits.sender_per_hour,
                rejected_per_hour: limits.rejected_per_hour,
                credential_per_hour: limits.credential_per_hour,
                credential_per_day: limits.credential_per_day,
                customer_per_day: limits.customer_per_day,
            };
            access.show(&access.call(SetLimits { customer, update })?, print_limits);
        }
    }
    Ok(())
}

fn print_cases(Cases { suspensions, networks }: &Cases) {
    if suspensions.is_empty() && networks.is_empty() {
        println!("No limit is reached, and no network awaits approval.");
    }
    let print = |it: &Case| println!("{}, since {}: {}", it.customer_name, it.since, it.text);
    for case in suspensions {
        print(case);
        println!("  its mail:   holdfast queue list --user {}", case.credential);
        match case.until {
            Some(end) => println!("  it ends at {end}, or by: holdfast sending limits {}", case.customer),
            None => println!("  to resume:  holdfast sending resume {}", case.id),
        }
    }
    for case in networks {
        print(case);
        println!("  to approve: holdfast sending approve {}", case.id);
    }
}

fn print_limits(limits: &SendingLimits) {
    for ((_, label), value) in SendingLimits::NAMES.iter().zip(limits.values()) {
        println!("{label:<42} {:>11}", thousands(value.into()));
    }
}

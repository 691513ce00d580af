//! Commands for customers' accounts.

use clap::{ArgGroup, Subcommand};
use holdfast_control::admin::customer::{
    ListUsage, MoveCustomer, SetConfirmingDomain, ShowSso, SuspendCustomer,
};
use holdfast_control::customers::sso::settings::SingleSignOn;
use holdfast_control::customers::usage::Usage;
use holdfast_core::text::thousands;

use super::access::Access;

#[derive(Subcommand)]
pub(super) enum CustomerCommand {
    /// Defer all new mail from and to a customer. Its waiting mail is still delivered, and does not expire
    Suspend {
        /// The customer's id, or one of its proven domains
        customer: String,
        #[command(flatten)]
        access: Access,
    },
    /// Lift a customer's suspension
    Resume {
        /// The customer's id, or one of its proven domains
        customer: String,
        #[command(flatten)]
        access: Access,
    },
    /// Make a domain the one whose TXT record confirms its customer's accounts
    ConfirmingDomain {
        /// A proven domain. Make sure first that the customer controls it, and not your staff
        domain: String,
        #[command(flatten)]
        access: Access,
    },
    /// Show a customer's single sign-on
    Sso {
        /// The customer's id, or one of its proven domains
        customer: String,
        /// Stop requiring it, for a customer whose identity provider is down
        #[arg(long)]
        allow_passwords: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Give a customer to a reseller, or take it away. That removes its unconfirmed accounts,
    /// and the credentials, contacts and directories that the former reseller has set up
    #[command(group(ArgGroup::new("to").required(true)))]
    Move {
        /// The customer's id, or one of its proven domains
        customer: String,
        /// The id of its new reseller
        #[arg(long, group = "to", value_name = "ID")]
        reseller: Option<String>,
        /// Leave it without a reseller
        #[arg(long, group = "to")]
        direct: bool,
        /// Keep this credential, contact or directory of the former reseller's, or `all`
        #[arg(long, value_name = "ID")]
        keep: Vec<String>,
        #[command(flatten)]
        access: Access,
    },
    /// Print each customer's usage in a month, for billing
    Usage {
        /// The month in UTC, such as 2027-01; by default the running one
        #[arg(long)]
        month: Option<String>,
        /// Print only the customers of this reseller
        #[arg(long, value_name = "ID")]
        reseller: Option<String>,
        /// Print a file for spreadsheets
        #[arg(long, conflicts_with = "json")]
        csv: bool,
        #[command(flatten)]
        access: Access,
    },
}

pub(super) fn run(command: CustomerCommand) -> anyhow::Result<()> {
    match command {
        CustomerCommand::Suspend { customer, access } => suspend(customer, true, &access),
        CustomerCommand::Resume { customer, access } => suspend(customer, false, &access),
        CustomerCommand::ConfirmingDomain { domain, access } => {
            access.show(&access.call(SetConfirmingDomain { domain })?, |it| {
                println!("A TXT record in {} now confirms the accounts of its customer.", it.domain);
            });
            Ok(())
        }
        CustomerCommand::Sso { customer, allow_passwords, access } => {
            access.show(&access.call(ShowSso { customer, allows_passwords: allow_passwords })?, print_sso);
            Ok(())
        }
        CustomerCommand::Move { customer, reseller, direct: _, keep, access } => {
            access.show(&access.call(MoveCustomer { customer, reseller, keep })?, |it| {
                match it.name.as_ref().zip(it.mail_access) {
                    Some((name, sees)) => println!("{name} manages the customer, and sees {}.", sees.label()),
                    None => println!("The customer has no reseller."),
                }
                it.ended.iter().for_each(|it| println!("Removed {}.", it.words()));
            });
            Ok(())
        }
        CustomerCommand::Usage { month, reseller, csv, access } => {
            access.show(&access.call(ListUsage { month, reseller })?, |all| {
                if csv {
                    print!("{}", Usage::csv(all))
                } else {
                    print_usage(all)
                }
                if let missing @ [_, ..] = Usage::missing(all) {
                    eprintln!(
                        "note: these figures may lack the mail in {}, which gave no answer",
                        missing.join(" and ")
                    );
                }
            });
            Ok(())
        }
    }
}

fn suspend(customer: String, suspends: bool, access: &Access) -> anyhow::Result<()> {
    let standing = access.call(SuspendCustomer { customer, suspends })?;
    access.show(&standing, |it| match it.suspended_since {
        Some(since) => println!(
            "{} is suspended since {since}: its new mail is deferred.\n  to resume:  holdfast customer resume {}",
            it.name, it.customer
        ),
        None => println!("{} is not suspended: its mail is accepted.", it.name),
    });
    Ok(())
}

fn print_sso(sso: &SingleSignOn) {
    let Some(issuer) = &sso.issuer else { return println!("Single sign-on is off.") };
    let passwords =
        sso.password_keeper.as_ref().map_or("allowed".into(), |keeper| format!("only that of {keeper}"));
    println!("issuer     {issuer}\nlogin at   {}\npasswords  {passwords}", sso.login_url);
    println!("linked     {} of {} people", sso.linked.len(), sso.linked.len() + sso.unlinked.len());
}

fn print_usage(all: &[Usage]) {
    let Some(first) = all.first() else { return println!("There was no customer in that month.") };
    let row = |cells: [String; 8], name: &str| {
        println!("{}  {name}", cells.map(|cell| format!("{cell:>11}")).join(" "));
    };
    println!("Usage in {} (UTC). Mail is counted in recipients.", first.month);
    row(Usage::FIGURES.map(String::from), "customer");
    all.iter().for_each(|it| row(it.figures().map(thousands), &it.name));
}

//! Commands for resellers.

use clap::Subcommand;
use holdfast_control::admin::customer::{AddReseller, ListResellers};
use holdfast_control::customers::resellers::manage::{CreatedReseller, NewReseller, ResellerSummary};

use super::access::Access;

#[derive(Subcommand)]
pub(super) enum ResellerCommand {
    /// Create a reseller, and mail its first administrator an invitation
    Add {
        /// The name that its customers see
        name: String,
        /// The administrator's mail address
        #[arg(long, value_name = "ADDRESS")]
        administrator: String,
        #[command(flatten)]
        access: Access,
    },
    /// List the resellers, each with its id and the number of its customers
    List {
        #[command(flatten)]
        access: Access,
    },
}

pub(super) fn run(command: ResellerCommand) -> anyhow::Result<()> {
    match command {
        ResellerCommand::Add { name, administrator, access } => {
            access.show(&access.call(AddReseller(NewReseller { name, administrator }))?, print_created);
        }
        ResellerCommand::List { access } => {
            access.show(&access.call(ListResellers {})?, |all| print_list(all));
        }
    }
    Ok(())
}

fn print_created(CreatedReseller { reseller, administrator, link, link_expires_at }: &CreatedReseller) {
    println!("Created the reseller {} with the id {}.", reseller.name, reseller.id);
    println!("We are mailing {administrator} this link. It works once, until {link_expires_at}:\n\n{link}");
}

fn print_list(all: &[ResellerSummary]) {
    if all.is_empty() {
        return println!("There are no resellers. `holdfast reseller add` creates one.");
    }
    println!("{:20}  customers  name", "id");
    all.iter().for_each(|it| println!("{}  {:>9}  {}", it.reseller.id, it.customer_count, it.reseller.name));
}

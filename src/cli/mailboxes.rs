//! `holdfast mailbox`: computes the changes to a domain's mailbox list, shows them, and sends them.
#![expect(clippy::disallowed_methods, reason = "it reads the operator's file")]

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Subcommand;
use holdfast_base::config::secret_file;
use holdfast_control::admin::answers::mailboxes::{List, ListItem};
use holdfast_control::admin::calls;
use holdfast_control::admin::customer::{HolderChange, ShowHolder};
use holdfast_control::admin::mailboxes::{ChangeMailboxes, ListMailboxes};
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::admin::routes::ListRoutes;
use holdfast_control::customers::holders::HolderUpdate;
use holdfast_core::queue::tables::mailboxes::{ListChange, MAILBOXES_MAX, address};
use holdfast_tenancy::import::address::{self as typed, ListEntry};
use holdfast_tenancy::import::difference::Difference;
use holdfast_tenancy::import::mailbox_list::{self, FILE_BYTES_MAX, ImportOptions};
use serde_json::json;

use super::access::Access;

/// Names that are shown of what is to change.
const SHOWN: usize = 10;

#[derive(Subcommand)]
pub(super) enum MailboxCommand {
    /// Replace a domain's list with the addresses in a file. Recipients outside the list get 550 5.1.1
    Load {
        /// The domain
        domain: String,
        /// A CSV, .xlsx or LDIF export, or a list of Postfix, cPanel or Zimbra; - reads standard input. @DOMAIN is a catch-all
        file: PathBuf,
        /// Read this column, by heading or by number from 1; repeat for several [default: detected]
        #[arg(long = "column", value_name = "COLUMN")]
        columns: Vec<String>,
        /// Skip addresses of other domains instead of refusing the file
        #[arg(long)]
        skip_other_domains: bool,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
        /// Proceed even if more than a fifth of the list, or its catch-all, would be removed
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Add mailboxes to a domain's list
    Add {
        /// The addresses, all of one domain
        #[arg(required = true)]
        addresses: Vec<String>,
        #[command(flatten)]
        access: Access,
    },
    /// Remove mailboxes from a domain's list
    Remove {
        /// The addresses, all of one domain
        #[arg(required = true)]
        addresses: Vec<String>,
        /// Proceed even if more than a fifth of the list, or its catch-all, would be removed
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// List the domains that have a list, or the mailboxes of one
    List {
        /// The domain
        domain: Option<String>,
        #[command(flatten)]
        access: Access,
    },
    /// Show who is behind a customer's mailbox, or say that it has changed hands
    Holder {
        /// Any of the mailbox's addresses
        address: String,
        /// Somebody new has it, and sees nothing from before
        #[arg(long)]
        new: bool,
        /// Undo a removal or --new: its user sees the earlier mail again
        #[arg(long, conflicts_with = "new")]
        same: bool,
        /// This one address was somebody else's: hide its earlier mail, and change nothing else
        #[arg(long, conflicts_with_all = ["new", "same"])]
        hide: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Set all further addresses of a customer's mailbox, and whether it is a group
    Join {
        /// The main address
        address: String,
        /// The further addresses. Any that it has besides these become mailboxes by themselves
        aliases: Vec<String>,
        /// The addresses that it gains were already this person's, who then sees their earlier mail
        #[arg(long)]
        same_person: bool,
        /// It is a group: its members get no digests, and cannot log in as the group
        #[arg(long)]
        group: bool,
        /// A mailbox that gets the group's digests; repeat for several [default: the quarantine managers]
        #[arg(long = "manager", value_name = "ADDRESS", requires = "group")]
        managers: Vec<String>,
        #[command(flatten)]
        access: Access,
    },
    /// Delete a domain's list, leaving it to the domain's server to refuse unknown recipients
    Drop {
        /// The domain
        domain: String,
        #[command(flatten)]
        access: Access,
    },
}

/// A domain's list as it stands.
struct CurrentList {
    domain: String,
    names: BTreeSet<String>,
    is_enforced: bool,
    changed_by: u64,
}

impl CurrentList {
    /// One of which a part is missing is not to be changed by hand.
    fn check_whole(&self) -> anyhow::Result<()> {
        if !self.is_enforced {
            bail!(
                "the list of {} is not whole: its loading broke off, or goes on; load it again",
                self.domain
            );
        }
        Ok(())
    }
}

fn show(difference: &Difference, domain: &str, json: bool) {
    if json {
        let item = json!({
            "domain": domain, "before": difference.before, "added": difference.added.len(), "removed": difference.removed.len(),
        });
        return println!("{item}");
    }
    println!(
        "{domain}: {} mailboxes, {} more, {} less",
        difference.before,
        difference.added.len(),
        difference.removed.len()
    );
    for (sign, names) in [("+", &difference.added), ("-", &difference.removed)] {
        names.iter().take(SHOWN).for_each(|name| println!("  {sign} {}", address(name, domain)));
        if names.len() > SHOWN {
            println!("  {sign} and {} others", names.len() - SHOWN);
        }
    }
}

/// Applies the change unless it is drastic.
fn apply(
    difference: &Difference,
    present: &CurrentList,
    is_forced: bool,
    access: &Access,
) -> anyhow::Result<()> {
    if difference.is_drastic() && !is_forced {
        bail!(
            "nothing was changed: {} of {} mailboxes would vanish, more than a fifth or @DOMAIN; say --force if that is right",
            difference.removed.len(),
            difference.before
        );
    }
    let mut there = 0;
    access.call_each(calls::mailbox_lists(), &mut |list| there += list.mailboxes)?;
    let coming = difference.added.len();
    let mut all_max = MAILBOXES_MAX;
    if there + coming > all_max {
        let bounds = access.call(ShowStatus {})?.typed.capacity;
        all_max = bounds.iter().find(|it| it.name == "addresses").map_or(all_max, |it| it.max as usize);
    }
    if difference.before + coming > MAILBOXES_MAX || there + coming > all_max {
        bail!(
            "nothing was changed: {there} mailboxes are there, and one list has {MAILBOXES_MAX} at the most and all lists {all_max}, also while old ones give way to new ones; \
             `holdfast mailbox drop {}` makes room",
            present.domain
        );
    }
    let mut only_if = present.changed_by;
    for change in difference.steps(present.is_enforced) {
        only_if = change_list(access, &present.domain, change, only_if)?;
    }
    Ok(())
}

/// Reads the names in a file, or on standard input for `-`, and prints the notes about it.
fn read_names(file: &Path, domain: &str, options: &ImportOptions) -> anyhow::Result<BTreeSet<String>> {
    let (name, source): (String, Box<dyn Read>) = match file.display().to_string() {
        name if name == "-" => ("standard input".into(), Box::new(std::io::stdin())),
        name if secret_file::has_table_type(file) => bail!("{name}: {}", secret_file::TABLE_TYPE_REMEDY),
        name => (name.clone(), Box::new(std::fs::File::open(file).context(name)?)),
    };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).context(name.clone())?;
    let list = mailbox_list::read(&bytes, domain, options).context(name.clone())?;
    list.notes.iter().for_each(|note| eprintln!("holdfast: {name}: {note}"));
    Ok(list.names)
}

/// The list as the leader has it.
fn present(access: &Access, domain: &str) -> anyhow::Result<CurrentList> {
    let mut summary = None;
    let mut names = BTreeSet::new();
    access.call_each(
        ListMailboxes { domain: Some(typed::domain(domain)?) },
        &mut |item| match item.typed {
            ListItem::Summary(list) => summary = Some(list),
            ListItem::Names { names: more } => names.extend(more),
        },
    )?;
    let List { domain, enforced, changed_by, .. } = summary.context("no answer")?;
    Ok(CurrentList { domain, names, is_enforced: enforced, changed_by })
}

/// Changes a list that an entry of the log changed last. The entry that does it.
fn change_list(access: &Access, domain: &str, change: ListChange, only_if: u64) -> anyhow::Result<u64> {
    Ok(access.call(ChangeMailboxes { domain: domain.into(), change, only_if })?.changed_by)
}

/// Names of addresses that all are of one domain.
fn of_one_domain(
    addresses: &[String],
    parse: &dyn Fn(&str) -> anyhow::Result<ListEntry>,
) -> anyhow::Result<(String, BTreeSet<String>)> {
    let mut domain = None;
    let mut names = BTreeSet::new();
    for text in addresses {
        let ListEntry { domain: of, name } = parse(text)?;
        if *domain.get_or_insert_with(|| of.clone()) != of {
            bail!("{text} is of another domain than the first address");
        }
        names.insert(name);
    }
    Ok((domain.context("no address")?, names))
}

pub(super) fn run(command: MailboxCommand) -> anyhow::Result<()> {
    match command {
        MailboxCommand::Load { domain, file, columns, skip_other_domains, dry_run, force, access } => {
            let options = ImportOptions { columns, skip_other_domains, ..ImportOptions::default() };
            let wanted = read_names(&file, &typed::domain(&domain)?, &options)?;
            let present = present(&access, &domain)?;
            let difference = Difference::of(&present.names, &wanted);
            show(&difference, &present.domain, access.json);
            if dry_run {
                return Ok(());
            }
            apply(&difference, &present, force, &access)
        }
        MailboxCommand::Add { addresses, access } => {
            let (domain, names) = of_one_domain(&addresses, &ListEntry::parse)?;
            let present = listed_domain(&access, &domain)?;
            present.check_whole()?;
            let wanted = present.names.union(&names).cloned().collect();
            let difference = Difference::of(&present.names, &wanted);
            show(&difference, &domain, access.json);
            apply(&difference, &present, false, &access)
        }
        MailboxCommand::Remove { addresses, force, access } => {
            let (domain, _) = of_one_domain(&addresses, &|text| ListEntry::literal(typed::bare(text)))?;
            let present = listed_domain(&access, &domain)?;
            // A list from an older version may hold names with invisible characters.
            let (_, names) = of_one_domain(&addresses, &|text| match ListEntry::literal(text) {
                Ok(entry) if present.names.contains(&entry.name) => Ok(entry),
                _ => ListEntry::parse(text),
            })?;
            present.check_whole()?;
            if let Some(absent) = names.iter().find(|name| !present.names.contains(*name)) {
                bail!("{} is not in the list; nothing was changed", address(absent, &domain));
            }
            let difference =
                Difference::of(&present.names, &present.names.difference(&names).cloned().collect());
            show(&difference, &domain, access.json);
            apply(&difference, &present, force, &access)
        }
        MailboxCommand::List { domain: None, access } => {
            access.call_each(calls::mailbox_lists(), &mut |list| access.show(&list, print_summary))
        }
        MailboxCommand::List { domain: Some(domain), access } => {
            let present = listed_domain(&access, &domain)?;
            for name in &present.names {
                let address = address(name, &present.domain);
                if access.json {
                    println!("{}", json!({ "address": address }))
                } else {
                    println!("{address}")
                }
            }
            Ok(())
        }
        MailboxCommand::Holder { address, new, same, hide, access } => {
            let changes = [(new, HolderChange::New), (same, HolderChange::Same), (hide, HolderChange::Hide)];
            holder(address, changes.into_iter().find_map(|(is_chosen, it)| is_chosen.then_some(it)), &access)
        }
        MailboxCommand::Join { address, aliases, same_person, group, managers, access } => {
            let update = HolderUpdate { aliases, managers: group.then_some(managers), same_person };
            holder(address, Some(HolderChange::Addresses(update)), &access)
        }
        MailboxCommand::Drop { domain, access } => {
            let present = listed_domain(&access, &domain)?;
            change_list(&access, &present.domain, ListChange::Drop, present.changed_by).map(drop)
        }
    }
}

fn holder(address: String, change: Option<HolderChange>, access: &Access) -> anyhow::Result<()> {
    access.show(&access.call(ShowHolder { address, change })?, |it| {
        match it.managers.as_deref() {
            None => println!("{}: a person", it.address),
            Some([]) => println!("{}: a group, whose digests go to the quarantine managers", it.address),
            Some(managers) => {
                println!("{}: a group, whose digests go to {}", it.address, managers.join(", "))
            }
        }
        if !it.aliases.is_empty() {
            println!("further addresses: {}", it.aliases.join(", "));
        }
        if let Some(since) = it.since {
            println!("only administrators see mail to {} from before {since}", it.newest.join(", "));
        }
        it.warnings.iter().for_each(|text| println!("{text}"));
    });
    Ok(())
}

fn print_summary(list: &List) {
    let note = if list.enforced { "" } else { " not in force: its loading broke off, load it again" };
    println!("{} {}{note}", list.domain, list.mailboxes);
}

/// The list of a domain that has one: a first address alone would refuse all others.
fn listed_domain(access: &Access, domain: &str) -> anyhow::Result<CurrentList> {
    let present = present(access, domain)?;
    if present.changed_by == 0 {
        let mut main = None;
        access.call_each(ListRoutes {}, &mut |route| {
            let alias_of = route
                .settings
                .iter()
                .flat_map(|it| &it.named)
                .find(|it| route.domain == present.domain && it.0 == "alias_of");
            main = main.take().or(alias_of.and_then(|it| it.1.as_str()).map(String::from));
        })?;
        if let Some(main) = main {
            bail!("{} is an alias, and has the list of {main}: name that domain", present.domain);
        }
        bail!("{} has no recipient list: load one with `holdfast mailbox load`", present.domain);
    }
    Ok(present)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(of: &[&str]) -> BTreeSet<String> {
        of.iter().map(|name| name.to_string()).collect()
    }

    #[test]
    fn addresses_of_one_domain() {
        let of = |texts: &[&str]| {
            of_one_domain(&texts.iter().map(|text| text.to_string()).collect::<Vec<_>>(), &ListEntry::parse)
        };
        assert_eq!(of(&["A@d.example", "@D.EXAMPLE"]).unwrap(), ("d.example".into(), names(&["", "a"])));
        assert!(of(&["a@d.example", "a@e.example"]).is_err() && of(&["a"]).is_err());
    }
}

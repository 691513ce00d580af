//! `holdfast inventory`: derives `dns.zone` and `firewall.nft` from the machines in the inventory.
//!
//! The playbook runs it first, so that an address is edited in one place. It runs it again at its
//! end, for the DKIM records, which only the running service knows. Other runs keep those.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use holdfast_base::tls::pem_file;
use holdfast_control::admin::dkim::ShowKeys;

use super::firewall::{self, Ports};
use super::inventory;
use super::panel_url::PanelUrl;
use super::settings::setting;
use super::zone;
use crate::access::Access;

pub(super) const ZONE_FILE: &str = "dns.zone";
pub(super) const FIREWALL_FILE: &str = "firewall.nft";

#[derive(Args)]
pub(crate) struct Options {
    /// The directory of the first datacenter, which `init --domain` wrote
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Take the DKIM records from the running service, to which this node file belongs
    #[arg(long, value_name = "FILE")]
    dkim_from: Option<PathBuf>,
    /// Only print what would change
    #[arg(long)]
    dry_run: bool,
}

/// Returns the DKIM records in the zone file in `dir`.
pub(super) fn listed_dkim_records(dir: &Path) -> anyhow::Result<String> {
    Ok(zone::dkim_records_in(&pem_file::read_optional(&dir.join(ZONE_FILE))?.unwrap_or_default()))
}

/// Asks the service of the node file `config` for the DKIM records that replace `listed`.
fn current_dkim_records(config: &Path, domain: &str, listed: &str) -> anyhow::Result<String> {
    let access = Access { config: config.into(), identity: None, json: false };
    let service = access.call(ShowKeys {}).with_context(|| {
        format!("asking the service for its DKIM keys, with {} as a node's file", config.display())
    })?;
    anyhow::ensure!(
        service.domain.eq_ignore_ascii_case(domain),
        "{} belongs to the service of {}, and the inventory to {domain}; name a node file of that service",
        config.display(),
        service.domain
    );
    Ok(if service.keys.is_empty() { listed.into() } else { zone::dkim_records(&service.keys, listed) })
}

/// Returns the lines that are no comments.
fn statements(text: &str) -> BTreeSet<&str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with([';', '#'])).collect()
}

/// Rewrites each file whose records or rules are outdated, and prints nothing if none is.
pub(crate) fn run(Options { dir, dkim_from, dry_run }: &Options) -> anyhow::Result<()> {
    let (common, machines) = inventory::read(dir).with_context(|| {
        format!("reading the inventory in {}, the directory of the first datacenter", dir.display())
    })?;
    let required = |section, key| {
        setting(&common.holdfast_settings, section, key)
            .with_context(|| format!("{} lacks holdfast_settings.{section}.{key}", inventory::COMMON_FILE))
    };
    let domain = required("authentication", "domain")?;
    let panel = PanelUrl::parse(required("panel", "url")?).map_err(anyhow::Error::msg)?;
    let present = |name| pem_file::read_optional(&dir.join(name)).map(Option::unwrap_or_default);
    let mut dkim_records = listed_dkim_records(dir)?;
    if let Some(config) = dkim_from {
        dkim_records = current_dkim_records(config, domain, &dkim_records)?;
    }
    let zone = zone::text(domain, &panel.host, &machines, &dkim_records);
    let rules = firewall::text(&Ports::of_playbook(), &machines, &common.holdfast_operators_from);
    for (name, text, step) in [
        (ZONE_FILE, zone, "make these changes in DNS"),
        (FIREWALL_FILE, rules, "the playbook loads these changes"),
    ] {
        let old_text = present(name)?;
        let old = statements(&old_text);
        let new = statements(&text);
        if old == new {
            continue;
        }
        if !dry_run {
            pem_file::replace(&dir.join(name), &text, 0o644)?;
        }
        println!("{name}: {step}");
        old.difference(&new).for_each(|line| println!("- {line}"));
        new.difference(&old).for_each(|line| println!("+ {line}"));
    }
    Ok(())
}

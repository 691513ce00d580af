//! `holdfast inventory`: derives `dns.zone` and `firewall.nft` from the machines in the inventory.
//!
//! The playbook runs it first, so that an address is edited in one place.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use holdfast_base::tls::pem_file;
use holdfast_tenancy::dkim_keys::DkimKey;
use holdfast_tools::pki::bundle::FIRST_DKIM_KEY_FILE;

use super::firewall::{self, Ports};
use super::inventory;
use super::machine::Machine;
use super::panel_url::PanelUrl;
use super::settings::setting;
use super::zone;

pub(super) const ZONE_FILE: &str = "dns.zone";
pub(super) const FIREWALL_FILE: &str = "firewall.nft";

#[derive(Args)]
pub(crate) struct Options {
    /// The directory of the first datacenter, which `init --domain` wrote
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Only print what would change
    #[arg(long)]
    dry_run: bool,
}

/// Returns the zone of the service in `dir`. `is_new` is as in [`zone::text`].
pub(super) fn zone_text(
    dir: &Path,
    (domain, panel): (&str, &PanelUrl),
    machines: &[Machine],
    is_new: impl FnOnce(&DkimKey) -> bool,
) -> anyhow::Result<String> {
    let key: DkimKey = serde_json::from_str(&pem_file::read(&dir.join(FIRST_DKIM_KEY_FILE))?)?;
    Ok(zone::text(domain, &panel.host, machines, (&key, is_new(&key))))
}

/// Returns the lines that are no comments.
fn statements(text: &str) -> BTreeSet<&str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with([';', '#'])).collect()
}

/// Rewrites each file whose records or rules are outdated, and prints nothing if none is.
pub(crate) fn run(Options { dir, dry_run }: &Options) -> anyhow::Result<()> {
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
    let old_zone = present(ZONE_FILE)?;
    let is_listed = |key: &DkimKey| old_zone.contains(&format!("\n{}. IN ", key.record_name(domain)));
    let zone = zone_text(dir, (domain, &panel), &machines, is_listed)?;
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

//! `init --like`: gives a new cluster the settings that all clusters of a fleet must share.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use holdfast_base::config::Config;
use holdfast_base::config::common::{is_common, is_per_cluster};
use holdfast_base::config::template::Template;
use holdfast_control::admin::answers::members::NodeSettings;
use holdfast_control::admin::node::ShowSettings;
use toml::Table;

use crate::access::Access;

/// The settings in effect on a running member.
pub(super) struct Model(NodeSettings);

impl Model {
    /// Asks the cluster of the node file `config`.
    pub(super) fn fetch(config: &Path) -> anyhow::Result<Model> {
        let access = Access { config: config.into(), identity: None, json: false };
        let settings = access.call(ShowSettings {});
        Ok(Model(settings.with_context(|| format!("--like {}", config.display()))?.typed))
    }

    /// Adds the member's common settings to the file `text` of node `id` on `host`.
    pub(super) fn apply(&self, text: &str, datacenter: &str, id: u64, host: &str) -> anyhow::Result<String> {
        let peers = Config::parse("the new configuration file", text, Path::new(""))?.cluster.peers;
        let adapted = Template::new(&self.0.text, &[], id, host)?.node_file(&peers)?;
        let (mut file, model): (Table, Table) = (toml::from_str(text)?, toml::from_str(&adapted)?);
        for (section, keys) in &model {
            // A panel that no option has asked for is taken whole.
            let is_new_panel = section == "panel" && !file.contains_key(section);
            for (key, value) in keys.as_table().into_iter().flatten() {
                let name = format!("{section}.{key}");
                // The nodes only have to agree on having these.
                let is_own = ["smtp.listen", "smtp.tls_cert"].contains(&&*name);
                if is_new_panel || is_common(&name) && !is_per_cluster(&name) && !is_own {
                    let own = file.entry(section).or_insert(Table::new().into());
                    own.as_table_mut().context("a section is no table")?.insert(key.clone(), value.clone());
                }
            }
        }
        let member: Table = toml::from_str(&self.0.text)?;
        let mut hostname = setting(&file, "smtp", "hostname").unwrap_or_default();
        if let Some(domain) =
            setting(&member, "authentication", "domain").filter(|it| !hostname.ends_with(&format!(".{it}")))
        {
            hostname = format!("{datacenter}-{id}.{domain}");
        }
        // Members may differ in a postmaster only if it is at their own name.
        let postmaster =
            setting(&member, "smtp", "postmaster").zip(setting(&member, "smtp", "hostname")).and_then(
                |(address, name)| Some(format!("{}@{hostname}", address.strip_suffix(&format!("@{name}"))?)),
            );
        for (section, key, value) in
            [("smtp", "postmaster", postmaster), ("smtp", "hostname", Some(hostname))]
        {
            value.into_iter().for_each(|value| file[section][key] = value.into());
        }
        let text = format!("{}\n\n{}", text.lines().next().unwrap_or_default(), toml::to_string(&file)?);
        Config::parse("the member's settings on the new node", &text, Path::new(""))?;
        Ok(text)
    }

    /// Says what the operator has to provide for the node files `texts`.
    pub(super) fn print_needs(&self, texts: &[String]) -> anyhow::Result<()> {
        let mut files = BTreeSet::new();
        for text in texts {
            let mut config = Config::parse("the new configuration file", text, Path::new(""))?;
            let data_dir = config.node.data_dir.clone();
            let is_missing = |path: &Path| {
                path != data_dir
                    && !["pki/ca.", "pki/node-"].iter().any(|it| path.to_string_lossy().starts_with(it))
            };
            files.extend(config.paths().filter(|it| is_missing(it)).map(|it| it.display().to_string()));
        }
        println!(
            "they have the common settings of the running node {}; review each name and address in them",
            self.0.node
        );
        for (part, what) in [
            ("[fleet.dns]", "its name server in [fleet.dns] server"),
            ("proxy_from", "its proxies in proxy_from"),
        ] {
            if texts.iter().any(|text| text.contains(part)) {
                println!("  give this datacenter {what}");
            }
        }
        println!("  add what is each machine's own, such as [dns] servers and [delivery] bind");
        files.iter().for_each(|file| println!("  provide {file}, as on that node"));
        Ok(())
    }
}

fn setting(file: &Table, section: &str, key: &str) -> Option<String> {
    file.get(section)?.get(key)?.as_str().map(String::from)
}

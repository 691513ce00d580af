//! Pure. The settings that should be the same on all nodes, in a form fit for comparing.

use std::collections::BTreeMap;

use toml::Value;

use super::node_file::Config;

/// Prefixes of the settings that belong to one machine. The membership has its own comparison.
const PER_NODE: [&str; 28] = [
    "acme.listen",
    "admin.",
    "authentication.first_key_file",
    "cluster.ca",
    "cluster.cert",
    "cluster.key",
    "cluster.listen",
    "cluster.peers",
    "delivery.bind",
    "delivery.helo",
    "delivery.public_addresses",
    "dns.servers",
    "drill.",
    "fleet.address",
    "fleet.listen",
    "fleet.public",
    "log.output",
    "node.",
    "panel.listen",
    "panel.max_connections",
    "panel.tls_",
    "smtp.certificate",
    "smtp.health",
    "smtp.hostname",
    "smtp.max_sessions",
    "smtp.receive_memory",
    "smtp.tls_key",
    "storage.",
];
/// Prefixes of the common settings in which the clusters of a fleet may differ.
const PER_CLUSTER: [&str; 6] =
    ["cluster.", "fleet.dns.server", "log.name", "panel.proxy_from", "panel.url", "smtp.proxy_from"];

/// Keys that name a file or an address. Nodes differ in the name, but should agree on having one.
const PRESENT_OR_NOT: [&str; 14] = [
    "ca",
    "clamd",
    "client_cert",
    "client_key",
    "corpus",
    "credentials",
    "full",
    "key_file",
    "listen",
    "local",
    "logo",
    "tls_cert",
    "trust_anchor",
    "users",
];
/// Ends the name of a line that has the digest of a password file.
pub const CONTENTS_SUFFIX: &str = ".contents";
/// Longest value. A longer one is cut, and ends with the checksum of the whole.
const VALUE_CHARS_MAX: usize = 120;

impl Config {
    /// Returns every setting by its name, such as `queue.lifetime`.
    pub fn settings(&self) -> BTreeMap<String, Value> {
        let sections: toml::Table = toml::from_str(&self.effective()).unwrap_or_default();
        let mut all = BTreeMap::new();
        for (section, keys) in sections {
            if let Value::Table(keys) = keys {
                all.extend(keys.into_iter().map(|(key, value)| (format!("{section}.{key}"), value)));
            }
        }
        all
    }
}

/// Returns the name under which node `id` sends its [`common_settings`] before it has joined.
///
/// No other node has this name, so a first formation does not compare the value.
pub fn joining_name(id: u64) -> String {
    format!("node.{id}.common")
}

/// True if all nodes of a cluster should share the setting `name`.
pub fn is_common(name: &str) -> bool {
    ["admin.us_persons_only", "storage.key_file"].contains(&name)
        || !PER_NODE.iter().any(|own| name.starts_with(own))
}

/// True if the clusters of a fleet may differ in the common setting `name`.
pub fn is_per_cluster(name: &str) -> bool {
    PER_CLUSTER.iter().any(|prefix| name.starts_with(prefix)) || name.ends_with(".proxy_from")
}

/// Returns a line `name = value` for each of `settings` that all nodes should share.
pub fn common_settings(mut settings: BTreeMap<String, Value>) -> String {
    let hostname = settings.get("smtp.hostname").and_then(Value::as_str).unwrap_or_default().to_owned();
    settings.retain(|name, _| is_common(name));
    // The space keeps earlier versions, whose default was lower, from seeing drift.
    let total = settings.remove("delivery.max_connections");
    settings.extend(total.map(|value| ("delivery.max_connections ".into(), value)));
    settings.entry("smtp.tls_cert".into()).or_insert("".into());
    let updates = settings.remove("fleet.dns").and_then(|it| it.as_table().cloned()).unwrap_or_default();
    settings.insert("fleet.dns.names".into(), Value::Array(Vec::new()));
    settings.extend(updates.into_iter().map(|(key, value)| (format!("fleet.dns.{key}"), value)));
    let listeners = settings.remove("smtp.listener");
    let mut names = Vec::new();
    for listener in listeners.iter().filter_map(Value::as_array).flatten().filter_map(Value::as_table) {
        let name = listener.get("name").cloned().unwrap_or("".into());
        let prefix = format!("smtp.listener.{}", name.as_str().unwrap_or_default().escape_debug());
        settings.insert(format!("{prefix}.users"), "".into());
        let is_common = |key: &str| !["name", "address", "tls_cert", "tls_key"].contains(&key);
        let common = listener.iter().filter(|(key, _)| is_common(key));
        settings.extend(common.map(|(key, value)| (format!("{prefix}.{key}"), value.clone())));
        names.push(name);
    }
    settings.insert("smtp.listener".into(), names.into());
    // `init` gives each node a postmaster at its own name.
    let line = |(name, value): (&String, &Value)| {
        format!("{name} = {}\n", comparable(name, value).replace(&format!("@{hostname}\""), "@HOSTNAME\""))
    };
    settings.iter().map(line).collect()
}

fn comparable(name: &str, value: &Value) -> String {
    let text = match value {
        _ if name.rsplit('.').next().is_some_and(|key| PRESENT_OR_NOT.contains(&key)) => {
            let is_empty = value.as_str() == Some("") || value.as_array().is_some_and(Vec::is_empty);
            (if is_empty { "not set" } else { "set" }).into()
        }
        Value::Array(items) => {
            let mut items: Vec<String> = items.iter().map(Value::to_string).collect();
            items.sort();
            format!("[{}]", items.join(", "))
        }
        value => value.to_string().replace('\n', " "),
    };
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}... ({:08x})", &text[..end], crc32fast::hash(text.as_bytes())),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn lines(text: &str) -> Vec<String> {
        let config = Config::parse("node.toml", text, Path::new("/etc/holdfast")).unwrap();
        common_settings(config.settings()).lines().map(String::from).collect()
    }

    #[test]
    fn the_example_nodes_agree() {
        assert_eq!(
            lines(include_str!("../../../config/node-1.toml")),
            lines(include_str!("../../../config/node-2.toml"))
        );
    }

    #[test]
    fn a_changed_default_is_no_drift_for_an_earlier_version() {
        let all = lines(include_str!("../../../config/node-1.toml"));
        let mut names = all.iter().filter_map(|line| Some(line.split_once(" = ")?.0));
        assert!(names.clone().all(|name| name != "delivery.max_connections"));
        assert!(names.any(|name| name.trim_end() == "delivery.max_connections"));
    }

    #[test]
    fn only_changes_of_meaning_show() {
        let reference = include_str!("../../../config/reference.toml")
            .replace("tls_networks = []", "tls_networks = [\"10.0.0.0/8\", \"192.0.2.0/24\"]");
        let known = lines(&reference);
        for (from, to, changed) in [
            ("\"10.0.0.0/8\", \"192.0.2.0/24\"", "\"192.0.2.0/24\", \"10.0.0.0/8\"", None),
            ("users = \"users\"", "users = \"other\"", None),
            ("127.0.0.1:2531", "127.0.0.2:2531", None),
            ("users = \"users\"", "", Some("smtp.listener.partners.users = not set")),
            ("key_file = \"\"", "key_file = \"key\"", Some("storage.key_file = set")),
            (
                "relay_networks = []",
                "relay_networks = [\"10.0.0.0/8\"]",
                Some("smtp.relay_networks = [\"10.0.0.0/8\"]"),
            ),
            ("retry_max = \"1h\"", "retry_max = \"120m\"", Some("delivery.retry_max = \"2h\"")),
        ] {
            let mut found = lines(&reference.replacen(from, to, 1));
            found.retain(|line| !known.contains(line));
            assert_eq!(found, Vec::from_iter(changed), "{to}");
        }
    }
}

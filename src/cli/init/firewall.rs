//! Pure. The firewall's rules for the nodes, for nftables.

use std::collections::BTreeSet;

use super::machine::Machine;

/// The ports that are closed to the world.
pub(super) struct Ports {
    /// For replication, and the link between datacenters.
    pub(super) peers: BTreeSet<u16>,
    pub(super) admin: BTreeSet<u16>,
}

impl Ports {
    /// Returns those that the playbook gives every node.
    pub(super) fn of_playbook() -> Ports {
        Ports { peers: [2510, 2530].into(), admin: [2520].into() }
    }
}

fn set(items: impl IntoIterator<Item = impl ToString>) -> String {
    format!("{{ {} }}", Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", "))
}

/// Returns the rules that open `ports` to `sources`, one for each IP version.
fn admit(ports: &BTreeSet<u16>, sources: &BTreeSet<String>) -> String {
    let rule = |(family, is_ipv6): (&str, bool)| {
        let own = Vec::from_iter(sources.iter().filter(|source| source.contains(':') == is_ipv6));
        (!own.is_empty())
            .then(|| format!("    tcp dport {} {family} saddr {} accept\n", set(ports), set(own)))
    };
    [("ip", false), ("ip6", true)].into_iter().filter_map(rule).collect()
}

/// Returns the text of `firewall.nft`. Without `operators`, the admin port is open to all.
pub(super) fn text(ports: &Ports, machines: &[Machine], operators: &[String]) -> String {
    let addresses = |with_stores: bool| -> BTreeSet<String> {
        let admitted = machines.iter().filter(|it| it.is_node || with_stores);
        admitted.flat_map(|it| &it.addresses).map(ToString::to_string).collect()
    };
    let admins = match operators {
        [] => format!("    tcp dport {} accept\n", set(&ports.admin)),
        _ => {
            admit(&ports.admin, &addresses(true)) + &admit(&ports.admin, &operators.iter().cloned().collect())
        }
    };
    format!(
        "# The firewall of each node. The package loads it from /etc/holdfast/firewall.nft.\n\
         # It leaves other ports, such as those of SMTP and SSH, as they are.\n\
         table inet holdfast\ndelete table inet holdfast\n\
         table inet holdfast {{\n  chain input {{\n    type filter hook input priority filter; policy accept;\n    \
         iif lo accept\n\n    \
         # Replication: the nodes\n{}\n    \
         # Commands and metrics, which need a certificate: nodes, stores and operators\n{admins}\n    \
         tcp dport {} drop\n  }}\n}}\n",
        admit(&ports.peers, &addresses(false)),
        set(ports.peers.union(&ports.admin)),
    )
}

//! Pure. Lines that make a customer's server take all our mail, and mail from our addresses alone.

use std::collections::BTreeSet;
use std::net::IpAddr;

fn join(addresses: &BTreeSet<IpAddr>, family: fn(&IpAddr) -> bool) -> Option<String> {
    let texts: Vec<String> = addresses.iter().filter(|it| family(it)).map(IpAddr::to_string).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

/// The commands for a partner connector of Exchange Online.
pub struct Connector {
    /// Creates it with Enhanced Filtering, before the MX changes. It refuses nobody yet.
    pub create: String,
    /// Makes it refuse all other addresses.
    pub restrict: String,
    /// Replaces its addresses.
    pub update: String,
}

/// Returns the commands for a partner connector, which takes only IPv4.
pub fn exchange_online(addresses: &BTreeSet<IpAddr>) -> Option<Connector> {
    const SET: &str = "Set-InboundConnector -Identity \"Holdfast\"";
    let list = join(addresses, IpAddr::is_ipv4)?;
    Some(Connector {
        create: format!(
            "New-InboundConnector -Name \"Holdfast\" -ConnectorType Partner `\n  \
             -SenderDomains * -EFSkipLastIP $true `\n  -SenderIPAddresses {list}"
        ),
        restrict: format!("{SET} `\n  -RequireTls $true -RestrictDomainsToIPAddresses $true"),
        update: format!("{SET} -EFSkipLastIP $true `\n  -SenderIPAddresses {list}"),
    })
}

/// Returns the size limit that a customer's server needs, in MiB. Headers are added on the way.
pub fn size_limit_mib(max_message_bytes: u64) -> u64 {
    max_message_bytes.div_ceil(1 << 20) + 1
}

/// Returns lines for `main.cf` that admit our largest message.
///
/// Postfix stops local delivery if a mailbox's limit, 51,200,000 by default, is below a message's.
pub fn postfix_size(max_message_bytes: u64) -> String {
    let bytes = size_limit_mib(max_message_bytes) << 20;
    format!("message_size_limit = {bytes}\nmailbox_size_limit = 0\nvirtual_mailbox_limit = 0")
}

/// Lines for `main.cf`. With `defer`, mail from a forgotten address waits instead of bouncing.
pub const POSTFIX_SETTING: &str = "smtpd_client_restrictions =\n  permit_mynetworks\n  permit_sasl_authenticated\n  \
                                   check_client_access cidr:/etc/postfix/holdfast.cidr\n  defer";

/// Returns the table for [`POSTFIX_SETTING`]. Other table types would match IPv6 addresses by prefix.
pub fn postfix_table(addresses: &BTreeSet<IpAddr>) -> String {
    addresses.iter().map(|address| format!("{address} OK")).collect::<Vec<_>>().join("\n")
}

/// Returns a statement for Exim's ACL. The empty host stands for mail from the machine itself.
pub fn exim(addresses: &BTreeSet<IpAddr>) -> String {
    let hosts = String::from_iter(addresses.iter().map(|address| format!(" ; {address}")));
    format!("defer\n  !authenticated = *\n  !hosts = <; ; +relay_from_hosts{hosts}")
}

/// The ports to which we deliver, without 465 and 587, through which the customer's users send.
pub const CLOSED_PORTS: &str = "24, 25, 2525";

/// Returns a file for `nft -f`. Loading it again replaces the earlier list in one step.
///
/// Its chain runs before destination NAT, because a port that Docker publishes bypasses `input`.
/// Connections that only pass through the machine, such as a container's outgoing mail, stay open.
pub fn nftables(addresses: &BTreeSet<IpAddr>) -> String {
    let families = [("ip", join(addresses, IpAddr::is_ipv4)), ("ip6", join(addresses, IpAddr::is_ipv6))];
    let rule =
        |(family, list): (&str, Option<String>)| Some(format!("    {family} saddr {{ {} }} accept\n", list?));
    let rules: String = families.into_iter().filter_map(rule).collect();
    format!(
        "table inet holdfast\nflush table inet holdfast\ntable inet holdfast {{\n  chain prerouting {{\n    \
         type filter hook prerouting priority mangle;\n    iif lo ip saddr 127.0.0.1 accept\n    \
         iif lo ip6 saddr ::1 accept\n{rules}    \
         tcp dport {{ {CLOSED_PORTS} }} fib daddr type local reject with tcp reset\n  }}\n}}"
    )
}

//! Pure. Lines that make a customer's server take mail from our addresses alone.

use std::collections::BTreeSet;
use std::net::IpAddr;

fn join(addresses: &BTreeSet<IpAddr>, family: fn(&IpAddr) -> bool) -> Option<String> {
    let texts: Vec<String> = addresses.iter().filter(|it| family(it)).map(IpAddr::to_string).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

/// Returns the commands that create and update a partner connector, which takes only IPv4.
pub fn exchange_online(addresses: &BTreeSet<IpAddr>) -> Option<[String; 2]> {
    let list = join(addresses, IpAddr::is_ipv4)?;
    Some([
        format!(
            "New-InboundConnector -Name \"Holdfast\" -ConnectorType Partner `\n  \
             -SenderDomains * -RequireTls $true -RestrictDomainsToIPAddresses $true `\n  \
             -SenderIPAddresses {list}"
        ),
        format!("Set-InboundConnector -Identity \"Holdfast\" `\n  -SenderIPAddresses {list}"),
    ])
}

/// Lines for `main.cf`. With `defer`, mail from a forgotten address waits instead of bouncing.
pub const POSTFIX_SETTING: &str = "smtpd_client_restrictions =\n  permit_mynetworks\n  permit_sasl_authenticated\n  \
                                   check_client_access cidr:/etc/postfix/holdfast.cidr\n  defer";

/// Returns the table for [`POSTFIX_SETTING`]. Other table types would match IPv6 addresses by prefix.
pub fn postfix_table(addresses: &BTreeSet<IpAddr>) -> String {
    addresses.iter().map(|address| format!("{address} OK")).collect::<Vec<_>>().join("\n")
}

/// Returns a file for `nft -f`. Loading it again replaces the earlier list in one step.
pub fn nftables(addresses: &BTreeSet<IpAddr>) -> String {
    let families = [("ip", join(addresses, IpAddr::is_ipv4)), ("ip6", join(addresses, IpAddr::is_ipv6))];
    let rule = |(family, list): (&str, Option<String>)| {
        Some(format!("    tcp dport 25 {family} saddr {{ {} }} accept\n", list?))
    };
    let rules: String = families.into_iter().filter_map(rule).collect();
    format!(
        "table inet holdfast\nflush table inet holdfast\ntable inet holdfast {{\n  chain input {{\n    \
         type filter hook input priority filter;\n    iif lo ip saddr 127.0.0.1 accept\n    \
         iif lo ip6 saddr ::1 accept\n{rules}    tcp dport 25 reject with tcp reset\n  }}\n}}"
    )
}

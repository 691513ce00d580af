//! Domains, mailboxes and addresses of the simulated customers and clients.

use std::net::IpAddr;

use super::chance::Chance;

/// Domains, each with a server of its own; the first is the senders'.
pub const DOMAINS: [&str; 3] = ["senders.test", "one.test", "two.test"];
/// Users of each; nobody takes mail for the last.
const USERS: [&str; 4] = ["ann", "bob", "cat", "nobody"];

/// Whether its server refuses a recipient for good.
pub fn is_refused(recipient: &str) -> bool {
    recipient.starts_with("nobody@")
}

pub fn address(host: u8) -> IpAddr {
    IpAddr::from([10, 0, 2, host])
}

pub fn addresses() -> impl Iterator<Item = IpAddr> {
    (1..=DOMAINS.len() as u8).map(address)
}

/// One who is not refused.
pub fn anybody() -> String {
    format!("{}@{}", USERS[0], DOMAINS[1])
}

/// One to four of the customers' users.
pub fn some_recipients(chance: &mut Chance) -> Vec<String> {
    let mut recipients = std::collections::BTreeSet::new();
    for _ in 0..1 + chance.below(4) {
        // Few are for nobody.
        let of = if chance.below(8) == 0 { USERS.len() } else { USERS.len() - 1 };
        let user = USERS[chance.below(of as u64) as usize];
        recipients.insert(format!("{user}@{}", DOMAINS[1 + chance.below(2) as usize]));
    }
    recipients.into_iter().collect()
}

pub fn client_address() -> IpAddr {
    IpAddr::from([10, 0, 1, 1])
}

//! Finds the settings that give large parts of the internet the right to relay, or to claim it.
//!
//! A node runs with them, because a firewall may keep strangers out. `check`, a start, a reload and
//! `status` warn, and `doctor` fails.

use holdfast_base::config::Config;
use holdfast_base::config::network::Network;
use holdfast_relay::deliver::host::guard::Guard;

use super::listeners::all_listeners;

/// Prefix lengths below which a public network is larger than one organization's.
const OWN_PREFIX_MIN_V4: u32 = 16;
const OWN_PREFIX_MIN_V6: u32 = 32;

/// Words each such network, with the remedy.
pub fn findings(config: &Config) -> Vec<String> {
    let mut all = Vec::new();
    for listener in all_listeners(config) {
        let claims = [("xclient_from", &listener.xclient_from), ("proxy_from", &listener.proxy_from)];
        let claims = claims.into_iter().filter(|_| !listener.relay_networks.is_empty());
        for (setting, networks) in [("relay_networks", &listener.relay_networks)].into_iter().chain(claims) {
            for network in networks.iter().filter(|text| Network::parse(text).is_some_and(is_wide_and_public))
            {
                all.push(format!(
                    "{} is an open relay: {setting} has {network}; list only your own networks",
                    listener.address
                ));
            }
        }
    }
    all
}

/// Logs the findings.
pub(super) fn warn(config: &Config) {
    findings(config).iter().for_each(|finding| tracing::warn!("{finding}"));
}

fn is_wide_and_public(network: Network) -> bool {
    let (first, length) = network.prefix();
    // The shortest private prefixes are 10.0.0.0/8 and fc00::/7.
    let (private_min, own_min) =
        if first.is_ipv4() { (8, OWN_PREFIX_MIN_V4) } else { (7, OWN_PREFIX_MIN_V6) };
    length < private_min || length < own_min && Guard::default().check_address(first).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wide_public_networks_make_an_open_relay() {
        let is_open = |text| is_wide_and_public(Network::parse(text).unwrap());
        assert!(
            ["0.0.0.0/0", "::/0", "128.0.0.0/1", "52.0.0.0/10", "2000::/3", "2a00::/12"]
                .into_iter()
                .all(is_open)
        );
        assert!(
            !["10.0.0.0/8", "127.0.0.0/8", "172.16.0.0/12", "fc00::/7", "52.1.2.0/24", "2a00:1::/32"]
                .into_iter()
                .any(is_open)
        );
    }
}

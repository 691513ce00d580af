//! Pure. IP networks in CIDR notation, as the node file lists them.

use std::net::IpAddr;

/// A network in CIDR notation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    base: u128,
    mask: u128,
    v6: bool,
}

fn bits(address: IpAddr) -> (u128, bool) {
    match address {
        IpAddr::V4(v4) => ((v4.to_bits() as u128) << 96, false),
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => ((v4.to_bits() as u128) << 96, false),
            None => (v6.to_bits(), true),
        },
    }
}

impl Network {
    /// Parses `127.0.0.0/8`, `::1/128` or a single address. Nonzero host bits are rejected as a
    /// typing error.
    pub fn parse(text: &str) -> Option<Network> {
        let (address, length) = match text.split_once('/') {
            Some((address, length)) => (address.parse().ok()?, Some(length.parse::<u32>().ok()?)),
            None => (text.parse().ok()?, None),
        };
        let (base, v6) = bits(address);
        let longest = if v6 { 128 } else { 32 };
        let length = length.unwrap_or(longest);
        if length > longest {
            return None;
        }
        let mask = if length == 0 { 0 } else { u128::MAX << (128 - length) };
        (base & !mask == 0).then_some(Network { base, mask, v6 })
    }

    /// Returns the network from which one sender's mail usually comes: the /24, or the /48 in IPv6.
    pub fn around(address: IpAddr) -> Network {
        let (base, v6) = bits(address);
        let mask = u128::MAX << (128 - if v6 { 48 } else { 24 });
        Network { base: base & mask, mask, v6 }
    }

    /// Returns the CIDR notation.
    pub fn cidr(&self) -> String {
        let (first, length) = self.prefix();
        format!("{first}/{length}")
    }

    /// Returns the first address and the length of the prefix.
    pub fn prefix(&self) -> (IpAddr, u32) {
        let first = if self.v6 {
            IpAddr::V6(self.base.into())
        } else {
            IpAddr::V4(((self.base >> 96) as u32).into())
        };
        (first, self.mask.count_ones())
    }

    /// True if `address` is in this network. An IPv4-mapped address counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (address, v6) = bits(address);
        v6 == self.v6 && address & self.mask == self.base
    }
}

/// Parses a list of networks that has passed validation.
pub fn parse_networks(list: &[String]) -> Vec<Network> {
    list.iter().filter_map(|text| Network::parse(text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks() {
        let network = Network::parse("10.1.0.0/16").unwrap();
        assert!(network.contains("10.1.255.1".parse().unwrap()));
        assert!(network.contains("::ffff:10.1.0.1".parse().unwrap()), "a mapped address is the same address");
        assert!(!network.contains("10.2.0.1".parse().unwrap()));
        assert!(!network.contains("::1".parse().unwrap()));
        assert!(Network::parse("0.0.0.0/0").unwrap().contains("8.8.8.8".parse().unwrap()));
        for bad in ["10.1.0.0/33", "10.1.2.3/16", "x", "10.0.0.0/8/8"] {
            assert_eq!(Network::parse(bad), None, "{bad}");
        }
    }
}

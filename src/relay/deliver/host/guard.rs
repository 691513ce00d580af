//! Pure. The guard: the addresses and ports that a host named by a customer may have.
//!
//! The first row that matches an address decides.
//!
//! | address | allowed ports |
//! | --- | --- |
//! | unspecified, multicast or broadcast | none |
//! | a node's own, unless it is loopback or listed singly in `private_networks` | none |
//! | in `[panel] private_networks` | [`MAIL_PORTS`] and `[panel] extra_ports` |
//! | special-purpose (RFC 6890), or IPv6 outside 2000::/3 | none |
//! | any other | [`MAIL_PORTS`] |
//!
//! It keeps customers out of the operator's network. Mapped, ISATAP and `64:ff9b::/96` addresses
//! count as their IPv4 address; 6to4, Teredo and the other forms are refused. The panel refuses to
//! save a forbidden host. DNS can change, so each connection and check tests the addresses again,
//! and skips the forbidden ones. If none is left, mail waits with 4.7.1.
//!
//! A guarded route's names are looked up without the hosts file and the search list. It gets no
//! login and no client certificate. It is a destination of its own, with its own connections,
//! throttling and hints, even if another route names the same host. All customers share
//! `[delivery] max_connections`, without a limit for each.
//!
//! A customer can choose the recipient of an invitation, and the sender of mail that its server
//! bounces. So the guard also covers the MX hosts and the MTA-STS server for all mail from the
//! panel, and for DSNs about mail with a recipient in a customer's domain. Such mail causes no TLS
//! report. It follows an operator's route unguarded, unless that is `* --mx`.
//!
//! Only addresses are judged. The operator's other public addresses, and a NAT64 prefix from its
//! own range, are unknown here and need a firewall.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use holdfast_base::config::network::{Network, parse_networks};

/// The ports of LMTP, SMTP, implicit TLS, submission, and the common substitute for 25.
pub const MAIL_PORTS: [u16; 5] = [24, 25, 465, 587, 2525];

/// The reason why the guard forbids a connection.
///
/// The texts omit the address, which may come from a zone that only the nodes can see.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Blocked {
    /// The address is of this kind, such as `private`.
    #[error("it has a {0} address, and only public addresses are allowed")]
    NotPublic(&'static str),
    /// The address belongs to a node.
    #[error("it has an address of this mail service itself")]
    Own,
    /// The port is not for mail.
    #[error("port {0} is not one of the mail ports 24, 25, 465, 587 and 2525")]
    Port(u16),
}

/// The guard's rules.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    private_networks: Vec<Network>,
    extra_ports: Vec<u16>,
    own: BTreeSet<IpAddr>,
    admits_own: bool,
}

impl Guard {
    /// Creates the rules from the validated exceptions of `[panel]`.
    pub fn new(private_networks: &[String], extra_ports: &[u16]) -> Guard {
        let private_networks = parse_networks(private_networks);
        Guard { private_networks, extra_ports: extra_ports.into(), ..Guard::default() }
    }

    /// Adds addresses of the cluster's nodes.
    pub fn with_own(mut self, addresses: &[IpAddr]) -> Guard {
        self.own.extend(addresses.iter().map(IpAddr::to_canonical));
        self
    }

    /// Sets whether the nodes' addresses count as anybody's, for one customer's mail to another.
    pub fn admitting_own(self, admits_own: bool) -> Guard {
        Guard { admits_own, ..self }
    }

    /// True if `port` is allowed at some address.
    pub fn may_allow_port(&self, port: u16) -> bool {
        MAIL_PORTS.contains(&port) || self.extra_ports.contains(&port)
    }

    /// Checks the address and port of a mail server.
    ///
    /// # Errors
    /// If no connection may be made.
    pub fn check(&self, to: SocketAddr) -> Result<(), Blocked> {
        self.check_address(to.ip())?;
        let is_extra = self.extra_ports.contains(&to.port()) && self.is_excepted(to.ip());
        if is_extra || MAIL_PORTS.contains(&to.port()) { Ok(()) } else { Err(Blocked::Port(to.port())) }
    }

    /// Checks an address whose port the protocol fixes.
    ///
    /// # Errors
    /// If no connection may be made.
    pub fn check_address(&self, address: IpAddr) -> Result<(), Blocked> {
        let address = address.to_canonical();
        if address.is_unspecified() || address.is_multicast() || address == Ipv4Addr::BROADCAST {
            return Err(Blocked::NotPublic(RESERVED));
        }
        let is_excepted = self.is_excepted(address);
        if let Some(kind) = special_purpose(address).filter(|_| !is_excepted) {
            return Err(Blocked::NotPublic(kind));
        }
        let carried = match address {
            IpAddr::V6(v6) => carried_ipv4(v6).map(IpAddr::V4),
            IpAddr::V4(_) => None,
        };
        let is_own = self.own.contains(&address) || carried.is_some_and(|v4| self.own.contains(&v4));
        let is_listed = || {
            Network::parse(&address.to_string()).is_some_and(|single| self.private_networks.contains(&single))
        };
        if is_own && !self.admits_own && !address.is_loopback() && !is_listed() {
            Err(Blocked::Own)
        } else {
            Ok(())
        }
    }

    fn is_excepted(&self, address: IpAddr) -> bool {
        self.private_networks.iter().any(|network| network.contains(address))
    }
}

const PRIVATE: &str = "private";
const LOOPBACK: &str = "loopback";
const LINK_LOCAL: &str = "link-local";
const DOCUMENTATION: &str = "documentation";
const RESERVED: &str = "reserved";

/// Names the kind of an address that is not public, after IANA's special-purpose registries.
fn special_purpose(address: IpAddr) -> Option<&'static str> {
    let v6 = match address {
        IpAddr::V4(v4) => return special_ipv4(v4),
        IpAddr::V6(v6) => v6,
    };
    match v6.segments() {
        [0, 0, 0, 0, 0, 0, 0, 1] => Some(LOOPBACK),
        [0xfc00..=0xfdff | 0xfec0..=0xfeff, ..] => Some(PRIVATE),
        [0xfe80..=0xfebf, ..] => Some(LINK_LOCAL),
        [0x2001, 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] => Some(DOCUMENTATION),
        // Protocol assignments with Teredo; 6to4; AS112.
        [0x2001, 0..=0x1ff, ..] | [0x2002, ..] | [0x2620, 0x4f, 0x8000, ..] => Some(RESERVED),
        [0x64, 0xff9b, 0, 0, 0, 0, ..] | [0x2000..=0x3fff, ..] => carried_ipv4(v6).and_then(special_ipv4),
        // Includes IPv4-compatible and IPv4-translated addresses, and local-use NAT64.
        _ => Some(RESERVED),
    }
}

fn special_ipv4(address: Ipv4Addr) -> Option<&'static str> {
    match address.octets() {
        [127, ..] => Some(LOOPBACK),
        [10, ..] | [100, 64..=127, ..] | [172, 16..=31, ..] | [192, 168, ..] => Some(PRIVATE),
        [169, 254, ..] => Some(LINK_LOCAL),
        [192, 0, 2, _] | [198, 51, 100, _] | [203, 0, 113, _] => Some(DOCUMENTATION),
        // This network; multicast and future use; protocol assignments; benchmarking.
        [0 | 224..=255, ..] | [192, 0, 0, _] | [198, 18 | 19, ..] => Some(RESERVED),
        // Anycast services, often local: AS112, AMT, 6to4 relays.
        [192, 31, 196, _] | [192, 175, 48, _] | [192, 52, 193, _] | [192, 88, 99, _] => Some(RESERVED),
        _ => None,
    }
}

/// Returns the IPv4 address behind a NAT64 (RFC 6052 §2.1) or ISATAP (RFC 5214 §6.1) address.
fn carried_ipv4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let carries =
        matches!(address.segments(), [0x64, 0xff9b, 0, 0, 0, 0, _, _] | [.., 0 | 0x200, 0x5efe, _, _]);
    carries.then(|| Ipv4Addr::from_bits(address.to_bits() as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(address: &str) -> bool {
        Guard::default().check(SocketAddr::new(address.parse().unwrap(), 25)).is_ok()
    }

    #[test]
    fn special_ipv4_blocks_are_blocked_to_their_edges_in_every_form() {
        let blocks = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 \
            192.0.0.0/24 192.0.2.0/24 192.31.196.0/24 192.52.193.0/24 192.88.99.0/24 192.168.0.0/16 \
            192.175.48.0/24 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 224.0.0.0/3";
        for block in blocks.split_whitespace() {
            let (base, length) = block.split_once('/').unwrap();
            let first = base.parse::<Ipv4Addr>().unwrap().to_bits();
            let last = first | u32::MAX >> length.parse::<u32>().unwrap();
            let outside = [first.checked_sub(1), last.checked_add(1)];
            for bits in outside.into_iter().flatten().chain([first, last]) {
                let v4 = Ipv4Addr::from_bits(bits);
                let is_public = !(first..=last).contains(&bits);
                for prefix in ["", "::ffff:", "64:ff9b::", "2a00::5efe:", "2a00::200:5efe:"] {
                    assert_eq!(allows(&format!("{prefix}{v4}")), is_public, "{prefix}{v4}");
                }
                for prefix in ["::", "::ffff:0:", "64:ff9b:1::", "2001::"] {
                    assert!(!allows(&format!("{prefix}{v4}")), "{prefix}{v4}");
                }
                assert!(!allows(&format!("2002:{:x}:{:x}::1", bits >> 16, bits & 0xffff)), "6to4 of {v4}");
            }
        }
    }

    #[test]
    fn only_global_unicast_ipv6_is_allowed() {
        let blocked = ":: ::1 100::1 1fff::1 2001:2::1 2001:1ff::1 2001:db8::1 2620:4f:8000::1 3fff:fff::1 \
            4000::1 5f00::1 fc00::1 fdff::1 fe80::1 fec0::1 ff0e::1";
        blocked.split_whitespace().for_each(|address| assert!(!allows(address), "{address}"));
        for address in ["2001:200::1", "2001:db9::1", "2003::1", "2a00::a00:1", "3fff:1000::1"] {
            assert!(allows(address), "{address}");
        }
    }

    #[test]
    fn exceptions_open_neither_the_nodes_nor_ports_of_public_hosts() {
        let networks = ["10.1.0.0/16", "10.1.0.3", "127.0.0.0/8", "0.0.0.0/8"].map(String::from);
        let own = ["10.1.0.2", "10.1.0.3", "11.0.0.2", "127.0.0.1"].map(|own| own.parse().unwrap());
        let guard = Guard::new(&networks, &[2626]).with_own(&own);
        for (to, expected) in [
            ("11.0.0.1:587", Ok(())),
            ("11.0.0.1:22", Err(Blocked::Port(22))),
            ("11.0.0.1:2626", Err(Blocked::Port(2626))),
            ("10.1.0.1:2626", Ok(())),
            ("[::ffff:10.1.0.1]:25", Ok(())),
            ("10.1.0.1:22", Err(Blocked::Port(22))),
            ("10.2.0.1:25", Err(Blocked::NotPublic(PRIVATE))),
            ("0.0.0.0:25", Err(Blocked::NotPublic(RESERVED))),
            ("10.1.0.2:25", Err(Blocked::Own)),
            ("11.0.0.2:25", Err(Blocked::Own)),
            ("[::ffff:11.0.0.2]:25", Err(Blocked::Own)),
            ("[64:ff9b::11.0.0.2]:25", Err(Blocked::Own)),
            ("10.1.0.3:25", Ok(())),
            ("127.0.0.1:2626", Ok(())),
        ] {
            assert_eq!(guard.check(to.parse().unwrap()), expected, "{to}");
        }
    }
}

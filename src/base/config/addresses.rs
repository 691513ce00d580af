//! Pure. The addresses at which a node listens, and the names by which the world reaches it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use hyper::Uri;

use super::acme::host_names;
use super::node_file::Config;

impl Config {
    /// Lists the addresses of all SMTP listeners.
    pub fn smtp_addresses(&self) -> Vec<SocketAddr> {
        self.smtp.listen.iter().chain(self.smtp.listener.iter().map(|it| &it.address)).copied().collect()
    }

    /// Returns the address at which the node answers ACME challenges, if it does.
    pub fn acme_address(&self) -> Option<SocketAddr> {
        self.acme.address(&self.smtp_addresses())
    }

    /// Lists every address at which the node listens.
    pub fn listen_addresses(&self) -> Vec<SocketAddr> {
        let mut all = self.smtp_addresses();
        all.extend(self.others());
        all
    }

    fn others(&self) -> impl Iterator<Item = SocketAddr> {
        let optional = [self.smtp.health, self.panel.listen, self.fleet.listen, self.acme_address()];
        optional.into_iter().flatten().chain([self.cluster.listen, self.admin.listen])
    }

    /// True if the SMTP listener at `[::]` must leave IPv4 to another one on its port.
    pub fn is_ipv6_only(&self, smtp: SocketAddr) -> bool {
        let shares_port = |other: &SocketAddr| other.is_ipv4() && other.port() == smtp.port();
        smtp.ip() == Ipv6Addr::UNSPECIFIED && self.smtp_addresses().iter().any(shares_port)
    }

    /// Finds two of the node's addresses that cannot both be bound.
    pub fn clashing_addresses(&self) -> Option<(SocketAddr, SocketAddr)> {
        let smtp = self.smtp_addresses().into_iter().filter(|address| !self.is_ipv6_only(*address));
        let take_ipv4 = smtp.chain(self.others()).filter(|address| address.ip() == Ipv6Addr::UNSPECIFIED);
        let mut all = self.listen_addresses();
        all.extend(take_ipv4.map(|address| SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()))));
        clash(&all)
    }

    /// Returns the host in the panel's URL, if this node serves the panel.
    pub fn panel_host(&self) -> Option<String> {
        let url: Uri = self.panel.listen.and(self.panel_url())?.parse().ok()?;
        url.host().map(String::from)
    }

    /// Lists the names under which clients see the certificate of `[smtp]`.
    pub fn public_names(&self) -> BTreeSet<String> {
        let Config { smtp, panel, fleet, .. } = self;
        let panel_host = self.panel_host().filter(|_| panel.tls_cert.is_none());
        let smarthosts = [&panel.smarthost, &panel.microsoft_smarthost];
        let shared = panel.mx.iter().chain(fleet.dns.iter().flat_map(|dns| &dns.names)).chain(&panel_host);
        let all =
            shared.chain(smarthosts.into_iter().filter(|_| smtp.is_smarthost())).chain([&smtp.hostname]);
        host_names(all.map(String::as_str))
    }
}

/// Finds two addresses of one IP version that cannot both be bound.
pub(super) fn clash(addresses: &[SocketAddr]) -> Option<(SocketAddr, SocketAddr)> {
    let is_all = |one: &SocketAddr, other: &SocketAddr| {
        one == other || one.ip().is_unspecified() && one.is_ipv4() == other.is_ipv4()
    };
    let clashes = |one: &SocketAddr, other: &SocketAddr| {
        one.port() == other.port() && one.port() != 0 && (is_all(one, other) || is_all(other, one))
    };
    let mut pairs = addresses.iter().enumerate().flat_map(|(n, one)| {
        addresses[n + 1..].iter().filter(move |other| clashes(one, other)).map(move |other| (*one, *other))
    });
    pairs.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(more: &str) -> Config {
        let mut config: Config = toml::from_str(include_str!("../../../config/node-1.toml")).unwrap();
        config.panel = toml::from_str(more).unwrap();
        config
    }

    #[test]
    fn each_listener_has_an_address_of_its_own() {
        let clashes = |smtp: &[&str], panel: &str| {
            let mut config = config(&format!("listen = '{panel}'"));
            config.smtp.listen = smtp.iter().map(|text| text.parse().unwrap()).collect();
            config.clashing_addresses().is_some()
        };
        assert!(clashes(&["192.0.2.1:25", "192.0.2.2:25", "192.0.2.1:25"], "[::]:443"));
        assert!(clashes(&["0.0.0.0:25", "127.0.0.1:25"], "[::]:443"));
        assert!(clashes(&["[::1]:25", "[::]:25"], "[::]:443"));
        assert!(clashes(&["192.0.2.1:443"], "[::]:443") && clashes(&["[::]:443"], "192.0.2.1:443"));
        assert!(!clashes(&["0.0.0.0:25", "[::]:25", "127.0.0.1:0", "127.0.0.1:0"], "[::]:443"));
    }

    #[test]
    fn the_public_names_are_those_that_show_the_smtp_certificate() {
        let names = |panel: &str| {
            let config = config(&format!("listen = '0.0.0.0:443'\nmx = ['MX.example']\n{panel}"));
            let mut names = config.public_names();
            assert!(names.remove(&config.smtp.hostname));
            Vec::from_iter(names).join(" ")
        };
        assert_eq!(names("url = 'https://panel.example:8443'"), "mx.example panel.example");
        assert_eq!(names("url = 'https://panel.example'\ntls_cert = 'own.crt'"), "mx.example");
        assert_eq!(names("url = 'https://[::1]'\nsmarthost = 'unused.example'"), "mx.example");
    }
}

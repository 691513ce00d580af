//! Pure. The DNS records of the service, as lines for a zone file.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_authentication::dkim::key_record;
use holdfast_control::operations::dkim::KeyReport;
use holdfast_tenancy::dkim_keys::{DkimKey, KeyState};

use super::machine::Machine;

/// Longest string of a TXT record (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;

fn txt(name: &str, text: &str) -> String {
    let strings = Vec::from_iter(text.as_bytes().chunks(STRING_BYTES_MAX).map(String::from_utf8_lossy));
    format!("{name}. IN TXT \"{}\"\n", strings.join("\" \""))
}

fn addresses<'a>(name: &str, all: impl IntoIterator<Item = &'a IpAddr>) -> String {
    let line = |it: &IpAddr| format!("{name}. IN {} {it}\n", if it.is_ipv4() { "A" } else { "AAAA" });
    all.into_iter().map(line).collect()
}

fn spf<'a>(include: &str, all: impl IntoIterator<Item = &'a IpAddr>) -> String {
    let term = |it: &IpAddr| format!(" {}:{it}", if it.is_ipv4() { "ip4" } else { "ip6" });
    format!("v=spf1{include}{} -all", String::from_iter(all.into_iter().map(term)))
}

/// Returns the record of the key that `init` makes.
pub(super) fn first_dkim_record(domain: &str, key: &DkimKey) -> String {
    txt(&key.record_name(domain), &key_record(&key.public_key))
}

/// Returns the records that DNS needs for the keys of a running service, in place of `listed`.
pub(super) fn dkim_records(keys: &[KeyReport], listed: &str) -> String {
    let needed = keys.iter().filter(|key| match key.state {
        KeyState::Pending => true,
        KeyState::Revoked => false,
        // A restore can bring back a key that was revoked, and whose record is gone for that reason.
        KeyState::Active | KeyState::Retired => key.published == Some(true) || listed.contains(&key.name),
    });
    needed.map(|key| txt(&key.name, &key.value)).collect()
}

/// Returns the DKIM records in the text of a zone.
pub(super) fn dkim_records_in(zone: &str) -> String {
    let is_dkim = |line: &&str| line.split_once(' ').is_some_and(|(name, _)| name.contains("._domainkey."));
    zone.lines().filter(is_dkim).map(|line| format!("{line}\n")).collect()
}

/// Returns the text of `dns.zone`. `panel` is the host in the panel's URL.
pub(super) fn text(domain: &str, panel: &str, machines: &[Machine], dkim_records: &str) -> String {
    let public = |is_node: bool| -> BTreeSet<IpAddr> {
        machines.iter().filter(|it| it.is_node == is_node).flat_map(|it| it.public.iter().copied()).collect()
    };
    let nodes = public(true);
    let mx = format!("mx.{domain}");
    let include = format!(" include:_spf.{domain}");
    let of_nodes = spf(&include, []);
    let mut zone = format!("; Publish these records. {domain} must send and take no other mail.\n");
    zone += "\n; The machines. Also ask their provider to give each node's addresses its name (PTR).\n";
    for Machine { name, public, is_node, .. } in machines {
        zone += &addresses(name, public);
        zone.extend(is_node.then(|| txt(name, &of_nodes)));
    }
    zone += "\n; The names that customers use. They lead to all nodes.\n";
    // The stores send alerts under this name.
    zone += &(addresses(&mx, &nodes) + &txt(&mx, &spf(&include, &public(false))));
    zone += &format!("send.{domain}. IN CNAME {mx}.\n");
    if panel == domain {
        zone += &addresses(domain, &nodes);
    } else if panel.parse::<IpAddr>().is_err() && !zone.contains(&format!("\n{panel}. IN ")) {
        let note = if panel.ends_with(&format!(".{domain}")) { "" } else { "; In its own zone: " };
        zone += &format!("{note}{panel}. IN CNAME {mx}.\n");
    }
    zone += "\n; The SPF record that customers include.\n";
    zone += &txt(&format!("_spf.{domain}"), &spf("", &nodes));
    zone += "\n; The service's own mail: bounces, notifications, invitations and alerts.\n";
    zone += &txt(&format!("_dmarc.{domain}"), "v=DMARC1; p=reject");
    zone + dkim_records
}

//! A name server on loopback whose records a test changes while nodes run.
//!
//! It answers for every name, unsigned and by default with a TTL of zero, and asks nobody else.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::{Arc, Mutex};

use crate::tools::lock;

const NS: u16 = 2;
const CNAME: u16 = 5;
const SOA: u16 = 6;
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

#[derive(Default)]
struct Zone {
    records: BTreeMap<(String, u16), Vec<Vec<u8>>>,
    failing: BTreeMap<String, bool>,
    silent: Vec<String>,
    ttl_s: u16,
    questions: Vec<String>,
}

/// The server. It runs until the test ends; clones share their records.
#[derive(Clone)]
pub struct ZoneServer {
    address: String,
    zone: Arc<Mutex<Zone>>,
}

impl ZoneServer {
    /// Starts it without records.
    pub fn start() -> ZoneServer {
        ZoneServer::start_at("127.0.0.1:0")
    }

    /// Starts it at an address.
    pub fn start_at(address: &str) -> ZoneServer {
        let socket = UdpSocket::bind(address).expect("a socket");
        let address = socket.local_addr().expect("it is bound").to_string();
        let server = ZoneServer { address, zone: Arc::default() };
        let zone = server.zone.clone();
        std::thread::spawn(move || {
            let mut query = [0; 4096];
            while let Ok((length, client)) = socket.recv_from(&mut query) {
                if let Some(answer) = lock(&zone).answer(&query[..length]) {
                    drop(socket.send_to(&answer, client));
                }
            }
        });
        server
    }

    /// `ADDRESS:PORT`, for `[dns] servers`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Replaces a name's records of one type: A, AAAA, CNAME, NS, TXT or MX (`10 mx.example`).
    pub fn set(&self, name: &str, kind: &str, values: &[&str]) {
        let (code, encode): (u16, fn(&str) -> Vec<u8>) = match kind {
            "A" => (1, |value| value.parse::<Ipv4Addr>().expect("an IPv4 address").octets().into()),
            "AAAA" => (28, |value| value.parse::<Ipv6Addr>().expect("an IPv6 address").octets().into()),
            "CNAME" => (CNAME, encode_name),
            "NS" => (NS, encode_name),
            "TXT" => (16, |value| value.as_bytes().chunks(255).flat_map(with_length).collect()),
            "MX" => (15, encode_mx),
            "TLSA" => (52, encode_tlsa),
            _ => panic!("unknown record type {kind}"),
        };
        let name = name.trim_end_matches('.').to_lowercase();
        let records = &mut lock(&self.zone).records;
        records.insert((name, code), values.iter().copied().map(encode).collect());
        records.retain(|_, values| !values.is_empty());
    }

    /// Makes questions for a name fail with SERVFAIL, or work again.
    pub fn set_failing(&self, name: &str, fails: bool) {
        lock(&self.zone).failing.insert(name.into(), fails);
    }

    /// Lets resolvers keep the records that they get from now on.
    pub(crate) fn set_ttl(&self, seconds: u16) {
        lock(&self.zone).ttl_s = seconds;
    }

    /// Leaves all questions for a domain and the names below it unanswered.
    pub fn silence(&self, domain: &str) {
        lock(&self.zone).silent.push(format!(".{domain}"));
    }

    /// The names asked for so far.
    pub fn questions(&self) -> Vec<String> {
        lock(&self.zone).questions.clone()
    }
}

impl Zone {
    /// Builds the response to a query (RFC 1035 §4.1).
    fn answer(&mut self, query: &[u8]) -> Option<Vec<u8>> {
        let mut labels = Vec::new();
        let mut rest = query.get(12..)?;
        while let [length @ 1..=63, more @ ..] = rest {
            let (label, more) = more.split_at_checked((*length).into())?;
            labels.push(String::from_utf8_lossy(label).to_lowercase());
            rest = more;
        }
        let name = labels.join(".");
        let asked = u16::from_be_bytes([*rest.get(1)?, *rest.get(2)?]);
        let kind = if self.records.contains_key(&(name.clone(), CNAME)) { CNAME } else { asked };
        let (code, values) = match self.records.get(&(name.clone(), kind)) {
            _ if self.failing.get(&name) == Some(&true) => (SERVFAIL, &[][..]),
            Some(values) => (0, &values[..]),
            None if self.records.keys().any(|(owner, _)| *owner == name) => (0, &[][..]),
            None => (NXDOMAIN, &[][..]),
        };
        let mut answer = query.get(..query.len() - rest.len() + 5)?.to_vec();
        answer[2..12].copy_from_slice(&[0x85, 0x80 | code, 0, 1, 0, values.len() as u8, 0, 0, 0, 0]);
        for value in values {
            // Fields: pointer to the question's name, type, class, TTL in two halves, data length.
            answer.extend(
                [0xc00c, kind, 1, 0, self.ttl_s, value.len() as u16].into_iter().flat_map(u16::to_be_bytes),
            );
            answer.extend(value);
        }
        if values.is_empty() && code != SERVFAIL {
            let mut parents = (0..labels.len()).map(|skipped| labels[skipped..].join("."));
            let apex = parents.find(|parent| self.records.contains_key(&(parent.clone(), NS)));
            let apex = apex.unwrap_or_default();
            // The SOA record answers a question for itself, and is the authority of any other.
            answer[if asked == SOA && apex == name { 7 } else { 9 }] = 1;
            answer.extend(self.soa(&apex));
        }
        let is_silent = self.silent.iter().any(|suffix| format!(".{name}").ends_with(suffix));
        self.questions.push(name);
        (!is_silent).then_some(answer)
    }

    /// The SOA record of a zone. A name with NS records begins a zone.
    fn soa(&self, apex: &str) -> Vec<u8> {
        let primary = self.records.get(&(apex.into(), NS)).map_or(vec![0], |servers| servers[0].clone());
        let data = [primary, encode_name("hostmaster.example"), vec![0; 20]].concat();
        let fields = [SOA, 1, 0, 0, data.len() as u16].into_iter().flat_map(u16::to_be_bytes);
        encode_name(apex).into_iter().chain(fields).chain(data).collect()
    }
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&[bytes.len() as u8], bytes].concat()
}

fn encode_name(name: &str) -> Vec<u8> {
    let labels = name.split('.').filter(|label| !label.is_empty());
    labels.map(str::as_bytes).flat_map(with_length).chain([0]).collect()
}

fn encode_tlsa(value: &str) -> Vec<u8> {
    let digest = value.strip_prefix("3 1 1 ").expect("a record of a key's digest");
    [vec![3, 1, 1], data_encoding::HEXLOWER.decode(digest.as_bytes()).expect("hexadecimal")].concat()
}

fn encode_mx(value: &str) -> Vec<u8> {
    let (preference, host) = value.split_once(' ').expect("a preference and a host");
    let preference: u16 = preference.parse().expect("a preference");
    preference.to_be_bytes().into_iter().chain(encode_name(host)).collect()
}

//! One question to a name server over UDP (RFC 1035 §4).

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

/// The type of an address of IPv4.
pub const A: u16 = 1;
const TIMEOUT: Duration = Duration::from_secs(1);

/// What a name server knows of a name and a type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// The data of each record.
    pub data: BTreeSet<Vec<u8>>,
    /// Whether a resolver has validated them.
    pub is_proven: bool,
}

impl Records {
    /// The data of A records.
    pub fn addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.data.iter().filter_map(|data| <[u8; 4]>::try_from(&data[..]).ok()).map(Ipv4Addr::from).collect()
    }
}

/// Asks port 53 of `server`. Returns nothing after silence or a failure, and no data for an unknown name.
pub fn ask(server: Ipv4Addr, name: &str, kind: u16) -> Option<Records> {
    // Sets RD, and AD to ask for the resolver's judgement (RFC 6840 §5.7).
    let mut query = vec![0, 1, 0x01, 0x20, 0, 1, 0, 0, 0, 0, 0, 1];
    for label in name.split('.').chain([""]) {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend(kind.to_be_bytes().into_iter().chain([0, 1]));
    let answers_at = query.len();
    // Allows 1,232 octets by an OPT record (RFC 6891 §6.1.2).
    query.extend([0, 0, 41, 0x04, 0xd0, 0, 0, 0, 0, 0, 0]);
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    let mut reply = [0; 1_232];
    socket.set_read_timeout(Some(TIMEOUT)).ok()?;
    socket.connect((server, 53)).ok()?;
    socket.send(&query).ok()?;
    let len = socket.recv(&mut reply).ok()?;
    let is_whole = reply[2] & 0x02 == 0;
    let is_known = [0, 3].contains(&(reply[3] & 0x0f));
    let mut rest = reply.get(answers_at..len).filter(|_| is_whole && is_known)?;
    let mut data = BTreeSet::new();
    for _ in 0..u16::from_be_bytes([reply[6], reply[7]]) {
        // Each owner is a pointer to the question, so ten octets precede the length.
        let (head, more) = rest.split_at_checked(12)?;
        let (own, more) = more.split_at_checked(u16::from_be_bytes([head[10], head[11]]).into())?;
        data.insert(own.to_vec());
        rest = more;
    }
    Some(Records { data, is_proven: reply[3] & 0x20 != 0 })
}

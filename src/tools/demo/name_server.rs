//! The demonstration's name server. It forwards nothing, so the nodes ask nobody outside.
//!
//! Every name has the address 127.0.0.1 and the nodes as MX, so a visitor can set up any domain.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};

use hickory_resolver::proto::op::Message;
use hickory_resolver::proto::rr::rdata::{A, MX, TXT};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use holdfast_base::sync::lock;

/// Longest string of a TXT record (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;

/// TXT records as names, without the final dot, and texts.
type TxtRecords = BTreeSet<(String, String)>;

/// A name server on loopback, which runs until the process ends.
pub(super) struct NameServer {
    pub(super) address: SocketAddr,
    texts: Arc<Mutex<TxtRecords>>,
}

impl NameServer {
    pub(super) fn start() -> std::io::Result<NameServer> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        let server = NameServer { address: socket.local_addr()?, texts: Arc::default() };
        let texts = server.texts.clone();
        std::thread::spawn(move || {
            let mut query = [0; 1500];
            while let Ok((length, client)) = socket.recv_from(&mut query) {
                if let Some(response) = respond(&query[..length], &lock(&texts)) {
                    drop(socket.send_to(&response, client));
                }
            }
        });
        Ok(server)
    }

    /// Adds TXT records.
    pub(super) fn publish(&self, texts: impl IntoIterator<Item = (String, String)>) {
        lock(&self.texts).extend(texts);
    }
}

fn respond(query: &[u8], texts: &TxtRecords) -> Option<Vec<u8>> {
    let query = Message::from_vec(query).ok()?;
    let question = query.queries.first()?;
    let name = question.name().to_ascii().to_ascii_lowercase();
    let mut response = Message::response(query.metadata.id, query.metadata.op_code);
    response.metadata.recursion_available = true;
    response.add_query(question.clone());
    let found = records(name.trim_end_matches('.'), question.query_type(), texts);
    response.add_answers(found.into_iter().map(|data| Record::from_rdata(question.name().clone(), 1, data)));
    response.to_vec().ok()
}

fn records(name: &str, kind: RecordType, texts: &TxtRecords) -> Vec<RData> {
    let node = |id| Name::from_ascii(format!("node-{id}.holdfast.test.")).ok();
    match kind {
        RecordType::A => vec![RData::A(A(Ipv4Addr::LOCALHOST))],
        RecordType::MX => (1..=3).filter_map(node).map(|host| RData::MX(MX::new(10, host))).collect(),
        RecordType::TXT => {
            let own = texts.iter().filter(|(owner, _)| owner == name);
            own.filter_map(|(_, text)| TXT::try_new(text.as_bytes().chunks(STRING_BYTES_MAX)).ok())
                .map(RData::TXT)
                .collect()
        }
        _ => Vec::new(),
    }
}

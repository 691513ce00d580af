//! Publishes addresses and keys on a name server, by signed dynamic updates (RFC 2136) over TCP.
//!
//! One message replaces all of a name's sets that differ, so no answer is ever empty. It is sent
//! even if none differs, so that a wrong key shows before it matters.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use data_encoding::HEXLOWER;
use hickory_resolver::proto::op::{Message, OpCode, Query, ResponseCode, UpdateMessage};
use hickory_resolver::proto::rr::rdata::TLSA;
use hickory_resolver::proto::rr::rdata::tlsa::{CertUsage, Matching, Selector};
use hickory_resolver::proto::rr::rdata::tsig::TsigError;
use hickory_resolver::proto::rr::{DNSClass, Name, RData, Record, RecordType};
use holdfast_cluster::net::{self, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::tsig_key::TsigKey;
use crate::cause::plain;
use crate::config::fleet::DnsUpdateSection;
use crate::config::secret_file;

/// Time for all names on one server.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The records that each name is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// The addresses. Without any, those on the server stay.
    pub addresses: BTreeSet<IpAddr>,
    /// The port and the keys of the TLSA records, as SHA-256 in hexadecimal. `None` leaves them alone.
    pub keys: Option<(u16, BTreeSet<String>)>,
}

/// Reads the key that `settings` names.
///
/// # Errors
/// If the file is unreadable, open to everybody, or holds no key.
pub fn read_key(settings: &DnsUpdateSection) -> Result<TsigKey, String> {
    const SETTING: &str = "[fleet.dns] key_file";
    let text = secret_file::read(SETTING, &settings.key_file).map_err(|why| plain(format!("{why:#}")))?;
    TsigKey::parse(&text).map_err(|why| format!("{SETTING} = {}: {why}", settings.key_file.display()))
}

/// Makes `server` have the records for each name in `settings`. One name's failure keeps no other back.
///
/// # Errors
/// The first failure, in words that follow "the name server".
pub async fn publish(
    server: SocketAddr,
    settings: &DnsUpdateSection,
    records: &Records,
    unix_s: u64,
) -> Result<(), String> {
    let key = read_key(settings).map_err(|why| format!("gets no updates without a TSIG key: {why}"))?;
    let all = async {
        let mut stream = net::connect_from(None, server).await.map_err(unanswered)?;
        let mut result = Ok(());
        for name in &settings.names {
            let update = changes(&mut stream, name, settings.ttl.0.as_secs() as u32, records).await;
            result = result.and(match update {
                Ok(update) => send_update(&mut stream, update, &key, unix_s).await,
                Err(why) => Err(why),
            });
        }
        result
    };
    tokio::time::timeout(TIMEOUT, all).await.unwrap_or_else(|_| Err("does not answer in time".into()))
}

fn unanswered(why: std::io::Error) -> String {
    format!("does not answer: {}", plain(why.to_string()))
}

/// Returns the update that turns the server's records of `name` into `records`.
async fn changes(stream: &mut Stream, name: &str, ttl_s: u32, records: &Records) -> Result<Message, String> {
    let parse = |text: String| Name::from_ascii(&text).map_err(|_| format!("cannot hold the name {text}"));
    let host = parse(format!("{}.", name.trim_end_matches('.')))?;
    let answer = query(stream, &host, RecordType::SOA).await?;
    if answer.answers.iter().any(|record| record.record_type() == RecordType::CNAME) {
        return Err(format!("has an alias at {name}, where no address can stand; remove the CNAME record"));
    }
    let zone =
        answer.answers.iter().chain(&answer.authorities).find(|it| it.record_type() == RecordType::SOA);
    let zone = zone.filter(|_| answer.authoritative).ok_or_else(|| format!("serves no zone with {name}"))?;
    let mut update = Message::query();
    update.metadata.op_code = OpCode::Update;
    update.add_zone(Query::query(zone.name.clone(), RecordType::SOA));
    let mut sets = Vec::new();
    for kind in [RecordType::A, RecordType::AAAA].into_iter().filter(|_| !records.addresses.is_empty()) {
        let data = records.addresses.iter().map(|address| RData::from(*address));
        sets.push((host.clone(), kind, Vec::from_iter(data.filter(|it| it.record_type() == kind))));
    }
    if let Some((port, keys)) = records.keys.as_ref().filter(|_| !records.addresses.is_empty()) {
        let tlsa =
            |digest| RData::TLSA(TLSA::new(CertUsage::DaneEe, Selector::Spki, Matching::Sha256, digest));
        let data = keys.iter().filter_map(|key| HEXLOWER.decode(key.as_bytes()).ok()).map(tlsa);
        sets.push((parse(format!("_{port}._tcp.{host}"))?, RecordType::TLSA, data.collect()));
    }
    for (owner, kind, data) in sets {
        let mut present = query(stream, &owner, kind).await?.answers;
        present.retain(|it| it.record_type() == kind);
        if present.len() != data.len() || present.iter().any(|it| it.ttl != ttl_s || !data.contains(&it.data))
        {
            let mut deletion = Record::update0(owner.clone(), 0, kind);
            deletion.dns_class = DNSClass::ANY;
            update.add_update(deletion);
            update.add_updates(data.into_iter().map(|it| Record::from_rdata(owner.clone(), ttl_s, it)));
        }
    }
    Ok(update)
}

async fn query(stream: &mut Stream, name: &Name, kind: RecordType) -> Result<Message, String> {
    let mut message = Message::query();
    message.add_query(Query::query(name.clone(), kind));
    Ok(exchange(stream, &message).await?.0)
}

async fn send_update(
    stream: &mut Stream,
    mut update: Message,
    key: &TsigKey,
    unix_s: u64,
) -> Result<(), String> {
    let verifier = update.finalize(&key.signer, unix_s).ok().flatten();
    let mut verifier = verifier.ok_or("gets no updates, because the TSIG key cannot sign")?;
    let (answer, bytes) = exchange(stream, &update).await?;
    let zone = update.queries.first().map(|zone| zone.name().to_string()).unwrap_or_default();
    let name = &key.name;
    // A time near 1970 would make the verifier subtract below zero.
    let is_signed = answer.signature.as_ref().is_some_and(|it| it.data.time > u64::from(u16::MAX));
    Err(match (answer.signature.as_ref().and_then(|it| it.data.error), answer.response_code) {
        (Some(TsigError::BadTime), _) => {
            "refuses the time of updates: its clock is over 5 minutes off".into()
        }
        (Some(TsigError::BadKey), _) => {
            format!(
                "refuses updates: it does not know the TSIG key {name}, or no ACL of {zone} lets that key update"
            )
        }
        (Some(_), _) => format!("has another secret for the TSIG key {name}; give both the same file"),
        (None, ResponseCode::NoError) if is_signed && verifier.verify(&bytes).is_ok() => return Ok(()),
        (None, ResponseCode::NoError) => format!("answers without the signature of the TSIG key {name}"),
        (None, code) => format!("refuses updates of {zone} ({code}); see its ACL and its log"),
    })
}

/// Sends a message, and returns the answer with its bytes.
async fn exchange(stream: &mut Stream, message: &Message) -> Result<(Message, Vec<u8>), String> {
    let request = message.to_vec().map_err(|why| format!("cannot be sent these records: {why}"))?;
    let framed = [&(request.len() as u16).to_be_bytes()[..], &request].concat();
    stream.write_all(&framed).await.map_err(unanswered)?;
    let mut bytes = vec![0; stream.read_u16().await.map_err(unanswered)?.into()];
    stream.read_exact(&mut bytes).await.map_err(unanswered)?;
    let answer = Message::from_vec(&bytes).ok().filter(|answer| answer.id == message.id);
    Ok((answer.ok_or("does not answer in the protocol of DNS")?, bytes))
}

//! Calls to the control of another cluster in the fleet, over [`Service::Control`].
//!
//! A call is a JSON head and a body, and so is its answer. Either travels in pieces if it is large,
//! so that no other call waits long behind it. The first byte of each frame on the link says:
//!
//! | byte | in a call, followed by a parcel's id | in an answer |
//! | --- | --- | --- |
//! | `PIECE` | keep these bytes, more follow | the node's id and some bytes; fetch the rest |
//! | `LAST` | these bytes end the call | the node's id and the last bytes |
//! | `FETCH` | send the next bytes | |
//! | `REFUSED` | | the node's id and the reason |

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_fleet::link::{Caller, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::asking::{self, Pending, Silence};
use super::context::Operations;

const PIECE: u8 = 0;
const LAST: u8 = 1;
const FETCH: u8 = 2;
const REFUSED: u8 = 3;
/// The byte above, and an id.
const PREFIX_BYTES: usize = 9;
/// Most bytes of a call or an answer in one frame.
const PIECE_BYTES: usize = 512 << 10;
/// Most bytes of all unfinished calls and unfetched answers on a node. A further one is refused.
const PARCELS_BYTES_MAX: usize = 256 << 20;
/// Time for one piece, and for which a parcel waits for its next.
const PIECE_TIMEOUT: Duration = Duration::from_secs(20);

/// The part of a node that a call is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    /// An operator's request, for the primary.
    Admin,
    /// A request to the panel or its API, for the primary.
    Panel,
    /// A question about a cluster's mail, from the primary.
    Mail,
    /// A question for the journals of all its nodes, from the primary.
    Journals,
    /// A request for a cluster's part of the evidence, from the primary.
    Census,
    /// A step of a connection to a host, from any cluster.
    Tunnel,
    /// A question about the learned model, from any cluster.
    Model,
    /// A question about a cell's quarantine, from the primary.
    Quarantine,
}

/// A call or an answer.
pub struct Parcel {
    /// The head.
    pub head: serde_json::Value,
    /// The body.
    pub body: Bytes,
}

impl Parcel {
    /// Makes a parcel.
    pub fn new(head: &impl Serialize, body: Bytes) -> Parcel {
        Parcel { head: serde_json::json!(head), body }
    }

    /// Reads the head.
    ///
    /// # Errors
    /// If it is of another version.
    pub fn head<T: DeserializeOwned>(&self) -> Result<T, String> {
        T::deserialize(&self.head).map_err(|why| format!("the two clusters run different versions: {why}"))
    }

    fn encode(&self, topic: Topic) -> Bytes {
        [serde_json::json!([topic, self.head]).to_string().as_bytes(), b"\n", &self.body].concat().into()
    }

    fn decode(mut bytes: Bytes) -> Result<(Topic, Parcel), String> {
        let line = bytes.split_to(memchr::memchr(b'\n', &bytes).ok_or("a call is cut short")? + 1);
        let (topic, head) =
            serde_json::from_slice(&line).map_err(|why| format!("a call is unknown: {why}"))?;
        Ok((topic, Parcel { head, body: bytes }))
    }
}

/// Answers whole calls.
pub type ParcelHandler =
    Box<dyn Fn(Topic, Parcel) -> BoxFuture<'static, Result<Parcel, String>> + Send + Sync>;

fn frame(kind: u8, id: u64, bytes: &[u8]) -> Bytes {
    [&[kind][..], &id.to_be_bytes(), bytes].concat().into()
}

fn unframe(mut bytes: Bytes) -> Result<(u8, u64, Bytes), String> {
    if bytes.len() >= PREFIX_BYTES {
        Ok((bytes.get_u8(), bytes.get_u64(), bytes))
    } else {
        Err("a frame is cut short".into())
    }
}

/// Takes the next piece of `rest`, and tells its kind.
fn next_piece(rest: &mut Bytes) -> (u8, Bytes) {
    let piece = rest.split_to(rest.len().min(PIECE_BYTES));
    (if rest.is_empty() { LAST } else { PIECE }, piece)
}

/// The pieces of a call so far, or the rest of an answer.
struct Kept {
    pieces: Vec<Bytes>,
    touched: Instant,
}

struct Server {
    node: u64,
    handler: ParcelHandler,
    parcels: Mutex<BTreeMap<(ClusterNumber, u64), Kept>>,
}

impl Server {
    fn keep(&self, key: (ClusterNumber, u64), pieces: Vec<Bytes>) -> Result<(), String> {
        let (mut parcels, now) = (lock(&self.parcels), clock::now());
        parcels.retain(|_, kept| now < kept.touched + PIECE_TIMEOUT);
        let all = parcels.values().flat_map(|kept| &kept.pieces).chain(&pieces);
        if all.map(Bytes::len).sum::<usize>() > PARCELS_BYTES_MAX {
            return Err("too many large requests are under way".into());
        }
        parcels.insert(key, Kept { pieces, touched: now });
        Ok(())
    }

    async fn answer(&self, cluster: ClusterNumber, request: Bytes) -> Result<(u8, Bytes), String> {
        let (kind, id, piece) = unframe(request)?;
        let mut pieces =
            lock(&self.parcels).remove(&(cluster, id)).map(|kept| kept.pieces).unwrap_or_default();
        let mut rest = if kind == FETCH {
            pieces.pop().ok_or("the rest of the answer is gone")?
        } else {
            pieces.push(piece);
            if kind == PIECE {
                return self.keep((cluster, id), pieces).map(|()| (LAST, Bytes::new()));
            }
            let (topic, call) = Parcel::decode(pieces.concat().into())?;
            drop(pieces);
            (self.handler)(topic, call).await?.encode(topic)
        };
        let next = next_piece(&mut rest);
        if !rest.is_empty() {
            self.keep((cluster, id), vec![rest])?;
        }
        Ok(next)
    }
}

impl Operations {
    /// Has `handler` answer the other clusters' calls.
    pub fn serve_clusters(&self, handler: ParcelHandler) {
        let server = Arc::new(Server { node: self.cluster.id(), handler, parcels: Mutex::default() });
        let serve = move |caller: Caller, request: Bytes| -> BoxFuture<'static, Bytes> {
            let server = server.clone();
            Box::pin(async move {
                let answer = server.answer(caller.cluster, request).await;
                let (kind, bytes) = answer.unwrap_or_else(|why| (REFUSED, why.into()));
                frame(kind, server.node, &bytes)
            })
        };
        self.fleet().link().serve(Service::Control, Arc::new(serve));
    }

    /// Prepares a question to `cluster`. One that is known to be silent is not waited for.
    pub(super) fn question_to_cluster(
        &self,
        cluster: ClusterNumber,
        topic: Topic,
        call: &Parcel,
        timeout: Duration,
    ) -> Pending<'_> {
        if let Some(why) = self.fleet().why_silent(cluster) {
            return Box::pin(std::future::ready(Err(Silence::Unreachable(why))));
        }
        let answer = self.call_cluster(cluster, topic, call, timeout);
        Box::pin(async move { Ok(asking::encode(&answer.await?.head)) })
    }

    /// Calls the leader of `cluster`, or a node that answers. `timeout` is for its work.
    ///
    /// # Errors
    /// The reason why there is no answer. The call may have been carried out.
    pub fn call_cluster(
        &self,
        cluster: ClusterNumber,
        topic: Topic,
        call: &Parcel,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Parcel, Silence>> {
        self.call_node((cluster, None), topic, call, timeout)
    }

    /// As [`Operations::call_cluster`], but at the given node if there is one.
    pub(super) fn call_node(
        &self,
        (cluster, mut node): (ClusterNumber, Option<u64>),
        topic: Topic,
        call: &Parcel,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Parcel, Silence>> {
        let mut unsent = call.encode(topic);
        let id = u64::from(clock::random()) << 32 | u64::from(clock::random());
        Box::pin(async move {
            let fleet = self.fleet();
            let mut answer = Vec::new();
            loop {
                let (kind, piece) =
                    if unsent.is_empty() { (FETCH, Bytes::new()) } else { next_piece(&mut unsent) };
                let request = frame(kind, id, &piece);
                let timeout = if kind == LAST { timeout } else { PIECE_TIMEOUT };
                let reply = match node {
                    Some(node) => fleet.link().call(cluster, node, Service::Control, request, timeout).await,
                    None => fleet.call(cluster, Service::Control, request, timeout).await,
                };
                let (kind, answered_by, piece) = unframe(reply?).map_err(Silence::Undecodable)?;
                node = Some(answered_by);
                answer.extend_from_slice(&piece);
                match kind {
                    REFUSED => return Err(Silence::Refused(String::from_utf8_lossy(&piece).into())),
                    LAST if unsent.is_empty() => {
                        return Ok(Parcel::decode(answer.into()).map_err(Silence::Undecodable)?.1);
                    }
                    _ => {}
                }
            }
        })
    }
}

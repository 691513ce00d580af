//! The client of the admin port. It tries the configured node first, then the other peers.
//!
//! Members that the node file lacks are remembered beside the operator's identity.
//!
//! `[cluster] peers` only forms the cluster. Commands keep the current members in `NAME.members`
//! beside the operator's `NAME.pem`, if that directory is writable, whenever they differ from the
//! configuration file. A node and the commands on its machine use its `members.toml`. If every node
//! was replaced since an operator's last command, that operator needs a current member's file.
//!
//! A leader of an older version answers a new request with `not a request`. The old program works.
#![expect(
    clippy::disallowed_methods,
    reason = "this is the edge to the nodes' admin ports, and to the operator's key"
)]

use std::collections::BTreeMap;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use holdfast_base::config::known_members::KnownMembers;
use holdfast_base::config::{Config, PeerSection, PlacementLabels};
use holdfast_base::tls::certificate::Certificate;
use holdfast_base::tls::expiry_tolerant::ExpiryTolerant;
use holdfast_base::tls::x509::X509;
use holdfast_events::trace::outline::Outline;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::answers::status::{Labels, Node, Status};
use super::api::{LINE_BYTES_MAX, Request, RequestError, ResponseLine};
use super::calls::{Call, Item, Unreadable};
use super::node::ShowStatus;
use super::operation::RunsOn;
use super::reason::Reason;
use crate::operations::asking::Asked;
use crate::operations::error::OperationError;

/// Time for the other nodes to name a leader. They may be down, and each waits for its own peers.
const SECOND_OPINION_TIMEOUT: Duration = Duration::from_secs(4);

/// A request that a node answered with a failure.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.text)]
pub struct RequestFailed(pub RequestError);

impl RequestFailed {
    /// Returns the failure of a change that may have been carried out: exit status 3.
    pub fn unknown(text: String) -> RequestFailed {
        RequestFailed(OperationError::OutcomeUnknown(text).into())
    }
}

/// Returns the reason that a node gave for `error`; [`Reason::Other`] if none answered.
pub fn reason_of(error: &anyhow::Error) -> Reason {
    error.downcast_ref::<RequestFailed>().map_or(Reason::Other, |failed| failed.0.reason())
}

/// A request that no node answered, with the error at each.
#[derive(Debug, thiserror::Error)]
#[error(
    "no node answered:{}\ncheck that the nodes run; a node opens this port once its cluster has formed; until then its log says why it waits",
    indented(.0)
)]
pub struct NoNodeAnswered(Vec<anyhow::Error>);

impl NoNodeAnswered {
    /// True if a node's certificate was refused, which waiting does not mend.
    pub fn has_bad_certificate(&self) -> bool {
        self.0.iter().any(|error| error.is::<BadCertificate>())
    }
}

fn indented(errors: &[anyhow::Error]) -> String {
    String::from_iter(errors.iter().map(|error| format!("\n  {error:#}")))
}

/// A handshake that failed on the node's certificate.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct BadCertificate(String);

/// The node that a call goes to.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// The first node that answers.
    Any,
    /// The leader; any node if there is none.
    Leader,
    /// The member with this id.
    Member(u64),
    /// The node with this id, at this admin address.
    At(u64, &'a str),
}

impl Target<'_> {
    /// Returns the node that the operation of `call` states.
    pub fn of<A>(call: &Call<A>) -> Target<'static> {
        match call.request().policy().runs_on {
            RunsOn::AnyNode | RunsOn::Primary => Target::Any,
            RunsOn::Leader | RunsOn::PrimarysLeader => Target::Leader,
        }
    }
}

/// Asks nodes of one cluster.
pub struct AdminClient {
    tls: TlsConnector,
    /// Admin addresses with node ids, the configured node first.
    nodes: Vec<(u64, String)>,
    /// The file that remembers the members; none for a node's own certificate.
    memory: Option<PathBuf>,
    /// The node file's cluster and peers.
    listed: KnownMembers,
    /// The fleet that a node's status has named.
    fleet: OnceLock<Outline>,
}

/// Lists the members in `status`; `None` if it comes from a version that names no addresses.
pub fn peers_of(status: &Status) -> Option<Vec<PeerSection>> {
    let peer = |Node { id, address, admin, placement, .. }| {
        let Labels { datacenter, power, network } = placement;
        let placement = PlacementLabels { datacenter, power, network };
        Some(PeerSection { id, address: address?, admin: admin?, placement })
    };
    status.nodes.iter().cloned().map(peer).collect()
}

/// Orders the admin addresses: the configured node, the other members, and last the former members.
///
/// The node file's address of a member precedes a remembered one, because it may be a tunnel.
fn addresses_to_try(config: &Config, known: &[PeerSection]) -> Vec<(u64, String)> {
    let own = config.node.id;
    let is_here = config.node.data_dir.exists();
    let rank = |peer: &PeerSection| match known.iter().find(|known| known.id == peer.id) {
        None if peer.id == own && (is_here || known.is_empty()) => 0,
        None => 4,
        Some(_) if peer.id == own => 0,
        Some(known) if known.admin == peer.admin => 1,
        Some(_) => 2,
    };
    let listed = config.cluster.peers.iter().map(|peer| (rank(peer), peer.id, &peer.admin));
    let mut all = Vec::from_iter(listed.chain(known.iter().map(|peer| (3, peer.id, &peer.admin))));
    all.sort();
    let mut nodes = Vec::new();
    for node in all.into_iter().map(|(_, id, admin)| (id, admin.clone())) {
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    nodes
}

impl AdminClient {
    /// A client with an operator's identity: a file with certificate and key.
    ///
    /// # Errors
    /// If the files cannot be read.
    pub fn new(config: &Config, identity: &Path) -> anyhow::Result<AdminClient> {
        AdminClient::build(config, Some(identity), None)
    }

    /// A client with the node's own certificate, which may only ask for [`Request::PeerView`].
    pub fn as_node(config: &Config) -> anyhow::Result<AdminClient> {
        AdminClient::build(config, None, None)
    }

    /// A client that also trusts `authorities`, and accepts a node's expired certificate.
    pub fn for_renewal(
        config: &Config,
        identity: &Path,
        authorities: &[X509],
    ) -> anyhow::Result<AdminClient> {
        AdminClient::build(config, Some(identity), Some(authorities))
    }

    fn build(
        config: &Config,
        operator: Option<&Path>,
        renewal: Option<&[X509]>,
    ) -> anyhow::Result<AdminClient> {
        // On a node's machine the installed authorities count, if this user may read them.
        let installed = config.with_installed_certificates();
        let config = installed.as_ref().unwrap_or(config);
        let (identity, key_file) =
            operator.map_or((&*config.admin.cert, &*config.admin.key), |file| (file, file));
        let context = || format!("operator's identity {} (see --identity)", identity.display());
        let pem = std::fs::read(identity).with_context(context)?;
        let chain: Vec<CertificateDer> =
            CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>().with_context(context)?;
        let key = PrivateKeyDer::from_pem_file(key_file).with_context(context)?;
        if let Some(warning) = operator
            .and_then(|file| Certificate::of("operator's identity", file, &chain))
            .and_then(|own| own.warning())
        {
            eprintln!("holdfast: {warning} with `holdfast pki renew` on the machine that has ca.key");
        }
        let mut roots = rustls::RootCertStore::empty();
        for authority in CertificateDer::pem_file_iter(&config.admin.ca)
            .with_context(|| format!("[admin] ca = {}", config.admin.ca.display()))?
        {
            roots.add(authority?)?;
        }
        for authority in renewal.unwrap_or_default() {
            roots.add(authority.der().clone())?;
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        let verifier = verifier.with_context(|| format!("[admin] ca = {}", config.admin.ca.display()))?;
        let mut tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_webpki_verifier(verifier.clone())
            .with_client_auth_cert(chain, key)
            .with_context(context)?;
        if renewal.is_some() {
            tls.dangerous().set_certificate_verifier(Arc::new(ExpiryTolerant(verifier)));
        }
        let cluster = config.cluster.id.clone();
        let memory = operator.map(|file| file.with_extension("members"));
        let remembered = memory.as_ref().and_then(|file| KnownMembers::read(file, &cluster));
        // Either list may be the older one.
        let known = config.recorded_members().into_iter().chain(remembered).flat_map(|known| known.peers);
        let nodes = addresses_to_try(config, &Vec::from_iter(known));
        let listed = KnownMembers { cluster, peers: config.cluster.peers.clone(), confirmed: Vec::new() };
        Ok(AdminClient {
            tls: TlsConnector::from(Arc::new(tls)),
            nodes,
            memory,
            listed,
            fleet: OnceLock::new(),
        })
    }

    /// Returns the node file's `[cluster] id`.
    pub fn cluster_id(&self) -> &str {
        &self.listed.cluster
    }

    /// Returns the cluster's fleet, once a call to the leader or a member has revealed one.
    pub fn seen_fleet(&self) -> Option<&Outline> {
        self.fleet.get()
    }

    /// Asks all nodes at once, and returns the first status. That node is tried first from then on.
    ///
    /// # Errors
    /// The failure of a node that refused, or else of any, if none answers.
    pub async fn find_living_node(&mut self) -> anyhow::Result<Status> {
        let client = &*self;
        let ask = |(at, (id, address)): (usize, (u64, String))| async move {
            let mut last = None;
            client.ask_node(id, &address, &ShowStatus {}.into(), &mut |item| last = Some(item)).await?;
            anyhow::Ok((at, read_last::<Status>(last)?.typed))
        };
        let mut answers = FuturesUnordered::from_iter(self.nodes.iter().cloned().enumerate().map(ask));
        let mut failure = anyhow::anyhow!("no node is configured");
        while let Some(answer) = answers.next().await {
            match answer {
                Ok((at, status)) => {
                    drop(answers);
                    self.nodes[..=at].rotate_right(1);
                    return Ok(status);
                }
                Err(error) if !failure.is::<RequestFailed>() => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    /// Returns the likeliest admin address of each node that is or was a member.
    pub fn addresses(&self) -> BTreeMap<u64, String> {
        self.nodes.iter().rev().cloned().collect()
    }

    /// Remembers the members in `status`, once they differ from the node file's.
    fn remember(&self, status: &Status) {
        let (Some(file), Some(peers)) = (&self.memory, peers_of(status)) else { return };
        let is_listed =
            peers.len() == self.listed.peers.len() && peers.iter().all(|it| self.listed.peers.contains(it));
        if !status.stale && status.cluster == self.listed.cluster && (!is_listed || file.exists()) {
            // The directory may be read-only, and the command does not depend on the file.
            drop(KnownMembers { peers, ..self.listed.clone() }.write(file));
        }
    }

    /// Makes a call, and returns the last item of its answer. Earlier items only report progress.
    ///
    /// # Errors
    /// If no node answers, the one that does says no, or its answer does not fit its type.
    pub async fn call<A: DeserializeOwned>(&self, to: Target<'_>, call: &Call<A>) -> anyhow::Result<Item<A>> {
        let mut last = None;
        self.send(to, call.request(), &mut |item| last = Some(item)).await?;
        read_last(last).map_err(|why| unreadable(call.request(), why))
    }

    /// Makes a call; `each` gets the items as they come.
    ///
    /// # Errors
    /// As [`AdminClient::call`]. An item that does not fit fails the call only at its end, because
    /// hanging up would cancel the operation.
    pub async fn call_each<A: DeserializeOwned>(
        &self,
        to: Target<'_>,
        call: &Call<A>,
        each: &mut dyn FnMut(Item<A>),
    ) -> anyhow::Result<()> {
        let mut misfit = None;
        let mut read = |item| match Item::read(item) {
            Ok(item) => each(item),
            Err(why) => misfit = misfit.take().or(Some(why)),
        };
        self.send(to, call.request(), &mut read).await?;
        misfit.map_or(Ok(()), |why| Err(unreadable(call.request(), why)))
    }

    /// Makes a call at all `nodes` at once, each given with its admin address.
    pub async fn call_all<A: DeserializeOwned>(
        &self,
        nodes: &BTreeMap<u64, String>,
        call: &Call<A>,
    ) -> Asked<u64, Item<A>, anyhow::Error> {
        self.ask_all(nodes, call.request()).await
    }

    /// As [`AdminClient::call_all`], for a request without a [`Call`].
    pub(super) async fn ask_all<A: DeserializeOwned>(
        &self,
        nodes: &BTreeMap<u64, String>,
        request: &Request,
    ) -> Asked<u64, Item<A>, anyhow::Error> {
        let read = |last| read_last(last).map_err(|why| unreadable(request, why));
        let results = self.last_items(nodes, request).await;
        nodes.keys().zip(results).map(|(id, last)| (*id, last.and_then(read))).collect()
    }

    /// Not generic, so that it is compiled once.
    fn last_items<'a>(
        &'a self,
        nodes: &'a BTreeMap<u64, String>,
        request: &'a Request,
    ) -> LocalBoxFuture<'a, Vec<anyhow::Result<Option<Value>>>> {
        Box::pin(join_all(nodes.iter().map(move |(id, address)| async move {
            let mut last = None;
            self.ask_node(*id, address, request, &mut |item| last = Some(item)).await?;
            anyhow::Ok(last)
        })))
    }

    async fn send(
        &self,
        to: Target<'_>,
        request: &Request,
        each: &mut dyn FnMut(Value),
    ) -> anyhow::Result<()> {
        match to {
            Target::Any => self.ask(request, each).await,
            Target::Leader => self.ask_leader(request, each).await,
            Target::Member(id) => self.ask_member(id, request, each).await,
            Target::At(id, address) => self.ask_node(id, address, request, each).await,
        }
    }

    /// Asks any node for the members, which may have changed since the node file was written.
    ///
    /// A node that knows no leader may be the one that is cut off, so the others are asked too.
    ///
    /// # Errors
    /// As [`AdminClient::ask`].
    pub async fn status(&self) -> anyhow::Result<Item<Status>> {
        let mut last = None;
        self.ask(&ShowStatus {}.into(), &mut |item| last = Some(item)).await?;
        let mut status: Item<Status> = read_last(last)?;
        if status.leader.is_none() {
            status = self.status_with_leader(&status).await.unwrap_or(status);
        }
        self.remember(&status);
        if let Some(fleet) = &status.fleet {
            self.fleet.get_or_init(|| fleet.outline.clone());
        }
        Ok(status)
    }

    /// Returns the status of a node that `first` does not hear, and that knows a leader.
    async fn status_with_leader(&self, first: &Status) -> Option<Item<Status>> {
        let unheard = first.nodes.iter().filter(|node| node.is_unreachable());
        let asks = unheard.map(|node| async {
            let mut last = None;
            self.ask_node(node.id, node.admin.as_deref()?, &ShowStatus {}.into(), &mut |item| {
                last = Some(item)
            })
            .await
            .ok()?;
            read_last::<Status>(last).ok().filter(|it| it.leader.is_some() && !it.stale)
        });
        let mut found = FuturesUnordered::from_iter(asks).filter_map(ready);
        tokio::time::timeout(SECOND_OPINION_TIMEOUT, found.next()).await.ok()?
    }

    /// Asks the first node that answers; `each` gets the items as they come.
    ///
    /// # Errors
    /// If no node answers, or the one that does says no.
    pub async fn ask(&self, request: &Request, each: &mut dyn FnMut(Value)) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for (id, address) in &self.nodes {
            match self.ask_node(*id, address, request, each).await {
                Err(e) if e.downcast_ref::<RequestFailed>().is_none() => failures.push(e),
                answered => return answered,
            }
        }
        Err(NoNodeAnswered(failures).into())
    }

    /// Asks the leader; any node if there is none.
    ///
    /// # Errors
    /// As [`AdminClient::ask`].
    pub async fn ask_leader(&self, request: &Request, each: &mut dyn FnMut(Value)) -> anyhow::Result<()> {
        let status = self.status().await?;
        let is_status = matches!(request, Request::Status(_));
        match status.leader.and_then(|id| Some((id, status.node(id)?.admin.as_deref()?))) {
            Some((id, address)) => match self.ask_node(id, address, request, each).await {
                // Fall back to the first node's status if the leader is unreachable.
                Err(why) if is_status => {
                    eprintln!(
                        "holdfast: the leader does not answer, this is what another node knows: {why:#}"
                    );
                    each(status.json);
                    Ok(())
                }
                answered => answered,
            },
            None => self.ask(request, each).await,
        }
    }

    /// Asks a member itself.
    ///
    /// # Errors
    /// As [`AdminClient::ask`]; also if there is no such member.
    pub async fn ask_member(
        &self,
        id: u64,
        request: &Request,
        each: &mut dyn FnMut(Value),
    ) -> anyhow::Result<()> {
        let status = self.status().await?;
        let address = status.node(id).and_then(|node| node.admin.as_deref());
        let address = address.with_context(|| format!("node {id} is not a member"))?;
        self.ask_node(id, address, request, each).await
    }

    /// Asks one node. Boxed, because each caller would otherwise embed the TLS state.
    pub fn ask_node<'a>(
        &'a self,
        id: u64,
        address: &'a str,
        request: &'a Request,
        each: &'a mut dyn FnMut(Value),
    ) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(self.exchange(id, address, request, each))
    }

    async fn connect(&self, id: u64, address: &str) -> anyhow::Result<TlsStream<TcpStream>> {
        let open = async {
            let stream = TcpStream::connect(address).await?;
            let name = ServerName::try_from(holdfast_cluster::node_name(id))?;
            self.tls.connect(name, stream).await.map_err(with_remedy)
        };
        timeout(Duration::from_secs(5), open)
            .await
            .with_context(|| format!("node {id} at {address} did not answer"))?
            .with_context(|| format!("node {id} at {address}"))
    }

    async fn exchange(
        &self,
        id: u64,
        address: &str,
        request: &Request,
        each: &mut dyn FnMut(Value),
    ) -> anyhow::Result<()> {
        // The cluster names a node's old address until `cluster update`. The certificate proves who answers.
        let in_file = self.listed.peers.iter().find(|peer| peer.id == id && peer.admin != address);
        let mut stream = match (self.connect(id, address).await, in_file) {
            (Err(why), Some(peer)) => self.connect(id, &peer.admin).await.map_err(|_| why)?,
            (connected, _) => connected?,
        };
        let context = || format!("node {id} at {address}");
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        let answered = async {
            stream.write_all(&line).await.with_context(context)?;
            read_answer(stream, &context, each).await
        };
        answered.await.map_err(|e: anyhow::Error| match e.downcast_ref::<RequestFailed>() {
            None if is_identity_refused(&e) => anyhow::anyhow!(
                "{e:#}: your identity has expired or is from another authority; ask for a new one"
            ),
            // The request was sent and may have been carried out.
            None if request.changes() => {
                RequestFailed::unknown(format!("{e:#}: whether it was done is not known")).into()
            }
            _ => e,
        })
    }
}

fn read_last<A: DeserializeOwned>(last: Option<Value>) -> Result<Item<A>, Unreadable> {
    Item::read(last.ok_or_else(|| Unreadable("it is empty".into()))?)
}

/// Returns the error for a request that succeeded. After a change it must not read as "nothing was done".
fn unreadable(request: &Request, why: Unreadable) -> anyhow::Error {
    if !request.changes() {
        return why.into();
    }
    let text = format!("the request was carried out, but {why}");
    RequestFailed::unknown(text).into()
}

/// Returns true if the node refused the client's certificate. TLS 1.3 reports that at the first read.
fn is_identity_refused(error: &anyhow::Error) -> bool {
    use rustls::AlertDescription::{CertificateExpired, UnknownCA};
    let tls =
        error.downcast_ref::<std::io::Error>().and_then(|io| io.get_ref()?.downcast_ref::<rustls::Error>());
    matches!(tls, Some(rustls::Error::AlertReceived(CertificateExpired | UnknownCA)))
}

/// Adds the remedy to a handshake error that the node's certificate caused.
fn with_remedy(error: std::io::Error) -> anyhow::Error {
    use rustls::CertificateError::{Expired, ExpiredContext, UnknownIssuer};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })) => {
            BadCertificate("its certificate has expired; run `holdfast pki renew --all`".into()).into()
        }
        Some(rustls::Error::InvalidCertificate(UnknownIssuer)) => {
            BadCertificate(format!("{error}; is [admin] ca the cluster's current ca.crt?")).into()
        }
        Some(rustls::Error::InvalidCertificate(_)) => BadCertificate(error.to_string()).into(),
        _ => error.into(),
    }
}

/// Reads the items of an answer up to its end line.
async fn read_answer(
    stream: impl AsyncRead + Unpin,
    context: &impl Fn() -> String,
    each: &mut dyn FnMut(Value),
) -> anyhow::Result<()> {
    let mut lines = BufReader::with_capacity(LINE_BYTES_MAX.min(64 << 10), stream).lines();
    loop {
        let line = timeout(Duration::from_secs(60), lines.next_line()).await;
        let Some(line) = line.with_context(context)?.with_context(context)? else {
            bail!("{} broke off", context());
        };
        match serde_json::from_str(&line).with_context(context)? {
            ResponseLine::Item(item) => each(item),
            ResponseLine::End { error: None } => return Ok(()),
            ResponseLine::End { error: Some(failure) } => return Err(RequestFailed(failure).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::answers::members::Resumed;
    use crate::admin::node::ResumeNode;

    #[test]
    fn a_bad_certificate_is_known_by_its_type() {
        use rustls::CertificateError::{BadSignature, Expired, UnknownIssuer};
        let failure = |error| NoNodeAnswered(vec![with_remedy(error).context("node 1")]);
        for fault in [Expired, UnknownIssuer, BadSignature] {
            let error = std::io::Error::other(rustls::Error::InvalidCertificate(fault));
            assert!(failure(error).has_bad_certificate());
        }
        let other = failure(std::io::Error::other("certificate.example is down"));
        assert!(!other.has_bad_certificate());
        assert!(other.to_string().starts_with("no node answered:\n  node 1: certificate.example is down\n"));
    }

    #[test]
    fn an_unreadable_answer_to_a_change_does_not_deny_the_change() {
        for item in [None, Some(json!({ "resumed": "one" }))] {
            let error = |request| unreadable(&request, read_last::<Resumed>(item.clone()).unwrap_err());
            let RequestFailed(failure) = error(Request::from(ResumeNode {})).downcast().unwrap();
            assert!(
                failure.unknown && failure.text.starts_with("the request was carried out"),
                "{failure:?}"
            );
            assert!(error(Request::from(ShowStatus {})).is::<Unreadable>());
        }
    }
}

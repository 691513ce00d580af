//! The client of the admin port. It tries the configured node first, then the other peers.
#![expect(
    clippy::disallowed_methods,
    reason = "this is the edge to the nodes' admin ports, and to the operator's key"
)]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::LocalBoxFuture;
use holdfast_relay::config::Config;
use holdfast_relay::tls::certificate::Certificate;
use holdfast_relay::tls::expiry_tolerant::ExpiryTolerant;
use holdfast_relay::tls::x509::X509;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::api::{LINE_BYTES_MAX, Request, RequestError, ResponseLine};

/// A request that a node answered with a failure.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.text)]
pub struct RequestFailed(pub RequestError);

/// Asks nodes of one cluster.
pub struct AdminClient {
    tls: TlsConnector,
    /// Admin addresses with node ids, the configured node first.
    nodes: Vec<(u64, String)>,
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
        let mut nodes: Vec<(u64, String)> =
            config.cluster.peers.iter().map(|p| (p.id, p.admin.clone())).collect();
        nodes.sort_by_key(|(id, _)| (*id != config.node.id, *id));
        Ok(AdminClient { tls: TlsConnector::from(Arc::new(tls)), nodes })
    }

    /// Asks the first node that answers; `each` gets the items as they come.
    ///
    /// # Errors
    /// If no node answers, or the one that does says no.
    pub async fn ask(&self, request: &Request, each: &mut dyn FnMut(Value)) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for (id, address) in &self.nodes {
            match self.ask_node(*id, address, request, each).await {
                Err(e) if e.downcast_ref::<RequestFailed>().is_none() => failures.push(format!("\n  {e:#}")),
                answered => return answered,
            }
        }
        bail!(
            "no node answered:{}\na node opens this port once its cluster has formed; until then its log says why it waits",
            failures.concat()
        )
    }

    /// Asks the leader; any node if there is none.
    ///
    /// # Errors
    /// As [`AdminClient::ask`].
    pub async fn ask_leader(&self, request: &Request, each: &mut dyn FnMut(Value)) -> anyhow::Result<()> {
        let mut status = Value::Null;
        self.ask(&Request::Status, &mut |item| status = item).await?;
        let is_status = *request == Request::Status;
        // The leader may have joined after the node file was written.
        let nodes = status["nodes"].as_array().into_iter().flatten();
        let leader = nodes.into_iter().find(|node| node["id"].is_u64() && node["id"] == status["leader"]);
        match leader.and_then(|node| Some((node["id"].as_u64()?, node["admin"].as_str()?))) {
            Some((id, address)) => match self.ask_node(id, address, request, each).await {
                // Fall back to the first node's status if the leader is unreachable.
                Err(why) if is_status => {
                    eprintln!(
                        "holdfast: the leader does not answer, this is what another node knows: {why:#}"
                    );
                    each(status);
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
        let mut status = Value::Null;
        self.ask(&Request::Status, &mut |item| status = item).await?;
        let member = status["nodes"].as_array().into_iter().flatten().find(|node| node["id"] == id);
        let address = member.and_then(|node| node["admin"].as_str());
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

    async fn exchange(
        &self,
        id: u64,
        address: &str,
        request: &Request,
        each: &mut dyn FnMut(Value),
    ) -> anyhow::Result<()> {
        let open = async {
            let stream = TcpStream::connect(address).await?;
            let name = ServerName::try_from(holdfast_cluster::node_name(id))?;
            self.tls.connect(name, stream).await.map_err(with_remedy)
        };
        let context = || format!("node {id} at {address}");
        let mut stream = timeout(Duration::from_secs(5), open)
            .await
            .with_context(|| format!("node {id} at {address} did not answer"))?
            .with_context(context)?;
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
            None if request.changes() => RequestFailed(RequestError {
                text: format!("{e:#}: whether it was done is not known"),
                unknown: true,
                not_leader: false,
            })
            .into(),
            _ => e,
        })
    }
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
            anyhow::anyhow!("its certificate has expired; run `holdfast pki renew --all`")
        }
        Some(rustls::Error::InvalidCertificate(UnknownIssuer)) => {
            anyhow::anyhow!("{error}; is [admin] ca the cluster's current ca.crt?")
        }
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

//! Links that log a visitor in with one click, although the nodes have no such way in.
//!
//! The demonstration accepts ordinary invitations, and logs in with password and second factor.
//! Its own server hands the session cookie to whoever has the secret link. That works because
//! cookies belong to a host, not to a port (RFC 6265 §8.5).

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use holdfast_base::clock;
use holdfast_tenancy::totp::TotpKey;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore};
use tokio_rustls::TlsAcceptor;

use super::panel_client::{PanelClient, text_of};

const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(90);
const TOTP_STEP_S: u64 = 30;

/// Returns 80 random bits as text.
pub(super) fn new_secret() -> anyhow::Result<String> {
    let mut bytes = [0; 10];
    aws_lc_rs::rand::fill(&mut bytes).ok().context("the system gives no random numbers")?;
    Ok(data_encoding::BASE32_NOPAD.encode(&bytes).to_lowercase())
}

/// An account whose credentials the demonstration knows.
pub(super) struct Account {
    pub(super) address: String,
    pub(super) password: String,
    pub(super) totp: TotpKey,
    pub(super) client: PanelClient,
    /// The time of the last code. Each code works once.
    code_unix_s: u64,
}

impl Account {
    /// Accepts the invitation `link` at the node `panel`.
    pub(super) async fn accept(panel: &str, address: &str, link: &str) -> anyhow::Result<Account> {
        let mut client = PanelClient::new(panel);
        let page = client.get(link).await?.into_body();
        let totp = TotpKey::parse(&text_of(&page, "totp-key")?).context("the invitation shows no key")?;
        let password = new_secret()?;
        let code_unix_s = clock::unix_s();
        let code = totp.code(code_unix_s);
        client
            .submit(&page, &[("password", &password), ("password_again", &password), ("code", &code)])
            .await?;
        Ok(Account { address: address.into(), password, totp, client, code_unix_s })
    }

    /// Returns a redirect to the panel with a valid session. Logs in again after a logout.
    async fn enter(&mut self) -> anyhow::Result<Response<String>> {
        if self.client.get("/account").await?.status() != 200 {
            self.client.cookies.clear();
            let page = self.client.get("/login").await?.into_body();
            // The panel takes the next step's code, but no later one.
            tokio::time::sleep(Duration::from_secs(self.code_unix_s.saturating_sub(clock::unix_s()))).await;
            self.code_unix_s = clock::unix_s().max(self.code_unix_s + TOTP_STEP_S);
            let code = self.totp.code(self.code_unix_s);
            let fields = [("password", &*self.password), ("address", &*self.address), ("code", &*code)];
            self.client.submit(&page, &fields).await?;
        }
        let redirect =
            Response::builder().status(303).header("location", format!("https://{}/", self.client.address));
        let redirect = self.client.cookies.values().fold(redirect, |it, line| it.header("set-cookie", line));
        Ok(redirect.body(String::new())?)
    }
}

/// The accounts, each with the secret path of its link.
pub(super) type Links = Vec<(String, Mutex<Account>)>;

/// Serves the links until the process ends.
pub(super) async fn serve(listener: TcpListener, tls: TlsAcceptor, links: Arc<Links>) -> anyhow::Result<()> {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let slot = slots.clone().acquire_owned().await?;
        let (stream, _) = listener.accept().await?;
        let handshake = tls.accept(stream);
        let links = links.clone();
        let service = service_fn(move |request: Request<Incoming>| Box::pin(respond(links.clone(), request)));
        tokio::spawn(tokio::time::timeout(CONNECTION_TIMEOUT, async move {
            if let Ok(stream) = handshake.await {
                let connection =
                    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
                drop(connection.await);
            }
            drop(slot);
        }));
    }
}

async fn respond(links: Arc<Links>, request: Request<Incoming>) -> Result<Response<String>, Infallible> {
    let asked = request.uri().path().as_bytes();
    let found = links.iter().position(|(path, _)| verify_slices_are_equal(path.as_bytes(), asked).is_ok());
    let (status, text) = match found {
        None => (hyper::StatusCode::NOT_FOUND, "Open one of the links that the demo printed.\n".into()),
        Some(at) => match links[at].1.lock().await.enter().await {
            Ok(redirect) => return Ok(redirect),
            Err(why) => (hyper::StatusCode::BAD_GATEWAY, format!("The demo could not log in: {why:#}\n")),
        },
    };
    let mut response = Response::new(text);
    *response.status_mut() = status;
    Ok(response)
}

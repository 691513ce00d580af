//! Opens a connection to one host and makes it ready for transactions.
//!
//! A handshake that breaks off or stalls is first repeated with a short ClientHello. With
//! opportunistic TLS, a failed or stalled handshake is followed by a plaintext connection. With
//! required TLS the mail waits, and so it does for a route's host that has done TLS before.
//! Everything received before the handshake is discarded (RFC 3207 §4.2).
//!
//! Port 465 has implicit TLS without a fallback, except under the policy `none`. After a failed
//! optional handshake the host gets plaintext for 15 minutes. If it rejects a message for which TLS
//! was skipped, TLS is tried again before the message bounces.
//!
//! The second handshake leaves out ML-KEM, whose ClientHello is larger than one packet. It follows
//! if the first breaks off, takes over 5 s, or gets an alert that the size can cause. It keeps the
//! policy, and logs `trying TLS without post-quantum key exchange`. If it helps, the host gets no
//! ML-KEM for 15 minutes. So whoever can break connections can force P-384.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_cluster::net;
use holdfast_core::queue::tables::routes::{Protocol, TlsMin};
use holdfast_core::smtp::auth::Credentials;
use holdfast_tenancy::route_advice::session_refusal;
use tokio::io::DuplexStream;
use tokio::time::timeout;

use super::{Connection, ConnectionError, Hello, HostStream, PlaintextCause, broken, reply_timed_out};
use crate::deliver::client::credentials::HostCredentials;
use crate::deliver::client::envelope::Capabilities;
use crate::deliver::client::remedy::explained;
use crate::deliver::diagnostic::EnhancedStatus;
use crate::deliver::diagnostic::LOGIN_REFUSED;
use crate::deliver::host::candidate::{Host, Hosts};
use crate::deliver::host::family::OtherFamily;
use crate::deliver::host::hints::HostHints;
use crate::deliver::host::next_hop::NextHop;
use crate::deliver::tls::client::{CertificateCheck, ClientTls};
use crate::deliver::tls::report::TlsFailure;
use crate::deliver::tls::report_counts::TlsReportCounts;
use crate::deliver::tls::requirement::TlsRequirement;

/// The port of implicit TLS (RFC 8314 §3.3).
const SUBMISSIONS_PORT: u16 = 465;
/// An AUTH command that is longer goes in two lines (RFC 4954 §4).
const COMMAND_BYTES_MAX: usize = 510;

/// The settings and shared state for opening connections.
#[derive(Clone)]
pub struct Dialer {
    /// Source addresses, at most one of each family.
    pub bind: Vec<IpAddr>,
    /// Our name in EHLO.
    pub helo: String,
    /// The marker at the end of this cluster's own greetings, for loop detection.
    pub cluster_marker: String,
    /// The markers of the fleet's other clusters.
    pub fleet_markers: Arc<std::sync::Mutex<Vec<String>>>,
    /// Timeout for the TCP connection, and for a TLS handshake.
    pub connect_timeout: Duration,
    /// Timeout for the reply to the final dot. Other replies get half of it.
    pub reply_timeout: Duration,
    /// TLS client configurations.
    pub tls: ClientTls,
    /// Counts TLS results for reports.
    pub reports: Arc<TlsReportCounts>,
    /// Names and passwords for hosts that want them.
    pub credentials: HostCredentials,
    /// Remembered behaviour of hosts.
    pub hints: Arc<HostHints>,
    /// Set if connections leave through another datacenter.
    pub tunnel: Option<Tunnel>,
}

/// A way through another datacenter.
#[derive(Clone)]
pub struct Tunnel {
    /// That datacenter's name.
    pub through: String,
    /// Has it connect to an address, and returns this end of the connection.
    pub open: Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, std::io::Result<DuplexStream>> + Send + Sync>,
    /// Has it resolve a next hop. `None` unless it finds a host.
    pub resolve: Arc<dyn Fn(NextHop) -> BoxFuture<'static, Option<Hosts>> + Send + Sync>,
}

impl Dialer {
    fn is_own_greeting(&self, line: &str) -> bool {
        holdfast_base::sync::lock(&self.fleet_markers)
            .iter()
            .chain([&self.cluster_marker])
            .any(|it| line.ends_with(it))
    }

    /// Returns the source address of each family: the configured one, or the system's choice for a
    /// remote host. Sends nothing.
    pub fn egress(&self) -> Vec<IpAddr> {
        // Addresses that are reserved for documentation (RFC 5737, RFC 3849): a route to anywhere
        // is one to them.
        let far = [("0.0.0.0:0", "192.0.2.1:25"), ("[::]:0", "[2001:db8::1]:25")];
        let each = far.into_iter().filter_map(|(any, far)| {
            let far: SocketAddr = far.parse().ok()?;
            self.source(far.ip()).or_else(|| {
                let socket = std::net::UdpSocket::bind(any).ok()?;
                socket.connect(far).ok()?;
                Some(socket.local_addr().ok()?.ip())
            })
        });
        each.collect()
    }

    /// Returns the configured source address for the family of `destination`.
    fn source(&self, destination: IpAddr) -> Option<IpAddr> {
        self.bind.iter().find(|a| a.is_ipv4() == destination.is_ipv4()).copied()
    }

    /// Connects, greets, starts TLS and logs in as needed, within both `time_limit` and
    /// `reply_timeout`.
    ///
    /// # Errors
    /// The error is permanent only if the message itself requires TLS (RFC 8689 §4.2.1).
    pub async fn open(
        &self,
        host: &Host,
        tls_min: TlsMin,
        time_limit: Duration,
    ) -> Result<Connection, ConnectionError> {
        // Each of its replies may take half of that.
        let opened = timeout(self.reply_timeout.min(time_limit), self.open_and_log_in(host, tls_min)).await;
        opened.unwrap_or_else(|_| {
            // The host goes last next time, where it gets the full timeout.
            self.hints.record_failure(host.address, clock::now());
            Err(broken(EnhancedStatus::BAD_CONNECTION, format!("{} takes too long to begin", host.name)))
        })
    }

    async fn open_and_log_in(&self, host: &Host, tls_min: TlsMin) -> Result<Connection, ConnectionError> {
        // An MX gets no password, because any domain could name such a host and impersonate it.
        let credentials = self.credentials.of(&host.name, host.address.port()).filter(|_| host.is_of_route);
        let Some(credentials) = credentials else { return self.encrypted(host, tls_min).await };
        if !matches!(
            host.tls_requirement,
            TlsRequirement::Always(CertificateCheck::WebPki(_) | CertificateCheck::Anchors(_))
        ) {
            let why = format!("{} gets no password without a certificate for it: --tls verify", host.name);
            return Err(broken(EnhancedStatus::LOGIN_FAILED, why));
        }
        let mut connection = self.encrypted(host, tls_min).await?;
        match connection.log_in(credentials, self.reply_timeout / 2).await {
            Ok(()) => Ok(connection),
            Err(why) => Err(connection.quit_and_fail(why).await),
        }
    }

    async fn encrypted(&self, host: &Host, tls_min: TlsMin) -> Result<Connection, ConnectionError> {
        if !self.needs_short_hello(host) {
            match self.encrypted_with(Hello::PostQuantum, host, tls_min).await {
                Err(why) if self.needs_short_hello(host) => {
                    let why = why.0.text;
                    tracing::info!(host = host.name, why, "trying TLS without post-quantum key exchange");
                }
                result => return result,
            }
        }
        self.encrypted_with(Hello::Short, host, tls_min).await
    }

    fn needs_short_hello(&self, host: &Host) -> bool {
        self.hints.needs_short_hello((&host.name, host.address), clock::now())
    }

    async fn encrypted_with(
        &self,
        hello: Hello,
        host: &Host,
        tls_min: TlsMin,
    ) -> Result<Connection, ConnectionError> {
        let connection = self.connect(host).await?;
        if host.address.port() == SUBMISSIONS_PORT && host.tls_requirement != TlsRequirement::Clear {
            let check = if let TlsRequirement::Always(check) = &host.tls_requirement {
                check
            } else {
                &CertificateCheck::Any
            };
            let wanted = wanted_tls(host, tls_min);
            let encrypted =
                connection.handshake(hello, check, tls_min, self).await.map_err(|why| why.and(&wanted))?;
            return encrypted.greet(self).await?.check_requiretls().await;
        }
        let connection = connection.greet(self).await?;
        if !connection.offered.starttls && host.tls_requirement != TlsRequirement::Clear {
            self.reports.note(host, connection.from, Err(TlsFailure::StarttlsNotSupported));
        }
        match &host.tls_requirement {
            TlsRequirement::Clear => Ok(connection),
            TlsRequirement::Opportunistic if !connection.offered.starttls && host.has_done_tls => {
                let why = broken(EnhancedStatus::TLS_NOT_OFFERED, "STARTTLS is not offered");
                Err(connection.quit_and_fail(why.and(&former_tls(host))).await)
            }
            TlsRequirement::Opportunistic if !connection.offered.starttls => Ok(connection),
            TlsRequirement::Opportunistic
                if !host.has_done_tls && self.hints.fails_tls((&host.name, host.address), clock::now()) =>
            {
                Ok(Connection { plaintext_cause: Some(PlaintextCause::Remembered), ..connection })
            }
            TlsRequirement::Opportunistic => {
                // An old version is better than none.
                let encrypted =
                    connection.encrypt(hello, &CertificateCheck::Any, TlsMin::default(), self).await;
                let why = match encrypted {
                    // The short ClientHello comes before plaintext.
                    Err(why) if hello == Hello::PostQuantum && self.needs_short_hello(host) => {
                        return Err(why);
                    }
                    Err(why) => why,
                    Ok(mut connection) => match connection.ehlo(self).await {
                        Ok(()) => return Ok(connection),
                        // A failure within established TLS is no reason for plaintext.
                        Err(why) if connection.is_tls_confirmed => return Err(why),
                        Err(why) => why,
                    },
                };
                if host.has_done_tls {
                    return Err(why.and(&former_tls(host)));
                }
                tracing::info!(host = host.name, why = why.0.text, "TLS failed; once more in the clear");
                let connection = self.connect(host).await?.greet(self).await?;
                self.hints.note_failed_tls((&host.name, host.address), clock::now());
                Ok(Connection {
                    plaintext_cause: Some(PlaintextCause::Failed),
                    why_clear: Some(why.0.text),
                    ..connection
                })
            }
            TlsRequirement::Always(_) if !connection.offered.starttls => {
                let status = if host.must_require_tls {
                    EnhancedStatus::ENCRYPTION_NEEDED
                } else {
                    EnhancedStatus::TLS_NOT_OFFERED
                };
                let why =
                    format!("TLS is required, but {} does not offer it [{}]", host.name, host.tls_reason);
                Err(connection.quit_and_fail(broken(status, why)).await)
            }
            TlsRequirement::Always(check) => {
                let wanted = wanted_tls(host, tls_min);
                let encrypted = connection.encrypt(hello, check, tls_min, self).await;
                let mut connection = encrypted.map_err(|why| why.and(&wanted))?;
                match connection.ehlo(self).await {
                    Ok(()) => connection.check_requiretls().await,
                    Err(why) => Err(connection.quit_and_fail(why).await),
                }
            }
        }
    }

    /// Opens a TCP connection from this node's source address.
    ///
    /// # Errors
    /// Those of the system.
    pub async fn connect_directly(&self, address: SocketAddr) -> std::io::Result<net::Stream> {
        let stream = net::connect_from(self.source(address.ip()), address).await?;
        stream.set_nodelay().map(|()| stream)
    }

    /// Returns our address, if it is known, and the stream.
    async fn open_stream(
        &self,
        address: SocketAddr,
    ) -> std::io::Result<(Option<IpAddr>, Box<dyn HostStream>)> {
        if let Some(tunnel) = &self.tunnel {
            return Ok((None, Box::new((tunnel.open)(address).await?)));
        }
        let stream = self.connect_directly(address).await?;
        Ok((stream.local_ip(), Box::new(stream)))
    }

    async fn connect(&self, host: &Host) -> Result<Connection, ConnectionError> {
        let lost = |e: std::io::Error| {
            broken(EnhancedStatus::NO_ANSWER, format!("connect to {}: {}", host.address, explained(&e)))
        };
        let (from, stream) = timeout(self.connect_timeout, self.open_stream(host.address))
            .await
            .map_err(|_| {
                self.hints.note_silence(host.address, true, clock::now());
                broken(EnhancedStatus::NO_ANSWER, format!("connect to {}: timed out", host.address))
            })?
            .map_err(lost)?;

        Ok(Connection {
            from,
            stream,
            buffer: BytesMut::new(),
            host: host.clone(),
            through: self.tunnel.as_ref().map(|tunnel| tunnel.through.clone()),
            offered: Capabilities::default(),
            is_fallback_host: false,
            has_other_hosts: false,
            is_only_host: true,
            is_behind_deferral: false,
            other_family: OtherFamily::None,
            avoided: None,
            plaintext_cause: None,
            why_clear: None,
            awaits_command: false,
            needs_new_connection: false,
            retry_with_tls: false,
            transactions: 0,
            reports_system_failure: false,
            accepted_sender: false,
            proven_domain: None,
            is_tls_confirmed: false,
            has_delivered: false,
            opened: clock::now(),
            hints: self.hints.clone(),
            tls: None,
        })
    }
}

/// Says why `host` gets no plaintext, for the end of an error.
fn former_tls(host: &Host) -> String {
    format!(
        "; {} has done TLS before, so its mail waits: repair it, or set its route to --tls none",
        host.name
    )
}

/// Says what TLS `host` must provide and why, for the end of an error.
fn wanted_tls(host: &Host, tls_min: TlsMin) -> String {
    let version = if tls_min == TlsMin::default() { "" } else { ", and version 1.3 [--tls-min]" };
    format!("; {} needs {} [{}]{version}", host.name, host.tls_requirement, host.tls_reason)
}

impl Connection {
    /// Waits for the host's greeting and greets it.
    async fn greet(mut self, dialer: &Dialer) -> Result<Connection, ConnectionError> {
        let waited = timeout(dialer.reply_timeout / 2, self.read_reply()).await;
        let has_timed_out = waited.is_err();
        let greeting = waited.unwrap_or_else(|_| Err(reply_timed_out())).inspect_err(|_| {
            self.hints.note_silence(self.host.address, has_timed_out, clock::now());
        })?;
        let said = if greeting.code != 220 {
            Err(broken(
                EnhancedStatus::BAD_CONNECTION,
                session_refusal(&self.host.name, None, &greeting.one_line()),
            ))
        } else if greeting.lines.first().is_some_and(|line| dialer.is_own_greeting(line)) {
            Err(broken(EnhancedStatus::ROUTING_LOOP, format!("{} is this relay itself", self.host.name)))
        } else {
            self.ehlo(dialer).await
        };
        match said {
            Ok(()) => Ok(self),
            Err(why) => Err(self.quit_and_fail(why).await),
        }
    }

    /// Fails if the mail needs REQUIRETLS and the host lacks it (RFC 8689 §4.2.1).
    async fn check_requiretls(self) -> Result<Connection, ConnectionError> {
        if self.host.must_require_tls && !self.offered.require_tls {
            let name = &self.host.name;
            let why = format!("the message requires TLS, and {name} does not offer REQUIRETLS");
            return Err(self.quit_and_fail(broken(EnhancedStatus::REQUIRETLS_UNMET, why)).await);
        }
        Ok(self)
    }

    /// Sends EHLO, LHLO or HELO. Runs again within TLS, replacing the capabilities (RFC 3207 §4.2).
    async fn ehlo(&mut self, dialer: &Dialer) -> Result<(), ConnectionError> {
        let is_lmtp = self.host.protocol == Protocol::Lmtp;
        // RFC 2033 §4.1
        let greeting = if is_lmtp { "LHLO" } else { "EHLO" };
        self.send(format!("{greeting} {}\r\n", dialer.helo).as_bytes()).await?;
        let reply = self.reply(dialer.reply_timeout / 2).await?;
        self.offered = Capabilities::default();
        if reply.code != 250 && (reply.code < 500 || is_lmtp) {
            let why = session_refusal(&self.host.name, Some(greeting), &reply.one_line());
            return Err(broken(EnhancedStatus::BAD_CONNECTION, why));
        }
        if reply.code != 250 {
            self.send(format!("HELO {}\r\n", dialer.helo).as_bytes()).await?;
            let reply = self.reply(dialer.reply_timeout / 2).await?;
            return match reply.code {
                250 => Ok(()),
                _ => Err(broken(
                    EnhancedStatus::BAD_CONNECTION,
                    session_refusal(&self.host.name, Some("HELO"), &reply.one_line()),
                )),
            };
        }
        self.offered = Capabilities::in_reply(&reply);
        Ok(())
    }

    /// Authenticates (RFC 4954).
    async fn log_in(
        &mut self,
        credentials: &Credentials,
        time_limit: Duration,
    ) -> Result<(), ConnectionError> {
        let plain = format!("AUTH PLAIN {}", credentials.plain());
        let lines = match (self.offered.auth_plain, self.offered.auth_login) {
            (true, _) if plain.len() <= COMMAND_BYTES_MAX => vec![plain],
            (true, _) => vec!["AUTH PLAIN".into(), credentials.plain()],
            (false, true) => {
                let [name, password] = credentials.login();
                vec!["AUTH LOGIN".into(), name, password]
            }
            (false, false) => {
                let why = format!(
                    "{} offers neither AUTH PLAIN nor LOGIN, and there is a password for it",
                    self.host.name
                );
                return Err(broken(EnhancedStatus::LOGIN_FAILED, why));
            }
        };
        let last = lines.len() - 1;
        for (n, line) in lines.into_iter().enumerate() {
            self.send(format!("{line}\r\n").as_bytes()).await?;
            let reply = self.reply(time_limit).await?;
            if reply.code != if n == last { 235 } else { 334 } {
                let why = format!("{} {LOGIN_REFUSED}: {}", self.host.name, reply.shortened().one_line());
                return Err(broken(EnhancedStatus::LOGIN_FAILED, why));
            }
        }
        Ok(())
    }
}

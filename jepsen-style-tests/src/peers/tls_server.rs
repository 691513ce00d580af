//! A certificate for a customer's servers, and small servers behind it.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;

use crate::tools::secret;

/// The server's end of a connection.
pub type Stream = StreamOwned<ServerConnection, TcpStream>;
/// Names with their values.
pub type Fields = BTreeMap<String, String>;

/// A self-signed certificate with its key.
pub struct Certificate {
    dir: tempfile::TempDir,
    /// The certificate in PEM.
    pub pem: String,
}

/// An HTTP request.
pub struct Asked {
    /// The path.
    pub path: String,
    /// The query and the form.
    pub fields: Fields,
    /// The headers, with names in lower case.
    pub headers: Fields,
}

/// An HTTP status, a `Retry-After` unless it is 0, and a body.
pub type Answer = (u16, u64, Value);

/// Reads the query of a URL.
pub fn query_of(url: &str) -> Fields {
    serde_urlencoded::from_str(url.split_once('?').unwrap_or_default().1).expect("any text is a query")
}

impl Certificate {
    /// Makes one for these names.
    pub fn new(names: &[&str]) -> Certificate {
        let made = rcgen::generate_simple_self_signed(Vec::from_iter(names.iter().map(|it| it.to_string())))
            .expect("a key");
        let certificate =
            Certificate { dir: tempfile::tempdir().expect("a directory"), pem: made.cert.pem() };
        let [cert, key] = certificate.files();
        secret(&cert, &certificate.pem);
        secret(&key, &made.signing_key.serialize_pem());
        certificate
    }

    /// Returns the files of certificate and key.
    pub fn files(&self) -> [PathBuf; 2] {
        ["server.crt", "server.key"].map(|name| self.dir.path().join(name))
    }

    /// Returns a node file that trusts it.
    pub fn trusted_in(&self, node_file: &str) -> String {
        node_file.replace("[delivery]\n", &format!("[delivery]\nca = {:?}\n", self.files()[0]))
    }

    /// Runs `session` for each connection to `port` of loopback, until the process ends.
    pub fn serve(&self, port: u16, session: impl Fn(&mut Stream) -> io::Result<()> + Send + Sync + 'static) {
        let [cert, key] = self.files();
        let chain = vec![CertificateDer::from_pem_file(cert).expect("ours")];
        let key = PrivateKeyDer::from_pem_file(key).expect("ours");
        let config = Arc::new(
            ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()
                .expect("the provider has them")
                .with_no_client_auth()
                .with_single_cert(chain, key)
                .expect("they fit"),
        );
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        let session = Arc::new(session);
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let tls = ServerConnection::new(config.clone()).expect("a connection");
                let session = session.clone();
                std::thread::spawn(move || {
                    socket.set_nodelay(true).and_then(|()| session(&mut StreamOwned::new(tls, socket)))
                });
            }
        });
    }

    /// Answers one HTTP request on each connection.
    pub fn serve_http(&self, port: u16, answer: impl Fn(Asked) -> Answer + Send + Sync + 'static) {
        self.serve(port, move |stream| {
            let mut reader = BufReader::new(&mut *stream);
            let head = Vec::from_iter(
                reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
            );
            let target =
                head.first().and_then(|line| line.split(' ').nth(1)).ok_or(io::ErrorKind::UnexpectedEof)?;
            let headers: Fields = head
                .iter()
                .filter_map(|it| it.split_once(": "))
                .map(|(name, value)| (name.to_lowercase(), value.into()))
                .collect();
            let body = io::read_to_string(
                reader.take(headers.get("content-length").and_then(|it| it.parse().ok()).unwrap_or(0)),
            )?;
            let fields = query_of(target).into_iter().chain(query_of(&format!("?{body}"))).collect();
            let (status, wait_s, body) =
                answer(Asked { path: target.split('?').next().unwrap_or_default().into(), fields, headers });
            let body = body.to_string();
            let wait = if wait_s > 0 { format!("Retry-After: {wait_s}\r\n") } else { String::new() };
            stream.write_all(
                format!("HTTP/1.1 {status} Answer\r\n{wait}Content-Length: {}\r\n\r\n{body}", body.len())
                    .as_bytes(),
            )?;
            stream.flush()
        });
    }
}

/// Returns a node file in which customers may name `port` of loopback.
pub fn with_port(node_file: &str, port: u16) -> String {
    node_file.replace("extra_ports = [", &format!("extra_ports = [{port}, "))
}

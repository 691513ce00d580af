//! A scripted LDAPS server, for the replies that real ones do not give on request.

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::tls_server::{Certificate, Stream};
use crate::tools::{free_port, lock};

/// The only password that binds.
pub const PASSWORD: &str = "Reads-Only-4711";

/// Writes the answer to a search with this message id. The first page has id 2. An error hangs up.
type Script = Arc<dyn Fn(u8, &mut Stream) -> io::Result<()> + Send + Sync>;

/// The server, at `relay.example`.
pub struct OddDirectory {
    /// Its port.
    pub port: u16,
    certificate: Certificate,
    script: Arc<Mutex<Script>>,
    binds: Arc<AtomicUsize>,
}

/// Encodes an element of BER.
pub fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    match u8::try_from(content.len()) {
        Ok(length @ ..128) => [&[tag, length], content].concat(),
        _ => [&[tag, 0x84][..], &(content.len() as u32).to_be_bytes(), content].concat(),
    }
}

/// Encodes a message.
pub fn message(id: u8, operation: &[u8]) -> Vec<u8> {
    element(0x30, &[&[2, 1, id], operation].concat())
}

/// Encodes one entry for each address.
pub fn entries(id: u8, addresses: &[String]) -> Vec<u8> {
    let entry = |address: &String| {
        let attribute =
            element(0x30, &[element(4, b"mail"), element(0x31, &element(4, address.as_bytes()))].concat());
        message(id, &element(0x64, &[element(4, b"cn=somebody"), element(0x30, &attribute)].concat()))
    };
    addresses.iter().flat_map(entry).collect()
}

fn result(tag: u8, code: u8) -> Vec<u8> {
    element(tag, &[0x0a, 1, code, 4, 0, 4, 0])
}

/// Encodes the end of a page, with the paging control if there is a `cookie`.
pub fn done(id: u8, code: u8, cookie: Option<&str>) -> Vec<u8> {
    let control = cookie.map(|cookie| {
        let value = element(0x30, &[vec![2, 1, 0], element(4, cookie.as_bytes())].concat());
        element(0xa0, &element(0x30, &[element(4, b"1.2.840.113556.1.4.319"), element(4, &value)].concat()))
    });
    message(id, &[result(0x65, code), control.unwrap_or_default()].concat())
}

fn read_message(stream: &mut Stream) -> io::Result<Vec<u8>> {
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes).map(|()| bytes)
    };
    let length = match usize::from(read(2)?[1]) {
        short @ ..128 => short,
        long => read(long - 128)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)),
    };
    read(length)
}

impl OddDirectory {
    /// Starts it without entries.
    pub fn start() -> OddDirectory {
        OddDirectory::start_at(free_port())
    }

    /// Starts it on this port.
    pub fn start_at(port: u16) -> OddDirectory {
        let script: Script = Arc::new(|id, stream| stream.write_all(&done(id, 0, None)));
        let server = OddDirectory {
            port,
            certificate: Certificate::new(&["relay.example"]),
            script: Arc::new(script.into()),
            binds: Arc::default(),
        };
        let script = server.script.clone();
        let binds = server.binds.clone();
        server.certificate.serve(port, move |stream| {
            let script = lock(&script).clone();
            loop {
                match &read_message(stream)?[2..] {
                    [id, 0x60, rest @ ..] => {
                        binds.fetch_add(1, Ordering::SeqCst);
                        stream.write_all(&message(
                            *id,
                            &result(0x61, if rest.ends_with(PASSWORD.as_bytes()) { 0 } else { 49 }),
                        ))?;
                    }
                    [id, 0x63, ..] => script(*id, stream)?,
                    _ => return Ok(()),
                }
            }
        });
        server
    }

    /// Sets the answers of later connections.
    pub fn set_script(&self, script: impl Fn(u8, &mut Stream) -> io::Result<()> + Send + Sync + 'static) {
        *lock(&self.script) = Arc::new(script);
    }

    /// Serves these addresses in one page.
    pub fn set(&self, addresses: Vec<String>) {
        self.set_script(move |id, stream| {
            stream.write_all(&[entries(id, &addresses), done(id, 0, Some(""))].concat())
        });
    }

    /// Counts the passwords that it was sent.
    pub fn binds(&self) -> usize {
        self.binds.load(Ordering::SeqCst)
    }

    /// Returns the body that adds it as a directory.
    pub fn settings(&self) -> Value {
        json!({
            "kind": "ldap", "server": format!("ldaps://relay.example:{}", self.port), "authority": self.certificate.pem,
            "bind_dn": "cn=reader,o=acme", "password": PASSWORD, "base_dn": "o=acme",
        })
    }
}

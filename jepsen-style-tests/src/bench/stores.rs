//! NATS JetStream and etcd as anchors: three nodes each, written to by as many plain connections as
//! an SMTP load has. They replicate a value, but do not relay mail.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::tools::{free_port, program};

const START_WITHIN: Duration = Duration::from_secs(30);
const REPLY_WITHIN: Duration = Duration::from_secs(10);
const STREAM: &str = r#"{"name":"bench","subjects":["bench"],"storage":"file","num_replicas":3}"#;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Nats,
    Etcd,
}

/// Three running nodes; they are killed with this value.
pub(super) struct Store {
    kind: Kind,
    nodes: Vec<Child>,
    ports: [u16; 3],
}

/// Returns the version of the installed program.
pub(super) fn version(kind: Kind) -> Option<String> {
    let output = Command::new(program(kind.program())?).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    Some(text.lines().next()?.rsplit(' ').next()?.trim_start_matches('v').into())
}

/// True if this version of NATS can sync each write.
pub(super) fn nats_syncs(version: &str) -> bool {
    Vec::from_iter(version.split('.').map_while(|part| part.parse::<u32>().ok())) >= vec![2, 10]
}

impl Kind {
    fn program(self) -> &'static str {
        if self == Kind::Nats { "nats-server" } else { "etcd" }
    }

    /// Prepares node `n`, whose clients come to `port` and whose peers to `peers[n]`.
    fn command(self, dir: &Path, n: usize, port: u16, peers: [u16; 3]) -> io::Result<Command> {
        let mut command = Command::new(program(self.program()).ok_or(io::ErrorKind::NotFound)?);
        let data = dir.join(n.to_string());
        let peer = peers[n];
        if self == Kind::Nats {
            let syncs = version(self).is_some_and(|version| nats_syncs(&version));
            let sync = if syncs { ", sync_interval: always" } else { "" };
            let routes = peers.map(|port| format!("\"nats://127.0.0.1:{port}\"")).join(",");
            let config = format!(
                "server_name: n{n}\nlisten: \"127.0.0.1:{port}\"\njetstream {{ store_dir: {data:?}{sync} }}\n\
                 cluster {{ name: bench, listen: \"127.0.0.1:{peer}\", routes: [{routes}] }}\n"
            );
            std::fs::write(data.with_extension("conf"), config)?;
            command.arg("-c").arg(data.with_extension("conf"));
        } else {
            let all = [0, 1, 2].map(|n| format!("n{n}=http://127.0.0.1:{}", peers[n])).join(",");
            command
                .arg("--data-dir")
                .arg(data)
                .args([format!("--name=n{n}"), format!("--initial-cluster={all}")]);
            command.args(
                ["listen-client", "advertise-client"]
                    .map(|it| format!("--{it}-urls=http://127.0.0.1:{port}")),
            );
            command.args(
                ["listen-peer", "initial-advertise-peer"]
                    .map(|it| format!("--{it}-urls=http://127.0.0.1:{peer}")),
            );
        }
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(command)
    }
}

/// One connection, with a name of its own for replies and keys.
struct Client {
    kind: Kind,
    name: usize,
    stream: BufReader<TcpStream>,
}

impl Client {
    fn connect(store: &Store, name: usize) -> io::Result<Client> {
        let mut stream = TcpStream::connect(("127.0.0.1", store.ports[name % 3]))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_WITHIN))?;
        if store.kind == Kind::Nats {
            write!(stream, "CONNECT {{\"verbose\":false}}\r\nSUB reply.{name} 1\r\n")?;
        }
        Ok(Client { kind: store.kind, name, stream: BufReader::new(stream) })
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        (self.stream.read_line(&mut line)? > 0).then_some(line).ok_or(io::ErrorKind::UnexpectedEof.into())
    }

    /// Sends a NATS request, and checks its reply.
    fn publish(&mut self, subject: &str, value: &str) -> io::Result<()> {
        let request = format!("PUB {subject} reply.{} {}\r\n{value}\r\n", self.name, value.len());
        self.stream.get_mut().write_all(request.as_bytes())?;
        loop {
            match self.line()? {
                line if line.starts_with("PING") => self.stream.get_mut().write_all(b"PONG\r\n")?,
                line if line.starts_with("MSG") => break,
                _ => {}
            }
        }
        let reply = self.line()?;
        if reply.contains("\"error\"") { Err(io::Error::other(reply)) } else { Ok(()) }
    }

    /// Stores `value`, which is valid Base64, and waits for the acknowledgement.
    fn store(&mut self, number: u64, value: &str) -> io::Result<()> {
        if self.kind == Kind::Nats {
            return self.publish("bench", &value[..value.len() / 4 * 3]);
        }
        let body = format!(r#"{{"key":"{number:016}","value":"{value}"}}"#);
        let request =
            format!("POST /v3/kv/put HTTP/1.1\r\nHost: etcd\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        self.stream.get_mut().write_all(request.as_bytes())?;
        let status = self.line()?;
        let mut bytes = 0;
        while let Some((name, value)) = self.line()?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                bytes = value.trim().parse().map_err(io::Error::other)?;
            }
        }
        io::copy(&mut (&mut self.stream).take(bytes), &mut io::sink())?;
        if status.contains(" 200 ") { Ok(()) } else { Err(io::Error::other(status)) }
    }
}

impl Store {
    /// Starts three nodes in `dir`, and waits until each stores a value.
    pub(super) fn start(kind: Kind, dir: &Path) -> io::Result<Store> {
        let ports = [(); 3].map(|()| free_port());
        let peers = [(); 3].map(|()| free_port());
        let mut store = Store { kind, nodes: Vec::new(), ports };
        for (n, port) in ports.into_iter().enumerate() {
            store.nodes.push(kind.command(dir, n, port, peers)?.spawn()?);
        }
        let began = Instant::now();
        let probe = |n: usize| {
            let mut client = Client::connect(&store, n)?;
            client.stream.get_ref().set_read_timeout(Some(Duration::from_secs(1)))?;
            if kind == Kind::Nats {
                client.publish("$JS.API.STREAM.CREATE.bench", STREAM)?;
            }
            client.store(0, "AAAA")
        };
        while let Err(error) = (0..3).try_for_each(probe) {
            if began.elapsed() > START_WITHIN {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(store)
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Child::id).collect()
    }

    /// Stores `count` values of 4 KiB. Returns the rate, and the p99 latency in milliseconds.
    pub(super) fn load(&self, connections: usize, count: u64) -> io::Result<(f64, f64)> {
        let value = "A".repeat(4096usize.div_ceil(3) * 4);
        let next = AtomicU64::new(0);
        let began = Instant::now();
        let client = |name: usize| {
            let mut client = Client::connect(self, name)?;
            let mut latencies = Vec::new();
            while let Some(number) =
                Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < count)
            {
                let sent = Instant::now();
                client.store(number, &value)?;
                latencies.push(sent.elapsed());
            }
            Ok(latencies)
        };
        let mut latencies = std::thread::scope(|scope| {
            let clients = Vec::from_iter((0..connections).map(|name| scope.spawn(move || client(name))));
            let ends =
                clients.into_iter().map(|it| it.join().unwrap_or_else(|_| Err(io::Error::other("panic"))));
            ends.collect::<io::Result<Vec<_>>>()
        })?
        .concat();
        let rate = count as f64 / began.elapsed().as_secs_f64();
        latencies.sort_unstable();
        Ok((rate, latencies[latencies.len() * 99 / 100].as_secs_f64() * 1000.0))
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(|node| drop(node.kill().and_then(|()| node.wait())));
    }
}

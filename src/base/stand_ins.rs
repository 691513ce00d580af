//! Stand-ins for DNS and the scanners, which the simulated network lacks.
//!
//! Each static holds for the whole process, so only a test with a process of its own may set it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use holdfast_authentication::zone::Zone;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// Answers the lookups of senders' TXT records.
pub static SENDERS_ZONE: OnceLock<Zone> = OnceLock::new();

/// Gets the far end of each connection to a scanner.
pub static SCANNER: OnceLock<fn(DuplexStream)> = OnceLock::new();

/// The simulated name server. It reads a name on one line, and answers with its addresses.
pub const NAME_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 3, 1)), 53);

/// Where it takes the questions about `com`, which its cache cannot answer.
pub const TOP_LEVEL_ZONE: SocketAddr = SocketAddr::new(NAME_SERVER.ip(), 54);
/// Where it takes those about the destinations' hosts.
pub const HOSTS_ZONE: SocketAddr = SocketAddr::new(NAME_SERVER.ip(), 55);

/// Time after which a lookup fails: hickory's three tries of five seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Asks [`NAME_SERVER`] over the simulated network.
pub(crate) async fn look_up(name: &str) -> Result<Vec<IpAddr>, String> {
    let ask = async {
        let server = match name {
            "." => NAME_SERVER,
            _ if name.ends_with(".com.") => TOP_LEVEL_ZONE,
            _ => HOSTS_ZONE,
        };
        let mut stream = holdfast_cluster::net::connect_from(None, server).await?;
        stream.write_all(format!("{name}\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.map(|_| answer)
    };
    let answer = tokio::time::timeout(LOOKUP_TIMEOUT, ask).await.map_err(|_| "no answer in time")?;
    Ok(answer.map_err(|error| error.to_string())?.lines().filter_map(|it| it.parse().ok()).collect())
}

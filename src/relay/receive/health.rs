//! The health port for load balancers: `/live` (the process runs), `/ready` (it takes mail) and
//! `/listed` (its fleet sends senders to it).
//!
//! The port speaks plain HTTP to anybody and reveals nothing else. It answers before the node has
//! joined its cluster, so that a supervisor does not kill a slow start.
//!
//! A PROXY header before the request is skipped, whoever sends it: no answer depends on the client.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::PendingHandshakes;
use holdfast_cluster::net::{Listener, Stream};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::not_accepting::{Listed, NotAccepting, Readiness};
use super::proxy;
use crate::http::responder::{Response, respond};

/// Concurrent requests; one more replaces the oldest.
const REQUESTS_MAX: usize = 256;
/// Time for a client to send its request and read the answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes within which the request line must end.
const LINE_BYTES_MAX: usize = 512;
/// Bytes after the request line that are discarded. Unread ones would reset the connection.
const REST_BYTES_MAX: u64 = 32 << 10;

/// Serves the health port. The node counts as starting until `readiness` is set.
pub async fn run(listener: Listener, readiness: Arc<OnceLock<Readiness>>) {
    let requests = PendingHandshakes::new(REQUESTS_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (readiness, slot) = (readiness.clone(), requests.enter());
        tokio::spawn(async move {
            let why_not = || readiness.get().map_or(Some(NotAccepting::Starting), Readiness::why_not_ready);
            let listed = readiness.get().map_or(Listed::Undecided, |it| *it.listed.get());
            // A failed or slow client gets no answer.
            drop(slot.complete(timeout(REQUEST_TIMEOUT, serve(stream, listed, why_not))).await);
        });
    }
}

async fn serve(
    stream: Stream,
    listed: Listed,
    why_not: impl Fn() -> Option<NotAccepting>,
) -> std::io::Result<()> {
    let mut stream = BufReader::with_capacity(LINE_BYTES_MAX, stream);
    let line = request_line(&mut stream).await?;
    stream.write_all(answer(&line, listed, why_not).as_bytes()).await?;
    stream.shutdown().await?;
    tokio::io::copy_buf(&mut stream.take(REST_BYTES_MAX), &mut tokio::io::sink()).await.map(drop)
}

/// Reads the request line, after any PROXY header.
async fn request_line(stream: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<String> {
    let mut line = read_line(stream).await?;
    if proxy::begins_header(&line) {
        let mut whole = line.as_slice().chain(&mut *stream);
        proxy::read_header(&mut whole).await.map_err(std::io::Error::other)?;
        line = read_line(stream).await?;
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<Vec<u8>> {
    let mut line = Vec::new();
    stream.take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).await?;
    match line.ends_with(b"\n") || line.len() == LINE_BYTES_MAX {
        true => Ok(line),
        false => Err(std::io::ErrorKind::UnexpectedEof.into()),
    }
}

fn answer(request: &str, listed: Listed, why_not: impl Fn() -> Option<NotAccepting>) -> String {
    respond(request, |path| match (path, listed) {
        ("/live", _) => Response::line("200 OK", "alive"),
        ("/listed", Listed::Yes) => Response::line("200 OK", "listed"),
        ("/listed", Listed::No) => Response::line("503 Service Unavailable", "not listed"),
        ("/listed", Listed::Off) => {
            Response::line("404 Not Found", "needs a fleet, and [fleet] probe = true")
        }
        ("/ready", _) | ("/listed", Listed::Undecided) => match why_not() {
            None => Response::line("200 OK", "takes mail"),
            Some(why) => Response::line("503 Service Unavailable", String::from(why)),
        },
        _ => Response::line("404 Not Found", "/live and /ready"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alive_is_not_ready() {
        let first = |request: &str, why: Option<&str>| {
            answer(request, Listed::Off, || why.map(|why| why.to_string().into()))
                .lines()
                .next()
                .unwrap()
                .to_string()
        };
        assert_eq!(first("GET /live HTTP/1.1\r", Some("no quorum")), "HTTP/1.1 200 OK");
        assert_eq!(first("GET /ready HTTP/1.1\r", None), "HTTP/1.1 200 OK");
        assert_eq!(first("GET /ready HTTP/1.1\r", Some("no quorum")), "HTTP/1.1 503 Service Unavailable");
        assert_eq!(first("GET / HTTP/1.1", None), "HTTP/1.1 404 Not Found");
        assert_eq!(first("EHLO x", None), "HTTP/1.1 405 Method Not Allowed");
        assert!(
            answer("GET /ready", Listed::Off, || Some("no room".to_string().into()))
                .ends_with("Content-Length: 8\r\nConnection: close\r\n\r\nno room\n")
        );
        assert!(answer("HEAD /live", Listed::Off, || None).ends_with("\r\n\r\n"));
    }

    #[test]
    fn listed_follows_the_choice_or_else_readiness() {
        let code = |listed, why: Option<NotAccepting>| {
            answer("GET /listed", listed, || why.clone())[9..12].to_owned()
        };
        let all = [Listed::Yes, Listed::No, Listed::Undecided, Listed::Off];
        assert_eq!(all.map(|it| code(it, None)), ["200", "503", "200", "404"]);
        assert_eq!(all.map(|it| code(it, Some(NotAccepting::NoQuorum))), ["200", "503", "503", "404"]);
    }
}

//! What a load balancer asks: whether this node lives (`/live`), and whether it takes mail (`/ready`). Plain HTTP to anybody who reaches the address, which
//! hears nothing else. It is answered before the node has a part in its cluster, which may take long: whoever watches over it is not to end it for that.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::PendingHandshakes;
use holdfast_cluster::net::{Listener, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::intake::Intake;
use super::limits::admission::Admission;
use super::listener::SessionLimits;
use crate::reloadable::Reloadable;

/// Those who ask at the same time: one more takes the place of the oldest.
const REQUESTS_MAX: usize = 256;
/// How long one may take to ask and to listen.
const PATIENCE: Duration = Duration::from_secs(5);
/// The first line of a request is within so many octets; nobody reads the rest.
const REQUEST_BYTES_MAX: usize = 512;

/// What a node needs to take mail.
pub struct Readiness {
    /// Whether it could be acknowledged.
    pub intake: Arc<Intake>,
    /// Whether clients are let in.
    pub gate: Arc<Admission>,
    /// Whether there is room for them.
    pub limits: Arc<SessionLimits>,
    /// What others know of it.
    pub outlook: Arc<Reloadable<Option<String>>>,
}

impl Readiness {
    /// Why it takes none, if so.
    fn why_not(&self) -> Option<String> {
        let closed = self.gate.entry().why_not().map(String::from);
        let why = closed.or_else(|| self.intake.not_accepting().map(|(why, _)| why));
        let why = why.or_else(|| self.outlook.get().as_ref().clone());
        why.or_else(|| self.limits.are_exhausted().then(|| "too many sessions".into()))
    }
}

/// Answers until the node has ended. It takes no mail before all that it needs is there.
pub async fn run(listener: Listener, readiness: Arc<OnceLock<Readiness>>) {
    let askers = PendingHandshakes::new(REQUESTS_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (readiness, asker) = (readiness.clone(), askers.enter());
        tokio::spawn(async move {
            let why_not = || readiness.get().map_or(Some("starting".into()), Readiness::why_not);
            // Who does not listen hears nothing.
            drop(asker.complete(timeout(PATIENCE, serve(stream, why_not))).await);
        });
    }
}

async fn serve(mut stream: Stream, why_not: impl Fn() -> Option<String>) -> std::io::Result<()> {
    let mut request = Vec::with_capacity(REQUEST_BYTES_MAX);
    while !request.contains(&b'\n') && request.len() < REQUEST_BYTES_MAX {
        if stream.read_buf(&mut request).await? == 0 {
            return Ok(());
        }
    }
    let line = request.split(|b| *b == b'\n').next().unwrap_or_default();
    stream.write_all(answer(&String::from_utf8_lossy(line), why_not).as_bytes()).await?;
    stream.shutdown().await
}

fn answer(request: &str, why_not: impl Fn() -> Option<String>) -> String {
    let mut words = request.split_whitespace();
    let (status, text) = match (words.next(), words.next()) {
        (Some("GET" | "HEAD"), Some("/live")) => ("200 OK", "alive".to_string()),
        (Some("GET" | "HEAD"), Some("/ready")) => match why_not() {
            None => ("200 OK", "takes mail".into()),
            Some(why) => ("503 Service Unavailable", why),
        },
        (Some("GET" | "HEAD"), _) => ("404 Not Found", "/live and /ready".into()),
        _ => ("405 Method Not Allowed", "GET".into()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        text.len() + 1
    );
    if request.starts_with("HEAD") { head } else { format!("{head}{text}\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alive_is_not_ready() {
        let first = |request: &str, why: Option<&str>| {
            answer(request, || why.map(Into::into)).lines().next().unwrap().to_string()
        };
        assert_eq!(first("GET /live HTTP/1.1\r", Some("no quorum")), "HTTP/1.1 200 OK");
        assert_eq!(first("GET /ready HTTP/1.1\r", None), "HTTP/1.1 200 OK");
        assert_eq!(first("GET /ready HTTP/1.1\r", Some("no quorum")), "HTTP/1.1 503 Service Unavailable");
        assert_eq!(first("GET / HTTP/1.1", None), "HTTP/1.1 404 Not Found");
        assert_eq!(first("EHLO x", None), "HTTP/1.1 405 Method Not Allowed");
        assert!(
            answer("GET /ready", || Some("no room".into()))
                .ends_with("Content-Length: 8\r\nConnection: close\r\n\r\nno room\n")
        );
        assert!(answer("HEAD /live", || None).ends_with("\r\n\r\n"));
    }
}

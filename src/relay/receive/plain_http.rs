//! A port that answers anybody in plain HTTP, from the first line of each request.
//!
//! A PROXY header before the request is skipped, whoever sends it: no answer depends on the client.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::PendingHandshakes;
use holdfast_cluster::net::{Listener, Stream};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::proxy;

/// Concurrent requests; one more replaces the oldest.
const REQUESTS_MAX: usize = 256;
/// Time for a client to send its request and read the answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes within which the request line must end.
const LINE_BYTES_MAX: usize = 512;
/// Bytes after the request line that are discarded. Unread ones would reset the connection.
const REST_BYTES_MAX: u64 = 32 << 10;

/// Returns the whole response to a request line.
pub type Answer = Arc<dyn Fn(&str) -> String + Send + Sync>;

/// Serves the port. Never ends.
pub async fn run(listener: Listener, answer: Answer) {
    let requests = PendingHandshakes::new(REQUESTS_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let answer = answer.clone();
        let slot = requests.enter();
        tokio::spawn(async move {
            // A failed or slow client gets no answer.
            drop(slot.complete(timeout(REQUEST_TIMEOUT, serve(stream, answer))).await);
        });
    }
}

async fn serve(stream: Stream, answer: Answer) -> std::io::Result<()> {
    let mut stream = BufReader::with_capacity(LINE_BYTES_MAX, stream);
    let line = request_line(&mut stream).await?;
    stream.write_all(answer(&line).as_bytes()).await?;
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
    if line.ends_with(b"\n") || line.len() == LINE_BYTES_MAX {
        Ok(line)
    } else {
        Err(std::io::ErrorKind::UnexpectedEof.into())
    }
}

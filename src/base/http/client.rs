//! Makes one request over a connection that the caller has opened.

use std::error::Error;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends `request` and reads the response. Its body is not read if `answer_bytes_max` is 0.
/// The caller bounds the time.
///
/// # Errors
/// If the connection fails, or the body is longer than `answer_bytes_max`.
pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<impl Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + 'static>,
    answer_bytes_max: usize,
) -> anyhow::Result<Response<Bytes>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let ask = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        if answer_bytes_max == 0 {
            return Ok(Response::from_parts(head, Bytes::new()));
        }
        let body = Limited::new(body, answer_bytes_max).collect().await;
        let body = body.map_err(|e| anyhow::anyhow!("{e}"))?.to_bytes();
        Ok(Response::from_parts(head, body))
    };
    let mut ask = std::pin::pin!(ask);
    tokio::select! {
        answer = &mut ask => answer,
        // Many hosts end TLS without close_notify, so the response may be whole despite an error.
        ended = connection => {
            let answer = ask.await;
            answer.or_else(|why| ended.map_err(anyhow::Error::from).and(Err(why)))
        }
    }
}

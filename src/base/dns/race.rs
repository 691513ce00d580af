//! Asks all name servers at once, each through a pool of its own, and takes the first answer.
//!
//! One pool of hickory 0.26 cannot do that for an answer that needs TCP. It waits for the other
//! server's UDP reply first, and gives up if that is truncated too (its issue 3963).

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, FuturesUnordered};
use hickory_resolver::NameServerPool;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::xfer::FirstAnswer;
use hickory_resolver::net::{DnsError, DnsHandle, NetError};
use hickory_resolver::proto::op::{DnsRequest, DnsResponse};

/// One pool for each name server.
#[derive(Clone)]
pub(super) struct Race(pub(super) Arc<[NameServerPool<TokioRuntimeProvider>]>);

impl DnsHandle for Race {
    type Response = BoxStream<'static, Result<DnsResponse, NetError>>;
    type Runtime = TokioRuntimeProvider;

    fn send(&self, request: DnsRequest) -> Self::Response {
        let queries = Vec::from_iter(self.0.iter().map(|pool| pool.send(request.clone()).first_answer()));
        stream::once(first_answer(queries)).boxed()
    }
}

/// Returns the first records or denial of `queries`. If all fail, a server's own error comes before silence.
pub(super) async fn first_answer<T>(
    queries: impl IntoIterator<Item = impl Future<Output = Result<T, NetError>>>,
) -> Result<T, NetError> {
    let mut queries = FuturesUnordered::from_iter(queries);
    let mut failure = NetError::NoConnections;
    while let Some(result) = queries.next().await {
        match result {
            Ok(_) | Err(NetError::Dns(DnsError::NoRecordsFound(_))) => return result,
            Err(_) if matches!(failure, NetError::Dns(_)) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

//! What would become of mail for a domain now, found out without sending any: where it goes, what TLS its hosts get, and whether they answer.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ProposeError;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::admin::api::RequestError;
use crate::admin::server::{Operations, failed};
use crate::clock;
use crate::deliver::client::connection::{ConnectionError, Dialer};
use crate::deliver::host::next_hop::target;
use crate::deliver::host::resolve::{Host, Hosts, RejectedHost, ResolveError};
use crate::deliver::host::selection::HostAttempts;
use crate::deliver::tls::requirement::trust_word;
use crate::queue::command::TlsMin;
use crate::queue::message::{Recipient, TlsRequest};
use crate::smtp::address::Mailbox;
use crate::sync::lock;

/// How long a host is waited for: longer than a connection or a handshake takes that comes to nothing, after which mail may go in the clear; and less
/// than an operator's command waits for a line.
const PATIENCE: Duration = Duration::from_secs(50);

impl Operations {
    /// Tells of each host that mail for a domain would try, in order, and last the verdict. All are tried to which this relay is not preferred, though mail
    /// goes to the first that is good.
    pub(crate) async fn check_route(
        &self,
        domain: &str,
        tell: &mpsc::Sender<Value>,
    ) -> Result<(), RequestError> {
        let gone = |_| failed("the operator has gone");
        // It delivers, from its own addresses.
        if self.cluster.leading().is_none() {
            return Err(crate::admin::server::not_done(&ProposeError::NotTaken));
        }
        let mailbox = Mailbox::parse_international(&format!("postmaster@{domain}"));
        let mailbox = mailbox.map_err(|_| failed(&format!("`{domain}` is no domain")))?;
        let found = {
            let queue = lock(&self.queue);
            let route = queue.route(mailbox.domain()).map(|(name, _)| name.to_string());
            target(&queue, &Recipient::new(mailbox.clone(), true), TlsRequest::None)
                .map(|target| (route, target))
        };
        let Some((route, target)) = found else {
            let why = "its route was removed, and its mail is held";
            return tell.send(json!({ "domain": domain, "verdict": "held", "why": why })).await.map_err(gone);
        };
        let setup = self.delivery.setup();
        let found = setup.resolve.hosts(&target).await;
        let Hosts { hosts, refused, last } =
            found.unwrap_or_else(|why| Hosts { hosts: Vec::new(), refused: Vec::new(), last: Some(why) });
        let mut tried = HostAttempts::new(&refused, last);
        for RejectedHost { name, why, .. } in refused {
            tell.send(json!({ "host": name, "why": why })).await.map_err(gone)?;
        }
        let mut is_good = false;
        let comes_back = "this relay is preferred to it, or as much: mail would come back";
        for host in hosts {
            if tried.is_worse_than_self(&host) {
                tell.send(json!({ "host": host.name, "why": comes_back })).await.map_err(gone)?;
                continue;
            }
            let (mut item, broken) = self.try_host(&host, target.tls_min).await;
            match broken {
                None if tried.answers(&host) => is_good = true,
                None => item["why"] = comes_back.into(),
                Some(why) => tried.fails(&host, why),
            }
            tell.send(item).await.map_err(gone)?;
        }
        let (verdict, why) = match tried.verdict(&target, &lock(&self.queue)) {
            _ if is_good => ("good", None),
            ResolveError::Failed(why) => ("returned", Some(why)),
            ResolveError::Temporary(why) => ("waits", Some(why)),
        };
        let item = json!({
            "domain": mailbox.domain(), "route": route, "destination": target.key, "verdict": verdict, "why": why,
        });
        tell.send(item).await.map_err(gone)
    }

    /// Connects, greets, encrypts as mail would, and says goodbye. Why the host is not good, if it is not.
    async fn try_host(&self, host: &Host, oldest: TlsMin) -> (Value, Option<ConnectionError>) {
        let began = clock::now();
        // What failed some minutes ago may be mended.
        let dialer = Dialer { quirks: Arc::default(), ..self.delivery.setup().dialer.clone() };
        let opened = timeout(PATIENCE, dialer.open(host, oldest, Duration::MAX)).await;
        let opened = opened.unwrap_or_else(|_| {
            Err(ConnectionError(format!("4.4.2 no answer within {} s", PATIENCE.as_secs())))
        });
        let took_ms = clock::now().duration_since(began).as_millis() as u64;
        let mut item = json!({
            "host": host.name, "address": host.address.to_string(), "wants": host.need.to_string(),
            "grounds": &*host.grounds, "took_ms": took_ms,
        });
        match opened {
            Ok(connection) => {
                item["tls"] = connection.tls.clone().into();
                item["why_clear"] = connection.why_clear.clone().into();
                item["trust"] =
                    connection.tls.as_ref().map(|_| trust_word(&host.need, host.is_proven)).into();
                connection.quit().await;
                (item, None)
            }
            Err(why) => {
                item["why"] = why.0.clone().into();
                (item, Some(why))
            }
        }
    }
}

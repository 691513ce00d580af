//! Takes a detour's hosts from the other datacenter, if this one cannot resolve them.
//!
//! Our own answer goes first, because the hosts file or an internal zone may be known only here.
//! Only we can find that a domain does not exist, so no other datacenter can cause a bounce.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::candidate::{Hosts, ResolveError, is_unresolved};

/// Time for our own name servers alone.
const HEAD_START: Duration = Duration::from_secs(2);

/// Returns the answer from `here`. If that is late or a DNS failure, hosts from `there` take its place.
pub(crate) async fn here_or_there(
    here: impl Future<Output = Result<Hosts, ResolveError>>,
    there: impl Future<Output = Option<Hosts>>,
) -> Result<Hosts, ResolveError> {
    let mut here = pin!(here);
    let early = tokio::time::timeout(HEAD_START, &mut here).await.ok();
    let mut there = pin!(there);
    let own = match early {
        Some(own) => own,
        None => match select(here, &mut there).await {
            Either::Left((own, _)) => own,
            Either::Right((Some(hosts), _)) => return Ok(hosts),
            Either::Right((None, here)) => return here.await,
        },
    };
    if is_unresolved(&own)
        && let Some(hosts) = there.await
    {
        return Ok(hosts);
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deliver::diagnostic::Diagnostic;

    #[tokio::test(start_paused = true)]
    async fn the_other_datacenter_answers_only_where_we_cannot() {
        let failure = |text: &str| Err(ResolveError::after(None, Diagnostic::parse(text.into())));
        let theirs = Ok(Hosts::default());
        let servfail = failure("4.4.3 no answer");
        let no_domain = failure("5.1.2 no such domain");
        for (own, own_s, has_theirs, their_s, expected) in [
            (&no_domain, 1, true, 0, &no_domain),
            (&no_domain, 4, true, 9, &no_domain),
            (&no_domain, 9, false, 0, &no_domain),
            (&servfail, 0, true, 1, &theirs),
            (&servfail, 4, true, 9, &theirs),
            (&servfail, 20, true, 1, &theirs),
            (&servfail, 0, false, 1, &servfail),
        ] {
            let here = async {
                tokio::time::sleep(Duration::from_secs(own_s)).await;
                own.clone()
            };
            let there = async {
                tokio::time::sleep(Duration::from_secs(their_s)).await;
                has_theirs.then(Hosts::default)
            };
            assert_eq!(here_or_there(here, there).await, *expected, "{own:?} after {own_s} s");
        }
    }
}

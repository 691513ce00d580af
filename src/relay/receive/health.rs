//! The health port for load balancers: `/live` (the process runs), `/ready` (it takes mail) and
//! `/listed` (its fleet sends senders to it).
//!
//! The port speaks plain HTTP to anybody and reveals nothing else. It answers before the node has
//! joined its cluster, so that a supervisor does not kill a slow start.
//!
//! `/ready` stays at 200 while untrusted clients get 421 for lack of sessions. Otherwise they could
//! make a load balancer take the node away from trusted clients.
//!
//! A leader that no quorum answers for one lease logs a warning, and answers `/ready` with 503
//! `no quorum`. Its metrics `leading`, `has_leader` and `accepting` fall to 0, and its status shows
//! a follower without a leader. Its clients see only a delay, until it refuses MAIL after 10 s.

use std::sync::{Arc, OnceLock};

use holdfast_base::http::responder::{Response, respond};
use holdfast_cluster::net::Listener;

use super::not_accepting::{Listed, NotAccepting, Readiness};
use super::plain_http;

/// Serves the health port. The node counts as starting until `readiness` is set.
pub async fn run(listener: Listener, readiness: Arc<OnceLock<Readiness>>) {
    let answer_now = move |request: &str| {
        let why_not = || readiness.get().map_or(Some(NotAccepting::Starting), Readiness::why_not_ready);
        answer(request, readiness.get().map_or(Listed::Undecided, |it| *it.listed.get()), why_not)
    };
    plain_http::run(listener, Arc::new(answer_now)).await;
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

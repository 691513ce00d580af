//! Pure. Parses argument values that several commands take.

use anyhow::Context;

use crate::config::Span;

/// Parses a duration such as `15d` into milliseconds.
pub(super) fn span_ms(text: &str) -> anyhow::Result<u64> {
    Span::parse(text)
        .map(Span::ms)
        .with_context(|| format!("`{text}` is not of the form 10s, 5m, 12h or 15d"))
}

/// Parses `HOST`, `HOST:PORT`, `[V6]` or `[V6]:PORT`.
pub(super) fn host_and_port(text: &str) -> anyhow::Result<(String, Option<u16>)> {
    let bad = || format!("`{text}` is not HOST[:PORT] or [IPV6][:PORT]");
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']').with_context(bad)?;
            host.parse::<std::net::Ipv6Addr>().with_context(bad)?;
            (host, if port.is_empty() { None } else { Some(port.strip_prefix(':').with_context(bad)?) })
        }
        None => text.rsplit_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let host_is_good = host.parse::<std::net::IpAddr>().is_ok() || crate::smtp::address::is_domain(host);
    if !host_is_good {
        anyhow::bail!(bad());
    }
    let port = port.map(|port| port.parse::<u16>().ok().filter(|port| *port > 0).with_context(bad));
    Ok((host.into(), port.transpose()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_of_routes() {
        let of = host_and_port;
        assert_eq!(of("mx.example.org").unwrap(), ("mx.example.org".into(), None));
        assert_eq!(of("127.0.0.1:2525").unwrap(), ("127.0.0.1".into(), Some(2525)));
        assert_eq!(of("[2001:db8::1]:25").unwrap(), ("2001:db8::1".into(), Some(25)));
        assert_eq!(of("[2001:db8::1]").unwrap(), ("2001:db8::1".into(), None));
        for bad in ["", "a b", "host:0", "host:x", "[::1", "[x]:25"] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}

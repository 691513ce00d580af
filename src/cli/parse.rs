//! Pure. Parses argument values.

use std::net::Ipv6Addr;
use std::num::NonZeroU32;

use anyhow::Context;
use holdfast_control::operations::routes::ascii_name;
use holdfast_control::operations::settings_patch::Limit;
use holdfast_relay::config::{Size, Span};

/// Parses a duration such as `15d` into milliseconds.
pub(super) fn span_ms(text: &str) -> anyhow::Result<u64> {
    Span::parse(text)
        .map(Span::ms)
        .with_context(|| format!("`{text}` is not of the form 10s, 5m, 12h or 15d"))
}

/// Parses a size such as `10MiB` into bytes. `10M` and `10mb` mean the same.
pub(super) fn size_bytes(text: &str) -> anyhow::Result<u64> {
    let upper = text.replace(' ', "").to_ascii_uppercase();
    let short = upper.strip_suffix("IB").or(upper.strip_suffix('B')).unwrap_or(&upper);
    let size = Size::parse(short).or_else(|| Size::parse(&format!("{short}iB")));
    size.map(|size| size.0).with_context(|| format!("`{text}` is not of the form 500, 64KiB or 10MiB"))
}

/// Parses `HOST`, `HOST:PORT`, `[V6]` or `[V6]:PORT`.
pub(super) fn host_and_port(text: &str) -> anyhow::Result<(String, Option<u16>)> {
    let bad = || format!("`{text}` is not HOST[:PORT] or [IPV6][:PORT]");
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']').with_context(bad)?;
            host.parse::<Ipv6Addr>().with_context(bad)?;
            (host, if port.is_empty() { None } else { Some(port.strip_prefix(':').with_context(bad)?) })
        }
        None => text.rsplit_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let host_is_good =
        host.parse::<std::net::IpAddr>().is_ok() || holdfast_core::smtp::address::is_domain(host);
    if !host_is_good {
        anyhow::bail!(bad());
    }
    let port = port.map(|port| port.parse::<u16>().ok().filter(|port| *port > 0).with_context(bad));
    Ok((host.into(), port.transpose()?))
}

/// Parses a host of a route into its stored form. Any host may stand in brackets, as in Postfix.
pub(super) fn route_host(typed: &str) -> anyhow::Result<(String, Option<u16>)> {
    let text = typed.trim().to_ascii_lowercase();
    let host = |text: &str| {
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        let address = bare.strip_prefix("ipv6:").unwrap_or(bare);
        match address.parse::<Ipv6Addr>() {
            Ok(_) => Some(address.to_owned()),
            Err(_) => ascii_name(bare).filter(|name| !name.starts_with('[')),
        }
    };
    // The port is tried first, because `route list` prints IPv6 addresses without brackets.
    let with_port = text.rsplit_once(':').and_then(|(name, port)| {
        let port = match port {
            "lmtp" => 24,
            "smtp" => 25,
            "smtps" | "submissions" => 465,
            "submission" => 587,
            number => number.parse().ok().filter(|port| *port > 0)?,
        };
        Some((host(name)?, Some(port)))
    });
    with_port.or_else(|| Some((host(&text)?, None))).with_context(|| {
        format!("`{typed}` is not HOST[:PORT], such as mail.example.org:2525 or [2001:db8::1]:25")
    })
}

/// Parses a positive number or `default`.
pub(super) fn count_limit(text: &str) -> Result<Limit, &'static str> {
    match text {
        "default" => Ok(Limit::Default),
        _ => text.parse().map(Limit::Max).map_err(|_| "use a whole number from 1, or `default`"),
    }
}

/// Parses `default`, or a rate such as `10/s` into messages an hour. A bare number is per second.
pub(super) fn rate_limit(text: &str) -> Result<Limit, &'static str> {
    const REMEDY: &str = "use a rate from 1/h to 1000000/s, such as 10/s or 30/m, or `default`";
    if text == "default" {
        return Ok(Limit::Default);
    }
    let (number, unit) = text.split_once('/').unwrap_or((text, "s"));
    let units_per_hour = match unit {
        "s" | "sec" | "second" => 3600.0,
        "m" | "min" | "minute" => 60.0,
        "h" | "hour" => 1.0,
        _ => return Err(REMEDY),
    };
    let hourly = number.parse::<f64>().map_err(|_| REMEDY)? * units_per_hour;
    let is_in_range = (1.0..=3.6e9).contains(&hourly);
    NonZeroU32::new(hourly.round() as u32).filter(|_| is_in_range).map(Limit::Max).ok_or(REMEDY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_of_routes() {
        for (typed, host, port) in [
            ("Mail.Example.ORG.", "mail.example.org", None),
            (" [mail.example.org]:25", "mail.example.org", Some(25)),
            ("[mail.example.org.]:submission", "mail.example.org", Some(587)),
            ("B\u{dc}cher.example:26", "xn--bcher-kva.example", Some(26)),
            ("[192.0.2.1]", "192.0.2.1", None),
            ("[2001:db8::1:25]", "2001:db8::1:25", None),
            ("[IPv6:2001:DB8::1]:25", "2001:db8::1", Some(25)),
            ("2001:db8::1:25", "2001:db8::1", Some(25)),
            ("2001:db8::1", "2001:db8::1", None),
        ] {
            assert_eq!(route_host(typed).unwrap(), (host.into(), port), "{typed}");
        }
        for bad in ["", ".", "[]", "a b", "a..", "a:0", "a:x", "a:65536", "[::1", "[a]25", "[[192.0.2.1]]"] {
            assert!(route_host(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn rates_of_routes() {
        for (typed, hourly) in [("10/s", 36_000), ("2", 7200), ("0.5", 1800), ("30/min", 1800), ("1/h", 1)] {
            assert_eq!(rate_limit(typed), Ok(Limit::Max(NonZeroU32::new(hourly).unwrap())), "{typed}");
        }
        for bad in ["", "0", "-1", "0.6/h", "nan", "inf", "1000001", "5/d", "/s"] {
            assert!(rate_limit(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn addresses_of_nodes() {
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

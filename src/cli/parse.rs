//! Pure. Parses argument values.

use std::num::NonZeroU32;

use anyhow::Context;
use holdfast_base::config::{Size, Span, host};
use holdfast_control::operations::settings_patch::Limit;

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

/// Parses a host into its stored form, with its port if one is named.
pub(super) fn route_host(typed: &str) -> anyhow::Result<(String, Option<u16>)> {
    host::parse(typed).with_context(|| {
        format!("`{typed}` is not HOST[:PORT], such as mail.example.org:2525 or [2001:db8::1]:25")
    })
}

/// Parses a host that needs a port, into the form that sockets take.
pub(super) fn socket_text(typed: &str) -> anyhow::Result<String> {
    let (name, port) = route_host(typed)?;
    Ok(host::text(&name, port.with_context(|| format!("`{typed}` has no port: write HOST:PORT"))?))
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
        assert_eq!(socket_text("[Node.example.org.]:2525").unwrap(), "node.example.org:2525");
        assert_eq!(socket_text("[2001:db8::1]:smtp").unwrap(), "[2001:db8::1]:25");
        for bad in ["", "host", "host:0", "[::1]"] {
            assert!(socket_text(bad).is_err(), "{bad}");
        }
    }
}

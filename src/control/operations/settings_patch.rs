//! Pure. A change to a domain's settings, its merge, and the checks on the result.
//!
//! The command line, the file of `apply` and the admin port all use this type.

use std::num::NonZeroU32;

use holdfast_base::config::check::LIFETIME_MAX_MS;
use holdfast_base::tls::certificate::parse_key_digest;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::NamedValues;
use holdfast_core::queue::tables::routes::{Protocol, RouteLimits, TlsMin, TlsPolicy};
use holdfast_core::queue::tagged::Tags;
use holdfast_tenancy::alias;
use serde::{Deserialize, Serialize};

/// Pinned keys of one route: the current and the next key of several hosts.
const PINS_MAX: usize = 16;
const SMTP_PORT: u16 = 25;
const LMTP_PORT: u16 = 24;

/// The settings to change. `None` keeps a current value. The keys are part of the admin protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingsPatch {
    /// Starts from the defaults instead of the current route.
    pub replace: bool,
    /// Hosts in order; empty for the domain's MX. A missing port is the protocol's default.
    #[serde(rename = "to")]
    pub hosts: Option<Vec<(String, Option<u16>)>>,
    /// Name of the TLS policy.
    pub tls: Option<String>,
    /// The oldest TLS version.
    pub tls_min: Option<TlsMin>,
    /// The lifetime of waiting mail.
    pub lifetime: Option<RouteLifetime>,
    /// SHA-256 digests of all pinned keys, in hexadecimal; empty for no pinning.
    pub pins: Option<Vec<String>>,
    /// The protocol of the hosts.
    pub protocol: Option<Protocol>,
    /// Greylisting of untrusted clients.
    pub greylist: Option<bool>,
    /// The limits on delivery. Left out if none is named, because older nodes refuse the field.
    #[serde(skip_serializing_if = "LimitsUpdate::is_empty")]
    pub limits: LimitsUpdate,
    /// All other settings; see [`DomainSettings::NAMED`]. An unknown name is refused in the merge.
    #[serde(flatten)]
    pub named: NamedValues,
}

/// The [`RouteLimits`] to change. `None` keeps a limit's current value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsUpdate {
    /// Concurrent connections.
    pub connections: Option<Limit>,
    /// Messages on one connection.
    pub messages_per_connection: Option<Limit>,
    /// Messages in an hour.
    pub messages_per_hour: Option<Limit>,
}

/// The new value of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// The route sets no limit.
    Default,
    /// The route's own limit.
    Max(NonZeroU32),
}

impl LimitsUpdate {
    /// True if no limit is named.
    pub fn is_empty(&self) -> bool {
        *self == LimitsUpdate::default()
    }

    fn apply(self, kept: RouteLimits) -> RouteLimits {
        let merge = |named, kept| match named {
            Some(Limit::Max(max)) => Some(max),
            Some(Limit::Default) => None,
            None => kept,
        };
        RouteLimits {
            connections: merge(self.connections, kept.connections),
            messages_per_connection: merge(self.messages_per_connection, kept.messages_per_connection),
            messages_per_hour: merge(self.messages_per_hour, kept.messages_per_hour),
        }
    }
}

/// The time that a route's mail may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteLifetime {
    /// The value of `[queue] lifetime`.
    Default,
    /// The route's own lifetime in milliseconds.
    Ms(u64),
}

/// The reason why an update gives no usable route. Each text names the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRoute {
    /// A value cannot be read.
    #[error("{0}")]
    Value(String),
    /// The update names no hosts, and there are none to keep.
    #[error("a new, held or replaced route needs --to or --mx")]
    NoDestination,
    /// The update gives an alias a setting of its own.
    #[error(
        "an alias has no settings of its own: change those of its main domain, or end it with --alias-of ''"
    )]
    Alias,
    /// The route has more pinned keys than allowed.
    #[error("{0} pinned keys: at most {PINS_MAX}")]
    TooManyPins(usize),
    /// The lifetime is out of range.
    #[error("a lifetime of 0 would have all mail returned at once, and 3650d is the longest")]
    Lifetime,
    /// The update pins keys that would never be checked.
    #[error("a pinned key needs --tls verify and --to")]
    UnusedPins,
    /// The route's current pinned keys would no longer be checked.
    #[error("the route has pinned keys, which need --tls verify and --to: add --no-pin to drop them")]
    UnusedKeptPins,
    /// The client certificate would go to hosts that others choose, or might not be sent.
    #[error(
        "a client certificate needs --to with hosts that no customer named, and --tls verify, dane or \
         require: change that, or say --client-certificate false"
    )]
    ClientCertificate,
    /// The update asks for LMTP with SMTP hosts.
    #[error("--lmtp needs --to, and never port 25: that speaks SMTP (RFC 2033 §5)")]
    LmtpToSmtpHost,
    /// The update gives SMTP hosts to an LMTP route.
    #[error("the route uses LMTP, but an MX or port 25 speaks SMTP (RFC 2033 §5): add --no-lmtp")]
    KeptLmtpToSmtpHost,
    /// The update switches to SMTP and keeps a host on the LMTP port.
    #[error("the route has a host on port 24, which speaks LMTP: name the SMTP hosts with --to")]
    SmtpToKeptLmtpHost,
}

impl SettingsPatch {
    /// Returns it with the recommended protection, if it turns the filter on. Settings that it names win.
    pub(super) fn with_protection(&self, current: Option<&DomainSettings>, known: &Tags) -> SettingsPatch {
        let mut patch = self.clone();
        // The same replacement must give the same settings again.
        let is_due = |it: &DomainSettings| !it.filter || self.replace && it.banned_extensions.is_some();
        if self.named.get("filter") == Some(&true.into()) && current.is_none_or(is_due) {
            let kept = current.filter(|_| !self.replace).cloned().unwrap_or_default();
            let protected = kept.before_filter_is_on(known);
            for setting in DomainSettings::NAMED.iter().filter(|it| it.get(&protected) != it.get(&kept)) {
                patch.named.entry(setting.name.into()).or_insert(setting.get(&protected));
            }
        }
        patch
    }

    /// Returns `current` with the named options changed.
    ///
    /// # Errors
    /// If the resulting options are out of range or contradict each other.
    pub fn apply(&self, current: Option<&DomainSettings>) -> Result<DomainSettings, InvalidRoute> {
        let tls = |word: &String| TlsPolicy::parse(word).ok_or_else(|| format!("`{word}` is no TLS policy"));
        let tls = self.tls.as_ref().map(tls).transpose().map_err(InvalidRoute::Value)?;
        let pins = self.pins.as_ref().map(|pins| pins.iter().map(|pin| parse_key_digest(pin)).collect());
        let pins = pins.transpose().map_err(InvalidRoute::Value)?;
        let kept = match current.filter(|_| !self.replace) {
            Some(current) => current.clone(),
            None if self.hosts.is_some() || self.names_main() => DomainSettings::default(),
            None => return Err(InvalidRoute::NoDestination),
        };
        let protocol = self.protocol.unwrap_or(kept.protocol);
        let default_port = if protocol.is_smtp() { SMTP_PORT } else { LMTP_PORT };
        let ends_lmtp = protocol.is_smtp() && !kept.protocol.is_smtp();
        let mut route = DomainSettings {
            hosts: match &self.hosts {
                Some(hosts) => {
                    hosts.iter().map(|(host, port)| (host.clone(), port.unwrap_or(default_port))).collect()
                }
                None if ends_lmtp && uses_port(&kept, LMTP_PORT) => {
                    return Err(InvalidRoute::SmtpToKeptLmtpHost);
                }
                None => kept.hosts.clone(),
            },
            tls: tls.unwrap_or(kept.tls),
            tls_min: self.tls_min.unwrap_or(kept.tls_min),
            lifetime_ms: match self.lifetime {
                Some(RouteLifetime::Ms(ms @ 1..=LIFETIME_MAX_MS)) => Some(ms),
                Some(RouteLifetime::Ms(_)) => return Err(InvalidRoute::Lifetime),
                Some(RouteLifetime::Default) => None,
                None => kept.lifetime_ms,
            },
            pins: pins.unwrap_or_else(|| kept.pins.clone()),
            protocol,
            greylist: self.greylist.unwrap_or(kept.greylist),
            limits: self.limits.apply(kept.limits),
            ..kept.clone()
        };
        route.set_named(&self.named).map_err(InvalidRoute::Value)?;
        alias::normalize(&mut route).map_err(|(name, why)| InvalidRoute::Value(format!("{name}: {why}")))?;
        if route.alias_of.as_ref().is_some_and(|main| kept.for_alias_of(main) != route) {
            return Err(InvalidRoute::Alias);
        }
        route.follow_filter_switch(&kept);
        route.greylist = self.greylist.unwrap_or(route.greylist);
        if let Some((name, remedy)) = route.filter_contradiction() {
            return Err(InvalidRoute::Value(format!("{name} {remedy}")));
        }
        // Keeping a customer's host does not vouch for it.
        route.guarded &= route.hosts.iter().any(|host| kept.hosts.contains(host));
        self.check(&route)?;
        Ok(route)
    }

    pub(super) fn names_main(&self) -> bool {
        self.named.get("alias_of").and_then(|main| main.as_str()).is_some_and(|main| !main.trim().is_empty())
    }

    /// Refuses contradictions. The remedy depends on whether an option was named or kept.
    fn check(&self, route: &DomainSettings) -> Result<(), InvalidRoute> {
        let is_mx = route.hosts.is_empty();
        if route.pins.len() > PINS_MAX {
            return Err(InvalidRoute::TooManyPins(route.pins.len()));
        }
        if !route.pins.is_empty() && (route.tls != TlsPolicy::Verify || is_mx) {
            return Err(match self.pins {
                Some(_) => InvalidRoute::UnusedPins,
                None => InvalidRoute::UnusedKeptPins,
            });
        }
        let may_be_clear = matches!(route.tls, TlsPolicy::None | TlsPolicy::Opportunistic);
        if route.client_certificate && (is_mx || route.guarded || may_be_clear) {
            return Err(InvalidRoute::ClientCertificate);
        }
        if route.protocol == Protocol::Lmtp && (is_mx || uses_port(route, SMTP_PORT)) {
            return Err(match self.protocol {
                Some(_) => InvalidRoute::LmtpToSmtpHost,
                None => InvalidRoute::KeptLmtpToSmtpHost,
            });
        }
        Ok(())
    }
}

fn uses_port(route: &DomainSettings, wanted: u16) -> bool {
    route.hosts.iter().any(|(_, port)| *port == wanted)
}

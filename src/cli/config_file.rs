//! Pure. The file of `export`, `diff` and `apply`: routes, pauses and mailbox lists in TOML.
//!
//! Names are sorted, defaults are left out and each mailbox has its own line, so that a change to
//! the cluster is a small change to the file.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Range;

use anyhow::{Context, anyhow, bail, ensure};
use holdfast_base::config::Span;
use holdfast_control::admin::answers::route_text::hourly_rate;
use holdfast_control::operations::routes::route_name;
use holdfast_control::operations::settings_patch::{Limit, LimitsUpdate, RouteLifetime, SettingsPatch};
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::NamedValues;
use holdfast_core::queue::tables::routes::{Protocol, TlsMin, TlsPolicy};
use holdfast_core::text::hex;
use holdfast_tenancy::import::address::{self, ListEntry};
use serde::Deserialize;
use toml::de::{DeTable, DeValue, Deserializer, ValueDeserializer};
use toml::{Spanned, Value};

use super::parse::{rate_limit, route_host};

const HEAD: &str = "# The configuration of a Holdfast cluster. `holdfast apply` makes the cluster match this file,\n\
                    # and removes what it lacks, except pauses.\n";

/// The content of a file, or of a cluster, with all names in normal form.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ConfigFile {
    /// The routes; `None` if the mail is held.
    pub(super) routes: BTreeMap<String, Option<DomainSettings>>,
    /// The reasons of the pauses.
    pub(super) pauses: BTreeMap<String, String>,
    /// The names in each enforced list.
    pub(super) mailboxes: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
struct Written {
    routes: BTreeMap<Spanned<String>, WrittenRoute>,
    pauses: BTreeMap<Spanned<String>, String>,
    mailboxes: BTreeMap<Spanned<String>, Vec<Spanned<String>>>,
}

/// The keys are the options of `route set`. [`take_named`] reads those of the named settings.
#[derive(Deserialize, Default, PartialEq)]
#[serde(
    deny_unknown_fields,
    default,
    expecting = "a table, under a heading such as [routes.\"example.org\"]"
)]
struct WrittenRoute {
    to: Vec<String>,
    mx: bool,
    held: bool,
    tls: Option<String>,
    tls_min: Option<TlsMin>,
    pin: Vec<String>,
    lmtp: bool,
    greylist: bool,
    lifetime: Option<Span>,
    max_connections: Option<NonZeroU32>,
    max_messages_per_connection: Option<NonZeroU32>,
    max_rate: Option<String>,
}

impl WrittenRoute {
    fn parse(self, named: NamedValues) -> anyhow::Result<Option<DomainSettings>> {
        if self.held {
            ensure!(
                self == WrittenRoute { held: true, ..WrittenRoute::default() } && named.is_empty(),
                "`held = true` takes no other key"
            );
            return Ok(None);
        }
        let is_alias = named
            .iter()
            .any(|(name, main)| name == "alias_of" && main.as_str().is_some_and(|it| !it.trim().is_empty()));
        ensure!(
            !is_alias || self == WrittenRoute::default() && named.len() == 1,
            "`alias_of` takes no other key"
        );
        ensure!(is_alias || self.mx == self.to.is_empty(), "give either `to = [\"HOST\"]` or `mx = true`");
        let tls = self.tls.map(|word| word.to_ascii_lowercase());
        ensure!(
            tls.as_deref().is_none_or(|word| TlsPolicy::parse(word).is_some()),
            "tls is none, opportunistic, require, verify or dane"
        );
        let update = SettingsPatch {
            replace: true,
            hosts: Some(self.to.iter().map(|host| route_host(host)).collect::<Result<_, _>>()?),
            tls,
            named,
            tls_min: self.tls_min,
            lifetime: self.lifetime.map(|span| RouteLifetime::Ms(span.ms())),
            pins: Some(self.pin),
            protocol: self.lmtp.then_some(Protocol::Lmtp),
            greylist: Some(self.greylist),
            limits: LimitsUpdate {
                connections: self.max_connections.map(Limit::Max),
                messages_per_connection: self.max_messages_per_connection.map(Limit::Max),
                messages_per_hour: self
                    .max_rate
                    .map(|rate| rate_limit(&rate))
                    .transpose()
                    .map_err(|why| anyhow!("max_rate: {why}"))?,
            },
        };
        // The advice names options of `route set`, which are the keys here.
        update.apply(None).map(Some).map_err(|why| anyhow!(why.to_string().replace("--", "")))
    }
}

/// Removes the named settings from the routes in `file`, and returns them by route.
fn take_named(file: &mut DeTable<'_>) -> Result<BTreeMap<String, NamedValues>, (Range<usize>, String)> {
    let mut found = BTreeMap::<String, NamedValues>::new();
    let Some(DeValue::Table(routes)) = file.get_mut("routes").map(Spanned::get_mut) else { return Ok(found) };
    for (name, route) in routes.iter_mut() {
        let DeValue::Table(keys) = route.get_mut() else { continue };
        for setting in DomainSettings::NAMED {
            let Some(written) = keys.remove(setting.name) else { continue };
            let span = written.span();
            let value = Deserialize::deserialize(ValueDeserializer::from(written));
            let value = value.map_err(|error| (span.clone(), error.message().into()))?;
            setting
                .set(&mut DomainSettings::default(), &value)
                .map_err(|why| (span, format!("{} {why}", setting.name)))?;
            found.entry(name.get_ref().to_string()).or_default().insert(setting.name.into(), value);
        }
    }
    Ok(found)
}

/// Returns a route's lines in the file.
pub(super) fn route_lines(route: Option<&DomainSettings>) -> Vec<String> {
    let Some(route) = route else { return vec!["held = true".into()] };
    let host = |(host, port): &(String, u16)| {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    };
    let list = |items: Vec<String>| (!items.is_empty()).then(|| Value::from(items));
    let number = |max: Option<NonZeroU32>| max.map(|max| Value::from(max.get()));
    let values = [
        ("to", list(route.hosts.iter().map(host).collect())),
        ("mx", (route.hosts.is_empty() && route.alias_of.is_none()).then_some(true.into())),
        ("tls", (route.tls != TlsPolicy::default()).then(|| route.tls.word().into())),
        ("tls_min", (route.tls_min == TlsMin::Tls13).then(|| "1.3".into())),
        ("pin", list(route.pins.iter().map(|pin| hex(pin)).collect())),
        ("lmtp", (!route.protocol.is_smtp()).then_some(true.into())),
        ("greylist", route.greylist.then_some(true.into())),
        (
            "lifetime",
            route.lifetime_ms.map(|ms| Span(std::time::Duration::from_millis(ms)).to_string().into()),
        ),
        ("max_connections", number(route.limits.connections)),
        ("max_messages_per_connection", number(route.limits.messages_per_connection)),
        ("max_rate", route.limits.messages_per_hour.map(|max| hourly_rate(max.get().into()).into())),
    ];
    let named = route.changed().map(|setting| (setting.name, Value::try_from(setting.get(route)).ok()));
    values.into_iter().chain(named).filter_map(|(key, value)| Some(format!("{key} = {}", value?))).collect()
}

/// Quotes a name or a text for TOML.
pub(super) fn quoted(text: &str) -> Value {
    text.into()
}

impl ConfigFile {
    /// Reads a file. An error begins with its line.
    pub(super) fn parse(text: &str) -> anyhow::Result<ConfigFile> {
        let line = |span: Range<usize>| {
            format!("line {}", text[..span.start.min(text.len())].matches('\n').count() + 1)
        };
        let explain = |error: toml::de::Error| {
            let mut message = error.message().trim_end().to_string();
            if message.contains("unknown field") {
                let is_of_route = message.ends_with("`max_rate`");
                let names = DomainSettings::NAMED.iter().filter(|_| is_of_route);
                message += &String::from_iter(names.map(|setting| format!(", `{}`", setting.name)));
                message += " (a name with dots needs quotes)";
            }
            anyhow!("{}: {message}", line(error.span().unwrap_or(0..0)))
        };
        let mut table = DeTable::parse(text).map_err(explain)?;
        let mut named =
            take_named(table.get_mut()).map_err(|(span, why)| anyhow!("{}: {why}", line(span)))?;
        let written = Written::deserialize(Deserializer::from(table)).map_err(explain)?;
        let mut file = ConfigFile::default();
        let at = |name: &Spanned<String>| format!("{}: {name}", line(name.span()));
        for (name, route) in written.routes {
            let added = route
                .parse(named.remove(name.get_ref()).unwrap_or_default())
                .and_then(|route| insert_once(&mut file.routes, route_name(name.as_ref())?, route));
            added.with_context(|| at(&name))?;
        }
        for (name, because) in written.pauses {
            let name_of = route_name(name.as_ref()).map_err(anyhow::Error::from);
            name_of
                .and_then(|normal| insert_once(&mut file.pauses, normal, because.trim().into()))
                .with_context(|| at(&name))?;
        }
        for (name, addresses) in written.mailboxes {
            let domain = address::domain(name.as_ref()).with_context(|| at(&name))?;
            let parse = |typed: &Spanned<String>| {
                mailbox_name(typed.as_ref(), &domain).with_context(|| line(typed.span()))
            };
            let names = addresses.iter().map(parse).collect::<Result<_, _>>()?;
            insert_once(&mut file.mailboxes, domain, names).with_context(|| at(&name))?;
        }
        Ok(file)
    }

    /// Returns the file's lines.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = HEAD.lines().map(String::from).collect();
        for (name, route) in &self.routes {
            lines.extend([String::new(), format!("[routes.{}]", quoted(name))]);
            lines.extend(route_lines(route.as_ref()));
        }
        if !self.pauses.is_empty() {
            lines.extend(["", "[pauses]"].map(String::from));
            lines.extend(
                self.pauses.iter().map(|(name, because)| format!("{} = {}", quoted(name), quoted(because))),
            );
        }
        if !self.mailboxes.is_empty() {
            lines.extend(["", "[mailboxes]"].map(String::from));
        }
        for (domain, names) in &self.mailboxes {
            lines.push(format!("{} = [", quoted(domain)));
            lines.extend(names.iter().map(|name| format!("  {},", quoted(&address::written(name, domain)))));
            lines.push("]".into());
        }
        lines
    }
}

/// Parses a mailbox of `domain`. An exported address stays as it is, however odd its characters.
fn mailbox_name(typed: &str, domain: &str) -> anyhow::Result<String> {
    match ListEntry::literal(typed) {
        Ok(entry) if address::written(&entry.name, domain) == typed && typed.is_ascii() => Ok(entry.name),
        _ => address::name_in(typed, domain),
    }
}

fn insert_once<T>(map: &mut BTreeMap<String, T>, name: String, value: T) -> anyhow::Result<()> {
    if map.insert(name.clone(), value).is_some() {
        bail!("{name} is there twice, in two spellings; keep one");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_every_key_is_written_as_it_was_read() {
        let pin = "ab".repeat(32);
        let text = format!(
            "{HEAD}\n[routes.\"*\"]\nmx = true\n\n[routes.\".a.example\"]\nheld = true\n\n[routes.\"b.example\"]\n\
             to = [\"[2001:db8::1]:24\", \"store.example:2424\"]\ntls = \"verify\"\ntls_min = \"1.3\"\npin = [\"{pin}\"]\n\
             lmtp = true\ngreylist = true\nlifetime = \"1500ms\"\nmax_connections = 2\nmax_messages_per_connection = 30\n\
             max_rate = \"7/h\"\nsubaddress_delimiter = \"+-\"\n\n[pauses]\n\"b.example\" = 'the \"big\" move'\n\n[mailboxes]\n\"b.example\" = [\n  \
             \"@b.example\",\n  \"'a@b.example\",\n  \"büro@b.example\",\n  '\"front desk\"@b.example',\n]\n"
        );
        assert_eq!(ConfigFile::parse(&text).unwrap().lines().join("\n") + "\n", text);
    }

    #[test]
    fn spellings_are_normalized() {
        let parse = |text| ConfigFile::parse(text).unwrap();
        assert_eq!(
            parse(
                "routes.'B.Example.' = { to = ['MX.example'], tls = 'Opportunistic' }\nmailboxes.'B.example' = ['Ann']"
            ),
            parse(
                "[routes.\"b.example\"]\nto = ['mx.example:25']\n[mailboxes]\n'b.example' = ['ann@b.example']"
            )
        );
    }

    #[test]
    fn an_error_names_its_line_and_the_remedy() {
        for (text, error) in [
            ("\n[routes.a.example]\nmx = true", "line 2: unknown field `example`"),
            ("\n[routes.'a.example']\n", "line 2: a.example: give either"),
            ("[routes.'a.example']\nmx = true\ntls = 'yes'", "line 1: a.example: tls is none"),
            ("[routes.'a.example']\nmx = true\nheld = true", "line 1: a.example: `held = true` takes"),
            ("[routes.'a.example']\nmx = true\nlifetime = 'long'", "line 3: `long` is not of the form"),
            ("[routes.'a b']\nmx = true", "line 1: a b: `a b` is no domain"),
            ("[pauses]\n'A.example' = 'x'\n'a.example' = 'y'", "line 3: a.example: a.example is there twice"),
            (
                "[mailboxes]\n'a.example' = [\n'ann',\n'bob@b.example']",
                "line 4: `bob@b.example` is not of a.example",
            ),
            ("[mailboxes]\n'a.example' = [\n'ann',", "line 3: "),
            (
                "[routes.'a.example']\nmx = true\nsubaddress_delimiter = '_'",
                "line 3: subaddress_delimiter must be `+`, `-` or `+-`, not `_`",
            ),
            (
                "[routes.'a.example']\nheld = true\nsubaddress_delimiter = '-'",
                "line 1: a.example: `held = true` takes",
            ),
            ("[routes.'a.example']\nmx = true\ndelimiter = '-'", "line 3: unknown field `delimiter`"),
            ("[node]\nid = 1", "line 1: unknown field `node`"),
        ] {
            let said = format!("{:#}", ConfigFile::parse(text).unwrap_err());
            assert!(said.starts_with(error), "{text}: {said}");
        }
    }
}

//! The options of `route set` that are made from the named settings, and a route as a line of text.

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use holdfast_control::admin::answers::routes::{ListedLimits, ListedRoute, ListedSettings};
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::{NamedValues, text_of};
use holdfast_core::queue::tables::routes::TlsMin;
use serde_json::Value;

/// The options `T`, and in their group one option for each named setting.
pub(super) struct WithNamed<T> {
    pub(super) options: T,
    pub(super) named: NamedValues,
}

impl<T: Args> Args for WithNamed<T> {
    fn augment_args(command: Command) -> Command {
        T::augment_args(command).args(DomainSettings::NAMED.iter().map(|setting| {
            let words = Vec::from_iter(setting.choices().into_iter().map(|(word, _)| word)).join(", ");
            let words = if words.is_empty() { words } else { format!(" [possible values: {words}]") };
            let default = setting.default();
            let is_unset = default.is_null() || default.as_array().is_some_and(Vec::is_empty);
            let default = if is_unset { "none".into() } else { text_of(&default) };
            let option = Arg::new(setting.name).long(setting.option()).value_name("VALUE");
            let option = if setting.default().is_boolean() {
                option.num_args(0..=1).default_missing_value("true")
            } else {
                option.allow_hyphen_values(true)
            };
            option
                .groups(T::group_id())
                .value_parser(|typed: &str| setting.parse(typed))
                .help(format!("{} A new route has {default}{words}", setting.help()))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<T: FromArgMatches> FromArgMatches for WithNamed<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |name: &str| Some((name.into(), matches.get_one::<Value>(name)?.clone()));
        let named = DomainSettings::NAMED.iter().filter_map(|setting| given(setting.name)).collect();
        Ok(WithNamed { options: T::from_arg_matches(matches)?, named })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// Returns a route as `route list` prints it.
pub(super) fn line(route: &ListedRoute) -> String {
    let pause = route.pause.as_ref().map(|it| format!("  PAUSED by {}: {}", it.by, it.because));
    match &route.settings {
        _ if route.held => format!("{}  removed, its mail is held", route.domain),
        Some(settings) => format!("{}  {}{}", route.domain, describe(settings), pause.unwrap_or_default()),
        None => format!("{}  has settings that this version cannot read: use --json", route.domain),
    }
}

fn describe(route: &ListedSettings) -> String {
    let to = if route.to.is_empty() { "MX".into() } else { route.to.join(",") };
    let lifetime = route.lifetime_s.map_or(String::new(), |s| format!("  lifetime {s}s"));
    let floor = match (route.tls_min, route.tls.as_str()) {
        (TlsMin::Tls12, _) => "",
        (TlsMin::Tls13, "opportunistic" | "none") => ", 1.3 or later where it is needed",
        (TlsMin::Tls13, _) => ", 1.3 or later",
    };
    let pins =
        if route.pins.is_empty() { String::new() } else { format!(" by key {}", route.pins.join(",")) };
    let protocol = if route.protocol.is_smtp() { "" } else { " by LMTP" };
    let greylist = if route.greylist { "  greylisted" } else { "" };
    let guarded = if route.guarded { "  customer route" } else { "" };
    let named = DomainSettings::NAMED.iter().filter_map(|it| Some((it.option(), route.named.get(it.name)?)));
    let named: String = named.map(|(option, value)| format!("  {option} {}", text_of(value))).collect();
    let tls = &route.tls;
    let limits = limits(route.limits.unwrap_or_default());
    format!("to {to}{protocol}  tls {tls}{floor}{pins}{lifetime}{greylist}{limits}{named}{guarded}")
}

/// Returns a route's limits as `route set` takes them.
fn limits(limits: ListedLimits) -> String {
    let parts = [
        limits.connections.map(|n| format!("  max-connections {n}")),
        limits.messages_per_connection.map(|n| format!("  max-messages-per-connection {n}")),
        limits.messages_per_hour.map(|n| format!("  max-rate {}", hourly_rate(n.get().into()))),
    ];
    parts.into_iter().flatten().collect()
}

/// Words a number of messages an hour as `--max-rate` takes it.
pub(super) fn hourly_rate(messages: u64) -> String {
    match messages {
        _ if messages.is_multiple_of(3600) => format!("{}/s", messages / 3600),
        _ if messages.is_multiple_of(60) => format!("{}/m", messages / 60),
        _ => format!("{messages}/h"),
    }
}

//! The options of `route set` that are made from the named settings.

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::{NamedValues, text_of};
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

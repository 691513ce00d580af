//! Pure. Access to a setting by its name, from which the command line, the file of `export`, the
//! API and the panel are made. The setting's type decides its JSON, its schema and its choices.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::Value;

use super::tagged::Tag;

/// Most characters of a stranger's text that an error repeats.
const QUOTED_CHARS_MAX: usize = 60;

/// Values of settings, by name.
pub type NamedValues = BTreeMap<String, Value>;

/// One field of `S`.
pub struct NamedSetting<S> {
    /// Its tag.
    pub tag: Tag,
    /// Its key in JSON and TOML. Its option on the command line has hyphens for underscores.
    pub name: &'static str,
    /// Its label in the panel; `None` if the domain's form lacks it. The activity names it either way.
    pub label: Option<&'static str>,
    /// Its doc comment.
    pub(super) doc: &'static str,
    pub(super) get: fn(&S) -> serde_json::Result<Value>,
    pub(super) set: fn(&mut S, &Value) -> serde_json::Result<()>,
    pub(super) schema: fn(&mut SchemaGenerator) -> Schema,
}

impl<S: Default> NamedSetting<S> {
    /// Returns its explanation.
    pub fn help(&self) -> &'static str {
        self.doc.trim()
    }

    /// Returns its option on the command line, without the leading hyphens.
    pub fn option(&self) -> String {
        self.name.replace('_', "-")
    }

    /// Returns its value in `settings`.
    pub fn get(&self, settings: &S) -> Value {
        (self.get)(settings).expect("a setting is plain data")
    }

    /// Returns its default.
    pub fn default(&self) -> Value {
        self.get(&S::default())
    }

    /// Changes it in `settings`.
    ///
    /// # Errors
    /// What is wrong with `value`, without the setting's name.
    pub fn set(&self, settings: &mut S, value: &Value) -> Result<(), String> {
        (self.set)(settings, value).map_err(|error| {
            let words: Vec<String> = self.choices().iter().map(|(word, _)| format!("`{word}`")).collect();
            let value = quoted(&text_of(value));
            match words.split_last() {
                Some((last, others)) => format!("must be {} or {last}, not {value}", others.join(", ")),
                None => format!("cannot be {value}: {error}"),
            }
        })
    }

    /// Reads a value as a person types it, and returns its normal form.
    ///
    /// # Errors
    /// As [`NamedSetting::set`].
    pub fn parse(&self, typed: &str) -> Result<Value, String> {
        let mut settings = S::default();
        let typed = typed.trim();
        self.set(&mut settings, &typed.into()).or_else(|as_text| {
            let value = serde_json::from_str(typed).map_err(|_| as_text)?;
            self.set(&mut settings, &value)
        })?;
        Ok(self.get(&settings))
    }

    /// Returns its JSON Schema, with its explanation.
    pub fn schema(&self) -> Schema {
        let mut generator = SchemaSettings::default().with(|it| it.inline_subschemas = true).into_generator();
        let mut schema = (self.schema)(&mut generator);
        schema.insert("description".into(), self.help().into());
        schema
    }

    /// Lists the values with their descriptions; empty unless they are few and fixed.
    pub fn choices(&self) -> Vec<(String, String)> {
        let schema = self.schema();
        if schema.get("type").is_some_and(|kind| kind == "boolean") {
            return vec![("true".into(), "Yes".into()), ("false".into(), "No".into())];
        }
        let variants = schema.get("oneOf").and_then(Value::as_array).into_iter().flatten();
        let choice = |it: &Value| Some((text_of(it.get("const")?), text_of(it.get("description")?)));
        variants.map(choice).collect::<Option<_>>().unwrap_or_default()
    }
}

/// Returns a value as a person types it.
pub fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), String::from)
}

/// Returns the start of `text` in backticks, for an error.
pub fn quoted(text: &str) -> String {
    format!("`{}`", text.chars().take(QUOTED_CHARS_MAX).flat_map(char::escape_debug).collect::<String>())
}

/// Defines a tagged structure, and `NAMED` from its fields after the first `;`. Each of those ends
/// with `=> LABEL`; see [`NamedSetting::label`].
macro_rules! settings {
    ($(#[doc = $doc:literal])* pub struct $name:ident {
        $($(#[doc = $plain_doc:literal])* $plain_tag:literal $plain:ident: $plain_type:ty),*;
        $($(#[doc = $help:literal])* $tag:literal $field:ident: $type:ty => $label:expr,)*
    }) => {
        $crate::queue::tagged::tagged! {
            $(#[doc = $doc])*
            pub struct $name {
                $($(#[doc = $plain_doc])* $plain_tag $plain: $plain_type,)*
                $($(#[doc = $help])* $tag $field: $type,)*
            }
        }

        impl $name {
            /// The settings that are reached by name.
            pub const NAMED: &[$crate::queue::named_setting::NamedSetting<$name>] = &[$(
                $crate::queue::named_setting::NamedSetting {
                    tag: $crate::queue::tagged::Tag($tag),
                    name: stringify!($field),
                    label: $label,
                    doc: concat!($($help),*),
                    get: |settings| serde_json::to_value(&settings.$field),
                    set: |settings, value| serde::Deserialize::deserialize(value).map(|it| settings.$field = it),
                    schema: <$type as schemars::JsonSchema>::json_schema,
                }
            ),*];
        }
    };
}
pub(super) use settings;

#[cfg(test)]
#[expect(unreachable_pub, dead_code, reason = "an example of the macro's output")]
mod tests {
    use serde_json::json;

    settings! {
        pub struct Example {
            1 plain: u8;
            /// Turns it
            /// on.
            2 is_on: bool => Some("On"),
            /// Days.
            3 days: Option<u8> => None,
            /// A name.
            4 alias_of: String => None,
        }
    }

    #[test]
    fn flags_numbers_and_texts_need_no_code_of_their_own() {
        let [flag, number, text] = Example::NAMED else { panic!("three are named") };
        assert_eq!((flag.option().as_str(), flag.help()), ("is-on", "Turns it on."));
        assert_eq!(flag.parse(" true"), Ok(json!(true)));
        assert_eq!(flag.parse("yes\n!"), Err("must be `true` or `false`, not `yes\\n!`".into()));
        assert_eq!((number.parse("15"), number.choices()), (Ok(json!(15)), vec![]));
        assert!(number.parse("300").unwrap_err().starts_with("cannot be `300`: invalid value"));
        assert_eq!(text.parse("15"), Ok(json!("15")));
    }
}

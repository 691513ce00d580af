//! Reads the node file, validates it and resolves its relative paths.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the node file")]

use std::fmt;
use std::path::Path;

use super::check::{check, check_strictly};
use super::location::line_of;
use super::node_file::Config;

/// An error in the node file, with its location and remedy.
#[derive(Debug, thiserror::Error)]
#[error("{file}{line}: {what}")]
pub struct ConfigError {
    file: String,
    line: SettingLine,
    what: String,
}

#[derive(Debug)]
struct SettingLine(Option<usize>);

impl fmt::Display for SettingLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

impl Config {
    /// Reads and checks a node file.
    ///
    /// # Errors
    /// [`ConfigError`] names file, line and remedy.
    pub fn load(file: &Path) -> Result<Config, ConfigError> {
        let name = file.display().to_string();
        let text = std::fs::read_to_string(file).map_err(|e| ConfigError {
            file: name.clone(),
            line: SettingLine(None),
            what: e.to_string(),
        })?;
        let base = file.parent().unwrap_or(Path::new("."));
        Config::parse(&name, &text, base)
    }

    /// As [`Config::load`], but also refuses contradictions with which a node can still run.
    ///
    /// # Errors
    /// [`ConfigError`] names file, line and remedy.
    pub fn load_strict(file: &Path) -> Result<Config, ConfigError> {
        let config = Config::load(file)?;
        let Err((key, what)) = check_strictly(&config) else { return Ok(config) };
        let line = std::fs::read_to_string(file).ok().and_then(|text| line_of(&text, key, &what));
        Err(ConfigError {
            file: file.display().to_string(),
            line: SettingLine(line),
            what: format!("{key}: {what}"),
        })
    }

    /// Reads a node file from `text`. Errors call it `name`, and relative paths start at `base`.
    pub fn parse(name: &str, text: &str, base: &Path) -> Result<Config, ConfigError> {
        let error = |line: Option<usize>, what: String| ConfigError {
            file: name.into(),
            line: SettingLine(line),
            what,
        };
        let line_at = |offset: usize| text[..offset.min(text.len())].matches('\n').count() + 1;
        let mut config: Config = toml::from_str(text)
            .map_err(|e| error(e.span().map(|s| line_at(s.start)), e.message().to_string()))?;
        let located =
            |(key, what): (&str, String)| error(line_of(text, key, &what), format!("{key}: {what}"));
        check(&config).map_err(located)?;
        config.text = text.into();
        for path in config.paths() {
            if path.is_relative() {
                *path = base.join(&*path);
            }
        }
        let is_a_file = !["stderr", "stdout", "syslog"].contains(&config.log.output.as_str());
        if is_a_file && Path::new(&config.log.output).is_relative() {
            config.log.output = base.join(&config.log.output).display().to_string();
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFERENCE: &str = include_str!("../../../config/reference.toml");

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse("node.toml", text, Path::new("/etc/holdfast"))
    }

    fn keys(prefix: &str, value: &toml::Value, out: &mut std::collections::BTreeSet<String>) {
        match value {
            toml::Value::Table(table) => {
                table.iter().for_each(|(k, v)| keys(&format!("{prefix}.{k}"), v, out));
            }
            toml::Value::Array(list) if list.first().is_some_and(|v| v.is_table()) => {
                keys(prefix, &list[0], out);
            }
            _ => drop(out.insert(prefix.into())),
        }
    }

    #[test]
    fn type_errors_ask_for_a_table() {
        for text in ["node = 1", "queue = 1", "[cluster]\npeers = [1]", "[smtp]\nlistener = [1]"] {
            let error = toml::from_str::<Config>(text).unwrap_err().to_string();
            assert!(error.contains("expected a table"), "{text}: {error}");
        }
    }

    #[test]
    fn the_reference_names_every_setting_with_its_default() {
        let reference = parse(REFERENCE).unwrap();
        let mut written = Default::default();
        let mut known = Default::default();
        keys("", &toml::from_str::<toml::Value>(REFERENCE).unwrap(), &mut written);
        keys("", &toml::from_str::<toml::Value>(&reference.effective()).unwrap(), &mut known);
        assert_eq!(written, known, "reference.toml and the settings differ");
        // An omitted setting has the value that the reference shows.
        for section in ["queue", "delivery", "dns", "storage", "log"] {
            let mut table: toml::Table = toml::from_str(REFERENCE).unwrap();
            let shown = table.remove(section).unwrap();
            let without = parse(&toml::to_string(&table).unwrap()).unwrap();
            let effective: toml::Table = toml::from_str(&without.effective()).unwrap();
            assert_eq!(effective[section], shown, "[{section}]");
        }
        // Keep only the required settings and the certificates.
        let mut table: toml::Table = toml::from_str(REFERENCE).unwrap();
        let own =
            ["hostname", "postmaster", "listen", "health", "tls_cert", "tls_key", "certificate", "listener"];
        table["smtp"].as_table_mut().unwrap().retain(|key, _| own.contains(&key));
        let without = parse(&toml::to_string(&table).unwrap()).unwrap();
        let of =
            |config: &Config| toml::from_str::<toml::Table>(&config.effective()).unwrap()["smtp"].clone();
        assert_eq!(of(&without), of(&reference));
        let own = ["listen", "tls_cert", "tls_key"];
        table["panel"].as_table_mut().unwrap().retain(|key, _| own.contains(&key));
        assert_eq!(parse(&toml::to_string(&table).unwrap()).unwrap().effective(), reference.effective());
        // A node file from before the panel keeps its hash.
        table.remove("panel");
        assert_eq!(parse(&toml::to_string(&table).unwrap()).unwrap().hash(), reference.hash());
    }

    #[test]
    fn errors_name_file_line_and_remedy() {
        for (from, to, expected) in [
            ("[queue]", "[queue]\nlifetme = \"1d\"", "lifetme"),
            ("lifetime = \"15d\"", "lifetime = \"soon\"", "is not of the form"),
            (
                "power = \"A\", network = \"1\" }\n\n[cluster]",
                "power = \"Z\", network = \"1\" }\n\n[cluster]",
                "make them equal",
            ),
            ("hostname = \"mx.example.org\"", "hostname = \"not a name\"", "must be a host name"),
            ("helo = \"\"", "helo = \"mail relay\"", "must be a host name or an address"),
            ("\"B\"", "\"A\"", "no message could ever be acknowledged"),
            ("lifetime = \"15d\"", "lifetime = \"0s\"", "lifetime: must not be zero"),
        ] {
            let text = REFERENCE.replace("power = \"C\"", "power = \"B\"").replace(from, to);
            let text = if from == "\"B\"" { text.replace("\"B\"", "\"A\"") } else { text };
            let error = match parse(&text) {
                Err(e) => e.to_string(),
                Ok(_) => panic!("{to} was accepted"),
            };
            assert!(error.contains(expected) && error.starts_with("node.toml:"), "{error}");
        }
        // The AD bit of a remote resolver can be forged in transit.
        let by = |server: &str| {
            let text = REFERENCE.replace("dnssec = \"auto\"", "dnssec = \"resolver\"");
            parse(&text.replace("servers = []", &format!("servers = [\"{server}\"]")))
        };
        assert!(
            by("127.0.0.1").is_ok() && by("192.0.2.1").unwrap_err().to_string().contains("on this machine")
        );
    }

    #[test]
    fn the_log_goes_to_a_file_beside_the_node_file_or_where_it_is_no_file() {
        let written = REFERENCE.lines().find(|line| line.starts_with("output = ")).unwrap();
        for (output, goes_to) in [
            ("syslog", "syslog"),
            ("stderr", "stderr"),
            ("stdout", "stdout"),
            ("maillog", "/etc/holdfast/maillog"),
            ("/x", "/x"),
        ] {
            let config = parse(&REFERENCE.replace(written, &format!("output = \"{output}\""))).unwrap();
            assert_eq!(config.log.output, goes_to);
        }
    }

    #[test]
    fn the_example_node_files_are_good() {
        for text in [
            include_str!("../../../config/node-1.toml"),
            include_str!("../../../config/node-2.toml"),
            include_str!("../../../config/node-3.toml"),
        ] {
            assert_eq!(parse(text).unwrap().members().len(), 3);
        }
    }
}

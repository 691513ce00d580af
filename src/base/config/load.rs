//! Reads the node file, validates it and resolves its relative paths.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the node file")]

use std::path::Path;

use super::check::{check, check_strictly};
use super::location::line_of;
use super::node_file::Config;
use super::remedy::{Remedy, remedy};

/// Most characters of a line that an error shows.
const SHOWN_CHARS_MAX: usize = 160;

/// An error in the node file, with its location and remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

impl ConfigError {
    /// Words `what` is wrong on a line of `text`, the content of `file`. It shows that line and a valid one.
    fn new(file: &str, text: &str, line: Option<usize>, what: &str) -> ConfigError {
        let Some(number) = line else { return ConfigError(format!("{file}: {what}")) };
        let written = text.lines().nth(number - 1).unwrap_or_default().trim();
        let written = String::from_iter(written.chars().filter(|c| !c.is_control()).take(SHOWN_CHARS_MAX));
        ConfigError(match remedy(text, number) {
            Some(Remedy::Misplaced(remedy)) => format!("{file}:{number}: {remedy}\n  the line: {written}"),
            Some(Remedy::Example(valid)) if valid != written => {
                // For Postfix's `yes`, the parser would ask for quotes.
                let is_switch = valid.ends_with("= true") || valid.ends_with("= false");
                let what = if is_switch && what.contains("quoted") { "write true or false" } else { what };
                format!("{file}:{number}: {what}\n  the line: {written}\n  example:  {valid}")
            }
            _ => format!("{file}:{number}: {what}\n  the line: {written}"),
        })
    }

    /// Words a setting that has the right form, but a wrong value.
    fn invalid(file: &str, text: &str, (key, what): (&str, String)) -> ConfigError {
        ConfigError::new(file, text, line_of(text, key, &what), &format!("{key}: {what}"))
    }
}

/// Returns the at-rest key of node `id`, unless its file names another. `init` and `node new` make it.
pub fn at_rest_key_file(id: u64) -> String {
    format!("pki/at-rest-node-{id}.key")
}

impl Config {
    /// Reads and checks a node file.
    ///
    /// # Errors
    /// [`ConfigError`] names file, line and remedy.
    pub fn load(file: &Path) -> Result<Config, ConfigError> {
        let name = file.display().to_string();
        if file.is_dir() {
            return Err(ConfigError(format!("{name} is a folder; name the configuration file in it")));
        }
        let text = std::fs::read_to_string(file).map_err(|why| ConfigError(format!("{name}: {why}")))?;
        let base = file.parent().unwrap_or(Path::new("."));
        let mut config = Config::parse(&name, &text, base)?;
        let usual = base.join(at_rest_key_file(config.node.id));
        if config.storage.key_file.as_os_str().is_empty() && usual.exists() {
            config.storage.key_file = usual;
        }
        Ok(config)
    }

    /// As [`Config::load`], but also refuses contradictions with which a node can still run.
    ///
    /// # Errors
    /// [`ConfigError`] names file, line and remedy.
    pub fn load_strict(file: &Path) -> Result<Config, ConfigError> {
        let config = Config::load(file)?;
        let name = file.display().to_string();
        check_strictly(&config).map_err(|setting| ConfigError::invalid(&name, &config.text, setting))?;
        Ok(config)
    }

    /// Reads a node file from `text`. Errors call it `name`, and relative paths start at `base`.
    pub fn parse(name: &str, text: &str, base: &Path) -> Result<Config, ConfigError> {
        let mut config: Config = toml::from_str(text).map_err(|error| {
            // A missing section has an empty span at the start.
            let span = error.span().filter(|span| span.end > 0);
            let line = span.map(|span| text[..span.start.min(text.len())].matches('\n').count() + 1);
            ConfigError::new(name, text, line, error.message())
        })?;
        check(&config).map_err(|setting| ConfigError::invalid(name, text, setting))?;
        config.text = text.into();
        if !text
            .parse::<toml::Table>()
            .is_ok_and(|file| file.get("trace").is_some_and(|it| it.get("keep").is_some()))
        {
            config.trace.outlast(config.queue.lifetime.0);
        }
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
        let relay = parse(&toml::to_string(&table).unwrap()).unwrap();
        assert_eq!(relay.hash(), reference.hash());
        assert!(!relay.shown().contains("panel") && reference.shown().contains("[panel]"));
        assert_eq!(parse(&relay.shown()).unwrap().effective(), relay.effective());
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
    fn a_postfix_administrators_mistakes_get_their_remedy() {
        let good = include_str!("../../../config/node-1.toml");
        let within = |line: &str| good.replace("[smtp]\n", &format!("[smtp]\n{line}\n"));
        let below = |lines: &str| format!("{good}\n[dns]\n{lines}\n");
        for (text, shown, remedy) in [
            (within("relay_networks = 10.0.0.0/8"), "= 10.0.0.0/8", "relay_networks = [\"10.20.0.0/24\""),
            (within("relay_networks = [\n  10.0.0.0/8,\n]"), "10.0.0.0/8,", "relay_networks = [\"10.20"),
            (within("relay_networks = \"10.0.0.0/8\""), "\"10.0.0.0/8\"", "relay_networks = [\"10.20"),
            (within("relay_networks = [\"[::1]/128\"]"), "[::1]", "\"2001:db8::/64\""),
            (within("max_message_bytes = 52428800"), "52428800", "max_message_bytes = \"50MiB\""),
            (within("relay_networks = [\"[::1]/128\"]"), "[::1]", "has brackets"),
            (within("relay_networks = [\"[::ffff:127.0.0.0]/104\"]"), "ffff", "only the IPv4 network"),
            (within("relay_networks = [\"!10.0.0.1\"]"), "!10", "is an exclusion"),
            (within("max_sessions_per_client = 0"), "per_client = 0", "for no limit"),
            (within("soft_bounce = yes"), "soft_bounce", "keep rejected mail"),
            (within("submission = yes"), "= yes", "write true or false"),
            (within("reverse_dns = no"), "= no", "reverse_dns = true"),
            (within("mynetworks = 127.0.0.0/8 [::1]/128"), "mynetworks =", "set relay_networks"),
            (within("smtpd_helo_required = yes"), "= yes", "delete the line"),
            (within("smtpd_delay_reject = yes"), "= yes", "Coming from Postfix"),
            (within("hostname = \"a.example\""), "hostname =", "is already set on line"),
            (below("relayhost = [a.example]:587"), "relayhost =", "route set '*'"),
            (below("relay_networks = []"), "relay_networks", "in [dns]: move it into [smtp] or"),
            (below("[smtp]\nrelay_networks = []"), "[smtp]", "[smtp] is already on line"),
            (below("[smtp.listener]\nname = \"a\""), "[smtp.listener]", "[[smtp.listener]], with double"),
        ] {
            for text in [text.replace('\n', "\r\n"), text] {
                let error = parse(&text).unwrap_err().to_string();
                let line = error.lines().nth(1).unwrap_or_default();
                assert!(line.contains(shown) && error.contains(remedy), "{error}");
            }
        }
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

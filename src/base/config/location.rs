//! Pure. Finds the line of a setting in the node file, for error messages.

/// Returns the line of `key` within its section. Among several, it picks the line with the value
/// that the error text `what` quotes.
pub(super) fn line_of(text: &str, key: &str, what: &str) -> Option<usize> {
    let (section, word) = key.rsplit_once('.')?;
    let quoted = what.split('`').nth(1).unwrap_or_default();
    let mut within = false;
    let mut found = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.starts_with('[') {
            let header = line.split('#').next().unwrap_or_default().trim().trim_matches(['[', ']']);
            within = header.rsplit('.').next() == Some(section);
            found.extend((header == key).then_some((number, line)));
        } else if within && line.split('=').next().is_some_and(|name| name.trim() == word) {
            found.push((number, line));
        }
    }
    let exact = found.iter().find(|(_, line)| !quoted.is_empty() && line.contains(quoted));
    // An ambiguous key gets no line.
    exact.or(found.first().filter(|_| found.len() == 1)).map(|(number, _)| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_found_in_its_own_section() {
        let text = "[cluster]\nlisten = 1\n[smtp]\ntls_networks = 2\nrelay_networks = 3\nlisten = 4\n\
                    [[smtp.listener]]\nrelay_networks = [\"good\"]\n[[smtp.listener]]\ntls = 5\nrelay_networks = [\"bad\"]\n[[smtp.certificate]]\n";
        let line = |key: &str, what: &str| line_of(text, key, what);
        assert_eq!(line("smtp.listen", ""), Some(6));
        assert_eq!(line("listener.relay_networks", "`bad` is no network"), Some(11));
        assert_eq!(line("listener.tls", ""), Some(10));
        assert_eq!(line("smtp.certificate", ""), Some(12));
        assert_eq!(line("smtp.hostname", ""), None);
    }
}

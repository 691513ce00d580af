//! Pure. Describes a refused command line for the mail log: shortened, escaped, and without
//! credentials.
//!
//! The word after `NOQUEUE: reject:` is the verb, `UNKNOWN` or `END-OF-MESSAGE`, or `CONNECT` for a
//! reply to the whole connection. The field `command` has the line, unless `from` and `to` already
//! show what was refused. It is cut after 100 characters or at a bare CR. Of AUTH it has only the
//! mechanism.

use holdfast_core::smtp::lenient::{after_keyword, has_verb, split_address, split_verb};
use holdfast_core::smtp::line::KEPT_BYTES;

/// Verbs that the log names as the stage of a refusal.
const VERBS: [&str; 16] = [
    "MAIL", "RCPT", "DATA", "BDAT", "EHLO", "HELO", "RSET", "NOOP", "QUIT", "STARTTLS", "AUTH", "XCLIENT",
    "XFORWARD", "VRFY", "EXPN", "HELP",
];
/// SASL mechanisms that are logged. Any other word after AUTH may be a password.
const MECHANISMS: [&str; 8] =
    ["PLAIN", "LOGIN", "CRAM-MD5", "DIGEST-MD5", "NTLM", "GSSAPI", "XOAUTH2", "OAUTHBEARER"];

/// Tracks which lines of a session may hold credentials.
#[derive(Default)]
pub(crate) struct CredentialLines {
    is_challenged: bool,
    /// Responses that may still follow AUTH. Scripts send name and password even after a refusal.
    responses_left: u8,
}

impl CredentialLines {
    /// Records a line and the code of its reply. Returns true if the line may hold credentials.
    pub(crate) fn note(&mut self, line: &[u8], code: u16) -> bool {
        let was_challenged = std::mem::replace(&mut self.is_challenged, code == 334);
        let (verb, argument) = split_verb(line);
        if verb.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"AUTH")) {
            self.responses_left = 2;
            return true;
        }
        let is_response = self.responses_left > 0 && argument.is_empty() && !has_verb(line, &VERBS);
        self.responses_left = if is_response { self.responses_left - 1 } else { 0 };
        was_challenged || is_response
    }
}

/// The parts of a refused line that are logged.
pub struct RefusedCommand {
    /// The verb, or `UNKNOWN`.
    pub(crate) stage: &'static str,
    /// The address in MAIL or RCPT, even a malformed one.
    pub(crate) address: String,
    /// The line, ready to be put in double quotes; `None` if stage and address say it all.
    pub text: Option<String>,
}

impl RefusedCommand {
    /// Describes `line`, which was refused with `code`.
    pub fn new(line: &[u8], code: u16, has_credentials: bool) -> RefusedCommand {
        let (_, argument) = split_verb(line);
        if has_credentials {
            let mechanism = MECHANISMS.into_iter().find(|name| has_verb(argument, &[name]));
            let text = mechanism.map_or("(hidden)".into(), |name| format!("AUTH {name}"));
            return RefusedCommand { stage: "AUTH", address: String::new(), text: Some(text) };
        }
        let stage = VERBS.into_iter().find(|verb| has_verb(line, &[verb])).unwrap_or("UNKNOWN");
        let address = match stage {
            "MAIL" => address(argument, "FROM"),
            "RCPT" => address(argument, "TO"),
            _ => String::new(),
        };
        let is_about_text = matches!(code, 500 | 501 | 552 | 553 | 555);
        let is_shown = is_about_text || !matches!(stage, "MAIL" | "RCPT" | "DATA");
        RefusedCommand { stage, address, text: is_shown.then(|| escape(line)) }
    }

    /// Returns the log text for the first line of input that came before the greeting.
    pub(crate) fn early_input(input: &[u8]) -> String {
        let line = input.split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default();
        if has_verb(line, &["AUTH"]) { "AUTH".into() } else { escape(line) }
    }
}

fn address(argument: &[u8], keyword: &str) -> String {
    let argument = String::from_utf8_lossy(argument);
    let text = after_keyword(&argument, keyword).unwrap_or(&argument);
    match split_address(text) {
        Ok((address, _)) if text.starts_with('<') => address.into(),
        split => match split.map_or(text.trim_matches(['<', '>']), |(address, _)| address) {
            "" => "?".into(), // An empty field would mean the null sender.
            // An open quote would hide the fields that follow.
            address => address.replace('"', "?").chars().take(KEPT_BYTES).collect(),
        },
    }
}

/// Shortens `line`, and escapes bytes that are unprintable or could imitate `key=` or `word: `.
fn escape(line: &[u8]) -> String {
    let mut text = String::new();
    let mut previous = 0_u8;
    for (at, byte) in line.iter().copied().enumerate() {
        // A client that ends its lines with CR alone may have credentials further on.
        if text.len() >= KEPT_BYTES || previous == b'\r' {
            return text + "...";
        }
        match byte {
            b'=' if previous.is_ascii_lowercase() => text.push_str("\\x3d"),
            b' ' if previous == b':' && line.get(at + 1) != Some(&b'<') => text.push_str("\\x20"),
            b'"' => text.push_str("\\x22"),
            b'\'' => text.push('\''),
            _ => text.extend(byte.escape_ascii().map(char::from)),
        }
        previous = byte;
    }
    text
}

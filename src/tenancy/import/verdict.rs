//! Pure. The verdict that a line of a table gives its address, as in Postfix's access(5).
//!
//! A list must never get the opposite of a line. So a line with another verdict is left out by
//! name.

/// Words that admit mail, and words that stop it, as other products write them.
const ALLOWING: &str = "ok permit allow allowed allowlist accept accepted approved pass safe safelist trusted \
                        white whitelist whitelisted welcomelist";
const BLOCKING: &str = "reject rejected discard defer deny denied drop block blocked blocklist black blacklist \
                        blacklisted denylist refuse refused ban banned";
/// Headings of a column of verdicts.
const HEADINGS: [&str; 5] = ["access", "action", "policy", "rule", "verdict"];

/// What a line says of mail from or to its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is admitted.
    Allow,
    /// It is stopped.
    Block,
    /// Neither, as with `DUNNO`, `HOLD` or a denial of either.
    Other,
}

impl Verdict {
    /// Reads one word, also as `whitelist_from` or `reject_unknown_client`.
    fn of_word(word: &str) -> Option<Verdict> {
        let word = word.split('_').next()?.to_ascii_lowercase();
        let is_among = |all: &str| all.split(' ').any(|it| it == word);
        match &*word {
            _ if is_among(ALLOWING) => Some(Verdict::Allow),
            _ if is_among(BLOCKING) => Some(Verdict::Block),
            "dunno" | "hold" | "warn" => Some(Verdict::Other),
            _ => None,
        }
    }

    /// Reads the first verdict in a line of senders. Names in front of `<address>` give none.
    pub fn of_line(line: &str) -> Option<Verdict> {
        let line = line.rsplit_once('>').map_or(line, |(_, rest)| rest);
        if after_key(line).is_some_and(is_reply) {
            return Some(Verdict::Block);
        }
        let cells = line.split(|c: char| c.is_whitespace() || ",;|\"".contains(c));
        let words =
            cells.map(|it| it.trim_matches(|c: char| !c.is_alphanumeric())).filter(|it| !it.is_empty());
        let mut is_denied = false;
        for word in words.filter(|it| !it.contains(['@', '.'])) {
            match Verdict::of_word(word) {
                Some(_) if is_denied => return Some(Verdict::Other),
                Some(verdict) => return Some(verdict),
                None => is_denied |= ["not", "never", "don't"].iter().any(|it| word.eq_ignore_ascii_case(it)),
            }
        }
        None
    }
}

/// Returns what follows the first word of a line and its separator.
fn after_key(line: &str) -> Option<&str> {
    let is_separator = |c: char| c.is_whitespace() || ",;|".contains(c);
    let (_, rest) = line.trim_start().split_once(is_separator)?;
    Some(rest.trim_start_matches(|c: char| is_separator(c) || c == '"'))
}

/// True for an SMTP reply that refuses, such as `550 No such user` or `5.1.1 unknown`.
fn is_reply(text: &str) -> bool {
    let Some((code, rest)) = text.split_once(' ') else { return false };
    let has_form =
        matches!(code.as_bytes(), [b'4' | b'5', b'0'..=b'5', b'0'..=b'9'] | [b'4' | b'5', b'.', _, b'.', ..]);
    has_form && code.bytes().all(|it| it.is_ascii_digit() || it == b'.') && rest.contains(char::is_alphabetic)
}

/// True for a line of a Postfix table that does not admit its recipient.
///
/// Only Postfix's own words count, because `Block` and `White` are also people's names.
pub(super) fn refuses_recipient(line: &str) -> bool {
    let Some(value) = after_key(line).filter(|_| !line.trim_start().starts_with('#')) else { return false };
    let word = value.split([' ', '\t', ',', ';', '|', '"', ':', '_']).next().unwrap_or_default();
    let is_word = ["reject", "discard", "defer", "dunno"].iter().any(|it| word.eq_ignore_ascii_case(it));
    let is_address = value.split([' ', '\t', ',', ';', '|']).next().is_some_and(|it| it.contains('@'));
    // In a spreadsheet, `550 Main Street` is no reply.
    let has_columns = line.split_whitespace().next().is_some_and(|key| key.contains([',', ';', '|']));
    !is_address && (is_word || value.starts_with("error:")) || is_reply(value) && !has_columns
}

/// True if a cell below `heading`, in lower case, stops the mail of its row.
pub(super) fn refuses_row(heading: &str, cell: &str) -> bool {
    HEADINGS.contains(&heading) && Verdict::of_line(cell) == Some(Verdict::Block)
}

#[test]
fn a_line_gives_its_first_verdict() {
    use Verdict::{Allow, Block, Other};
    for (line, verdict) in [
        ("lab.example OK", Some(Allow)),
        ("Allow,lab.example", Some(Allow)),
        ("whitelist_from *@lab.example", Some(Allow)),
        ("pest.example\tREJECT not allowed here", Some(Block)),
        ("\"pest.example\";\"Blocked\"", Some(Block)),
        ("pest.example 550 5.7.1 Go away", Some(Block)),
        ("pest.example DUNNO", Some(Other)),
        ("lab.example (do not block)", Some(Other)),
        ("Ann Block <ann@lab.example>", None),
        ("block@ok.example ok.example", None),
    ] {
        assert_eq!(Verdict::of_line(line), verdict, "{line}");
    }
}

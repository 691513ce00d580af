//! Pure. Makes foreign text fit for a notice: lines of at most 998 octets, which end in CRLF and
//! hold no NUL (RFC 5322 §2.1.1, RFC 2045 §2.8).

/// Longest line without its CRLF.
const LINE_BYTES_MAX: usize = 998;
/// Column after which [`fold`] begins a new line.
const FOLD_COLUMN: usize = 70;
/// Longest word that [`fold`] keeps whole, and longest message id. A field's name fits before it.
const WORD_BYTES_MAX: usize = 900;

/// Splits `text` at each CRLF.
fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = memchr::memmem::find_iter(text, b"\r\n").chain([text.len()]);
    ends.scan(0, |start, end| Some(&text[std::mem::replace(start, end + 2)..end]))
}

fn is_forbidden(octet: &u8) -> bool {
    matches!(octet, 0 | b'\r' | b'\n')
}

fn is_blank(octet: &u8) -> bool {
    matches!(octet, b' ' | b'\t')
}

/// True if every host must take the lines of `text`.
pub fn has_valid_lines(text: &[u8]) -> bool {
    lines(text).all(|line| line.len() <= LINE_BYTES_MAX && !line.iter().any(is_forbidden))
}

/// Returns the greatest length up to `max` at which `text` is cut outside a UTF-8 character.
pub(super) fn cut_point(text: &[u8], max: usize) -> usize {
    let begins_character = |at: &usize| text.get(*at).is_none_or(|octet| octet & 0xc0 != 0x80);
    (max.saturating_sub(3)..=max).rfind(begins_character).unwrap_or(max).min(text.len())
}

/// Folds the overlong lines of `header`, and makes spaces of NUL and of bare CR and LF.
pub(super) fn valid_header(header: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(header.len());
    for (number, line) in lines(header).enumerate() {
        out.extend_from_slice(if number == 0 { b"" } else { b"\r\n" });
        let line = Vec::from_iter(line.iter().map(|octet| if is_forbidden(octet) { b' ' } else { *octet }));
        let mut rest = line.as_slice();
        let mut room = LINE_BYTES_MAX;
        while rest.len() > room {
            let blank = (1..=room).rfind(|at| is_blank(&rest[*at]) && !is_blank(&rest[at - 1]));
            let (part, after) = rest.split_at(blank.unwrap_or_else(|| cut_point(rest, room)));
            // A continuation line begins with a blank (RFC 5322 §2.2.3).
            let indent: &[u8] = if blank.is_some() { b"" } else { b" " };
            out.extend([part, b"\r\n", indent].concat());
            rest = after;
            room = LINE_BYTES_MAX - indent.len();
        }
        out.extend_from_slice(rest);
    }
    out
}

/// Breaks a reply into folded lines. Control characters become spaces.
pub(super) fn fold(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    let mut out = String::new();
    let mut column = 0;
    for mut rest in text.trim_end().split(' ') {
        loop {
            let (word, after) = rest.split_at(rest.floor_char_boundary(WORD_BYTES_MAX));
            if column > 0 && column + word.len() > FOLD_COLUMN {
                out += "\r\n    ";
                column = 0;
            } else if column > 0 {
                out.push(' ');
                column += 1;
            }
            out += word;
            column += word.len();
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
    }
    out
}

/// Returns the `Message-ID` of `header` in its angle brackets, if another field can repeat it.
pub(super) fn message_id(header: &[u8]) -> Option<String> {
    let mut all = lines(header);
    let first = all.find_map(|line| {
        let (name, value) = line.split_at(memchr::memchr(b':', line)?);
        name.trim_ascii_end().eq_ignore_ascii_case(b"message-id").then(|| &value[1..])
    })?;
    let folded = all.take_while(|line| line.first().is_some_and(is_blank));
    let value = Vec::from_iter(std::iter::once(first).chain(folded)).concat();
    let value = String::from_utf8_lossy(&value);
    // Some programs omit the brackets.
    let id = match value.split_once('<') {
        Some((_, rest)) => rest.split_once('>')?.0,
        None => value.trim(),
    };
    let (left, right) = id.split_once('@').filter(|_| id.len() <= WORD_BYTES_MAX)?;
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_graphic() && !b"<>@()\\\",;".contains(&b))
    };
    (is_part(left) && is_part(right)).then(|| format!("<{id}>"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_lines_stay_and_others_lose_no_word() {
        let longest = format!("A: {}\r\n\tb\r\n", "a".repeat(995));
        assert_eq!(valid_header(longest.as_bytes()), longest.as_bytes());
        let long = format!("References:{}\r\n", " <a@b.example>".repeat(500));
        let folded = String::from_utf8(valid_header(long.as_bytes())).unwrap();
        assert!(has_valid_lines(folded.as_bytes()) && !has_valid_lines(long.as_bytes()));
        assert_eq!(folded.replace("\r\n ", " "), long);
        assert!(fold(&"word ".repeat(40)).lines().all(|line| line.len() <= 78));
        let reply = fold(&format!("550 a\0\nb {}", "\u{20ac}".repeat(700)));
        assert!(has_valid_lines(reply.as_bytes()) && reply.matches('\u{20ac}').count() == 700);
    }

    #[test]
    fn only_a_sound_message_id_is_repeated() {
        let long = format!("Message-ID: <{}@b>", "a".repeat(990));
        for (header, id) in [
            ("X-Message-ID: <x@b>\r\nmessage-id : (ours) <a@b> <c@d>", Some("<a@b>")),
            ("Message-Id: a@[192.0.2.1]\r\nTo: <c@d>", Some("<a@[192.0.2.1]>")),
            ("Message-ID: <a\nBcc: c@d>", None),
            ("Message-ID: <\u{fc}@b>", None),
            ("Message-ID: <>", None),
            ("Subject: x\r\n Message-ID: <a@b>", None),
            (&long, None),
        ] {
            assert_eq!(message_id(header.as_bytes()).as_deref(), id, "{header}");
        }
    }
}

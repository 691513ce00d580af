//! Removes from an answer what differs between two clusters in the same state.

/// Replaces times and random tokens. Every other byte, and so every count, stays.
pub fn normalise(text: &str) -> String {
    const TIMES: [&str; 3] = ["0000-00-00T00:00:00Z", "0000-00-00 00:00 UTC", "0000-00-00 00:00:00 UTC"];
    let fits = |(form, byte): (u8, u8)| form == byte || (form == b'0' && byte.is_ascii_digit());
    let mut out = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if first != '<' && !first.is_ascii_hexdigit() {
            out.push(first);
            rest = &rest[first.len_utf8()..];
            continue;
        }
        let digits = rest.bytes().take_while(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')).count();
        let (length, replacement) = if rest.starts_with("<time ") {
            (rest.find("</time>").expect("the element ends"), "<time>".into())
        } else if let Some(time) =
            TIMES.iter().find(|it| rest.len() >= it.len() && it.bytes().zip(rest.bytes()).all(fits))
        {
            (time.len(), "TIME".into())
        } else if digits >= 20 {
            (digits, token(&rest[..digits]))
        } else {
            out.push(first);
            (first.len_utf8(), String::new())
        };
        out += &replacement;
        rest = &rest[length..];
    }
    out
}

/// Decodes a cursor, which could carry a name. Of a random token only the length remains.
fn token(hex: &str) -> String {
    let bytes = data_encoding::HEXLOWER.decode(hex.as_bytes()).unwrap_or_default();
    match bytes.len() >= 20 && bytes.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        true => format!("CURSOR({})", normalise(&String::from_utf8_lossy(&bytes))),
        false => format!("RANDOM{}", hex.len()),
    }
}

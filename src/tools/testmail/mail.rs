//! Pure. Test messages. Name and size determine every byte, so a sink can check them on its own.

use std::fmt::Write;

use holdfast_control::operations::drill::search::canary;
use memchr::memmem;

/// Opens the first header of a test message. Its name and size follow.
const HEADER: &str = "X-Holdfast-Test: ";

/// Builds message `name` of run `id`, of about `size` bytes. `name` has eight characters.
pub(crate) fn compose(id: &str, name: &str, size: usize) -> Vec<u8> {
    let canary = canary(id);
    let mut text = format!(
        "{HEADER}{name} {size}\r\nMessage-ID: <{name}@{id}.invalid>\r\nSubject: test message {name}\r\n\r\n\
         {canary}{name} {size}\r\n"
    );
    while text.len() < size {
        let offset = text.len();
        // The leading dot exercises dot-stuffing.
        write!(text, ".{canary}{name} {offset:>30}\r\n").expect("writing to a String does not fail");
    }
    text.into_bytes()
}

/// Returns a test message's name, and whether it is unchanged behind one `Received` and the sender's checks.
pub(crate) fn check<'a>(id: &str, bytes: &'a [u8]) -> Option<(&'a str, bool)> {
    let (added, message) = bytes.split_at(memmem::find(bytes, HEADER.as_bytes())?);
    let value = message[HEADER.len()..].split(|byte| *byte == b'\r').next()?;
    let (name, size) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    let fields = added.split_inclusive(|byte| *byte == b'\n').filter(|line| !matches!(line[0], b' ' | b'\t'));
    let mut fields = fields.filter(|line| !line.starts_with(b"Authentication-Results: "));
    let is_one_header =
        fields.next().is_some_and(|line| line.starts_with(b"Received: ")) && fields.next().is_none();
    let is_same =
        size.parse().is_ok_and(|size: usize| size <= message.len() && compose(id, name, size) == message);
    Some((name, is_one_header && is_same))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_changed_missing_or_added_byte_is_noticed() {
        let message = compose("id", "00000007", 300);
        let is_intact = |added: &str, message: &[u8]| {
            check("id", &[added.as_bytes(), message].concat()) == Some(("00000007", true))
        };
        let received = "Received: from a\r\n\tby b\r\n";
        assert!(is_intact(received, &message));
        assert!(is_intact(&format!("Authentication-Results: a;\r\n\tspf=none\r\n{received}"), &message));
        assert!(!is_intact("", &message) && !is_intact(&received.repeat(2), &message));
        assert!(!is_intact(received, &[&message[..], b"\r\n"].concat()));
        for at in 0..message.len() {
            let mut changed = message.clone();
            changed[at] ^= 1;
            assert!(!is_intact(received, &changed) && !is_intact(received, &message[..at]), "{at}");
        }
    }
}

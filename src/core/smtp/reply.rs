//! Pure. Replies (RFC 5321 §4.2) with enhanced status codes (RFC 2034, RFC 3463). Formats replies
//! to clients, and parses those of destinations within size limits.
//!
//! RFC 5321 §4.2.1 forbids a reply whose lines have different codes, but postscreen and Exim send
//! them. The last code counts, as in Postfix.

use std::fmt::Write as _;

/// Longest reply line that a destination may send, and most lines of a reply. Beyond it the connection is given up.
pub const REPLY_LINE_BYTES_MAX: usize = 4096;
/// See [`REPLY_LINE_BYTES_MAX`].
pub const REPLY_LINES_MAX: usize = 128;
/// Octets of all lines together. Many connections may each wait for the rest of one.
const REPLY_BYTES_MAX: usize = 32 << 10;
/// Characters of a reply that count for who keeps it.
const KEPT_CHARS_MAX: usize = 1000;
/// Characters of a malformed line that its error quotes.
const QUOTED_CHARS_MAX: usize = 120;

/// One of our replies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply {
    code: u16,
    lines: Vec<String>,
    is_filter_refusal: bool,
}

impl Reply {
    /// A reply with an enhanced status code; its class must be that of the reply (RFC 2034 §4). What a client named may be beyond ASCII, and
    /// replies are not.
    pub fn new(code: u16, enhanced: &str, text: &str) -> Reply {
        debug_assert_eq!((code / 100).to_string(), enhanced[..1]);
        let mut line = String::with_capacity(enhanced.len() + 1 + text.len());
        line.extend([enhanced, " "]);
        line.extend(text.chars().map(|c| if matches!(c, ' '..='~') { c } else { '?' }));
        Reply::plain(code, vec![line])
    }

    /// A reply without one: greeting, EHLO, 354 (RFC 2034 §3).
    pub fn plain(code: u16, lines: Vec<String>) -> Reply {
        Reply { code, lines, is_filter_refusal: false }
    }

    /// A refusal by the content filter. Its codes are also those of a denied relay.
    pub fn filter_refusal(why: &str) -> Reply {
        // Cause: The filter refused the message, or the recipient has blocked the sender. Remedy:
        // Run `holdfast trace ID` with the id in the reply, and see filter.md.
        let text = format!("Refused by the content filter: {why}");
        Reply { is_filter_refusal: true, ..Reply::new(550, "5.7.1", &text) }
    }

    /// True for a reply from [`Reply::filter_refusal`].
    pub fn is_filter_refusal(&self) -> bool {
        self.is_filter_refusal
    }

    /// The reply code.
    pub fn code(&self) -> u16 {
        self.code
    }

    /// The text of the first line.
    pub fn text(&self) -> &str {
        self.lines.first().map_or("", |line| line)
    }

    /// The enhanced status code of a reply from [`Reply::new`].
    pub fn status(&self) -> &str {
        self.text().split(' ').next().unwrap_or_default()
    }

    /// Appends the reply as it goes over the wire.
    pub fn write(&self, out: &mut String) {
        let last = self.lines.len().saturating_sub(1);
        for (n, line) in self.lines.iter().enumerate() {
            let between = if n == last { ' ' } else { '-' };
            write!(out, "{}{between}{line}\r\n", self.code).expect("writing to a String does not fail");
        }
    }
}

/// A destination's reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReceivedReply {
    /// The reply code, 200 to 599.
    pub code: u16,
    /// Its lines without code, made printable.
    pub lines: Vec<String>,
}

/// Input that is no reply, or exceeds the bounds. It holds the start of the line at fault.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not an SMTP reply: \"{0}\"")]
pub struct BadReply(String);

impl BadReply {
    fn quoting(line: &[u8]) -> BadReply {
        BadReply(printable(&line[..line.len().min(QUOTED_CHARS_MAX)]))
    }
}

/// Replaces all but printable ASCII, because a peer's words go into logs and notices.
fn printable(text: &[u8]) -> String {
    text.iter().map(|byte| if matches!(byte, 32..=126) { *byte as char } else { '?' }).collect()
}

impl ReceivedReply {
    /// Takes a whole reply off the front of `bytes`: how many octets it took, or `None` if more are needed.
    ///
    /// # Errors
    /// [`BadReply`] if it is none or exceeds the bounds.
    pub fn take(bytes: &[u8]) -> Result<Option<(ReceivedReply, usize)>, BadReply> {
        let mut at = 0;
        let mut lines = Vec::new();
        loop {
            let rest = &bytes[at..];
            let Some(end) = memchr::memchr(b'\n', rest) else {
                let is_too_long = rest.len() > REPLY_LINE_BYTES_MAX;
                return if is_too_long { Err(BadReply::quoting(rest)) } else { Ok(None) };
            };
            let line = rest[..end].strip_suffix(b"\r").unwrap_or(&rest[..end]);
            at += end + 1;
            let is_short = line.len() <= REPLY_LINE_BYTES_MAX && at <= REPLY_BYTES_MAX;
            if line.len() < 3 || !is_short || lines.len() >= REPLY_LINES_MAX {
                return Err(BadReply::quoting(line));
            }
            let digits = std::str::from_utf8(&line[..3]).ok().and_then(|d| d.parse::<u16>().ok());
            let code = digits.filter(|d| (200..600).contains(d)).ok_or_else(|| BadReply::quoting(line))?;
            lines.push((code, printable(line.get(4..).unwrap_or(b""))));
            match line.get(3) {
                Some(b'-') => {}
                Some(b' ') | None => return Ok(Some((ReceivedReply::of_lines(code, lines), at))),
                Some(_) => return Err(BadReply::quoting(line)),
            }
        }
    }

    /// Puts lines with another code last, so that the text begins with the status of `code`.
    fn of_lines(code: u16, mut lines: Vec<(u16, String)>) -> ReceivedReply {
        lines.sort_by_key(|(own, _)| *own != code);
        let text = |(own, text)| if own == code { text } else { format!("[after {own}-{text}]") };
        ReceivedReply { code, lines: lines.into_iter().map(text).collect() }
    }

    /// Its first lines, as far as anybody reads them: a transaction keeps a hundred replies until it is over, which its host may draw out.
    pub fn shortened(self) -> ReceivedReply {
        let mut left = KEPT_CHARS_MAX;
        let cut = |line: String| {
            let kept: String = line.chars().take(left).collect();
            left -= kept.len();
            kept
        };
        let lines = self.lines.into_iter().map(cut).filter(|line| !line.is_empty()).collect();
        ReceivedReply { lines, ..self }
    }

    /// The enhanced status code, or the one that stands for the class (RFC 3463).
    pub fn enhanced(&self) -> String {
        let class = self.code / 100;
        let first = self.lines.first().map_or("", |l| l.as_str());
        let word = first.split(' ').next().unwrap_or("");
        let parts: Vec<&str> = word.split('.').collect();
        let good = parts.len() == 3
            && parts[0] == class.to_string()
            && parts[1..].iter().all(|p| (1..=3).contains(&p.len()) && p.bytes().all(|b| b.is_ascii_digit()));
        if good { word.into() } else { format!("{class}.0.0") }
    }

    /// The whole reply in one line, for logs and notices.
    pub fn one_line(&self) -> String {
        format!("{} {}", self.code, self.lines.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_of_destinations() {
        let (reply, used) = ReceivedReply::take(b"250-a\r\n250-SIZE 10\r\n250 b\r\nrest").unwrap().unwrap();
        assert_eq!((reply.code, reply.lines.len(), used), (250, 3, 27));
        assert_eq!(ReceivedReply::take(b"250-a\r\n25"), Ok(None));
        assert!(ReceivedReply::take(&vec![b'2'; REPLY_LINE_BYTES_MAX + 2]).is_err());
        let (reply, _) = ReceivedReply::take(b"451 4.7.1 later\x1b[31m)\r\n").unwrap().unwrap();
        assert_eq!(
            (reply.enhanced().as_str(), reply.one_line().as_str()),
            ("4.7.1", "451 4.7.1 later?[31m)")
        );
        let (reply, _) = ReceivedReply::take(b"550 5.x no\r\n").unwrap().unwrap();
        assert_eq!(reply.enhanced(), "5.0.0");
    }

    /// P8: a host may have as much to say to each of a hundred recipients, and take its time.
    #[test]
    fn p8_long_replies_take_little_memory() {
        let long = |lines: usize| {
            format!("250-\r\n{}250 end\r\n", format!("250-{}\r\n", "x".repeat(900)).repeat(lines))
        };
        let (reply, _) = ReceivedReply::take(long(30).as_bytes()).unwrap().unwrap();
        let kept = reply.shortened();
        assert_eq!(kept.lines.iter().map(String::len).collect::<Vec<_>>(), [900, 100]);
        assert!(ReceivedReply::take(long(40).as_bytes()).unwrap_err().0.len() <= QUOTED_CHARS_MAX);
    }

    #[test]
    fn the_last_code_counts_and_no_line_is_lost() {
        for (sent, line, status) in [
            ("220-mx ESMTP\r\n521 5.7.1 blocked\r\n", "521 5.7.1 blocked [after 220-mx ESMTP]", "5.7.1"),
            ("550-No\r\n553-5.1.1 a\r\n553 b\r\n", "553 5.1.1 a b [after 550-No]", "5.1.1"),
            ("550-5.1.1 no\r\n451 later\r\n", "451 later [after 550-5.1.1 no]", "4.0.0"),
        ] {
            let (reply, used) = ReceivedReply::take(sent.as_bytes()).unwrap().unwrap();
            assert_eq!((&*reply.one_line(), &*reply.enhanced(), used), (line, status, sent.len()));
        }
    }

    #[test]
    fn a_malformed_line_is_quoted() {
        for line in ["xyz hello", "99 x", "2", "", "250_a", "SSH-2.0-OpenSSH", "* OK \x1b[31m"] {
            let error = ReceivedReply::take(format!("250-a\r\n{line}\r\n").as_bytes()).unwrap_err();
            assert_eq!(error.to_string(), format!("not an SMTP reply: \"{}\"", line.replace('\x1b', "?")));
        }
    }
}

//! Pure. The features of a message, each hashed to a slot.
//!
//! They are the words of subject, text and sender's name, the domains of sender and links, and the
//! extensions of files. Recipients, dates, ids and routes are left out: they teach a corpus's
//! source. Stored models depend on these rules and on the hash, so a change needs a new format in
//! `weights`.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

use crate::reading::{Heading, Reading};

/// The number of slots.
pub const SLOTS: usize = 1 << 20;
const TEXT_CHARS_MAX: usize = 3000;
/// Longer words are encoded data.
const WORD_CHARS_MAX: usize = 30;

/// The slots of one message, in rising order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Features(Vec<u32>);

/// True for the scripts that put no space between words: Thai, kana and Chinese characters.
fn stands_alone(c: char) -> bool {
    matches!(c, '$' | '€' | '£' | '%' | '!' | '\u{e00}'..='\u{e7f}' | '\u{3040}'..='\u{9fff}')
}

/// Shortens a host name. The public suffix list would not do: it changes, and stored models do not.
fn site(host: &str) -> &str {
    if host.starts_with('[') {
        return "[";
    }
    let mut labels = host.rsplit('.');
    let top = labels.next().unwrap_or_default();
    let second = labels.next().unwrap_or_default();
    let is_registry =
        top.len() == 2 && ["ac", "co", "com", "edu", "go", "gov", "ne", "net", "or", "org"].contains(&second);
    let from = host.rmatch_indices('.').nth(if is_registry { 2 } else { 1 });
    &host[from.map_or(0, |(at, _)| at + 1)..]
}

impl From<Features> for String {
    /// Encodes each slot as three bytes, in base64.
    fn from(features: Features) -> String {
        BASE64.encode(&Vec::from_iter(
            features.0.iter().flat_map(|slot| slot.to_be_bytes().into_iter().skip(1)),
        ))
    }
}

impl TryFrom<String> for Features {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Features, &'static str> {
        let bytes = BASE64.decode(text.as_bytes()).or(Err("features are not in base64"))?;
        let slots =
            Vec::from_iter(bytes.as_chunks().0.iter().map(|&[a, b, c]| u32::from_be_bytes([0, a, b, c])));
        let is_valid =
            slots.is_sorted_by(|a, b| a < b) && slots.last().is_none_or(|it| (*it as usize) < SLOTS);
        is_valid.then_some(Features(slots)).ok_or("features are out of order or range")
    }
}

impl Features {
    /// Reads them from a whole message.
    pub fn of(message: &[u8]) -> Features {
        Features::of_read(&Heading::of(message), &Reading::of_start(message, TEXT_CHARS_MAX))
    }

    fn of_read(heading: &Heading, reading: &Reading) -> Features {
        let mut all = Features::default();
        let end = reading.text.char_indices().nth(TEXT_CHARS_MAX).map_or(reading.text.len(), |it| it.0);
        let text = &reading.text[..end];
        for (prefix, words) in
            [("", text), ("", &heading.subject), ("s", &heading.subject), ("n", &heading.name)]
        {
            all.add_words(prefix, words);
        }
        if let Some(author) = &heading.names.author {
            all.add_domain(["d", "t"], author.domain());
        }
        for link in
            reading.links.iter().map(String::as_str).chain([text]).flat_map(|it| it.split("://").skip(1))
        {
            let host = link.split(|c: char| !(c.is_alphanumeric() || ".-".contains(c))).next();
            all.add_domain(["l", "lt"], &host.unwrap_or_default().trim_end_matches('.').to_lowercase());
        }
        for (_, extension) in reading.attachments.iter().filter_map(|it| it.rsplit_once('.')) {
            all.add("e", &extension.to_lowercase());
        }
        all.0.sort_unstable();
        all.0.dedup();
        all
    }

    /// Returns the slots.
    pub fn slots(&self) -> &[u32] {
        &self.0
    }

    /// Adds a feature by FNV-1a, whose upper bits are folded in.
    fn add(&mut self, prefix: &str, word: &str) {
        let bytes = prefix.bytes().chain(*b":").chain(word.bytes());
        let hash = bytes
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, it| (hash ^ u64::from(it)).wrapping_mul(0x100_0000_01b3));
        self.0.push(((hash ^ hash >> 20 ^ hash >> 40) % SLOTS as u64) as u32);
    }

    fn add_words(&mut self, prefix: &str, text: &str) {
        let text = if text.is_ascii() {
            text.to_ascii_lowercase()
        } else {
            String::from_iter(text.nfkc()).to_lowercase()
        };
        let mut word = String::new();
        for c in text.chars().chain([' ']) {
            if c.is_alphanumeric() && !stands_alone(c) {
                word.push(if c.is_numeric() { '0' } else { c });
                continue;
            }
            if (1..=WORD_CHARS_MAX).contains(&word.chars().count()) {
                self.add(prefix, &word);
            }
            word.clear();
            if stands_alone(c) {
                self.add(prefix, c.encode_utf8(&mut [0; 4]));
            }
        }
    }

    fn add_domain(&mut self, [of_domain, of_top]: [&str; 2], host: &str) {
        // Written samples use this reserved name, which would teach only that they are samples.
        if let Some((_, top)) = host.rsplit_once('.').filter(|(_, top)| *top != "example") {
            self.add(of_domain, site(host));
            self.add(of_top, top);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_reader_sees_counts() {
        let of = |header: &str, text: &str| {
            Features::of(format!("From: a@b.org\r\n{header}\r\n{text}").as_bytes())
        };
        let plain = of("", "Pay $250 now");
        assert_eq!(plain.slots().len(), 6);
        assert_eq!(of("To: ann@c.org\r\nDate: today\r\nReceived: by x\r\n", "now, ＰＡＹ $ 999 pay"), plain);
        assert_eq!(of("Content-Type: text/html\r\n", "<b>P</b>ay $250 now"), plain);
        assert_eq!(of("", "请付款").slots().len(), 5);
        assert_eq!(of("", &"a".repeat(50 << 20)).slots().len(), 2);
    }

    #[test]
    fn the_start_of_a_text_gives_the_features_of_the_whole() {
        let numbers = (0..2000_u32).map(|n| format!("w{} ", char::from_u32(0x100 + n).unwrap()));
        let words = Vec::from_iter(numbers);
        for (per_line, end) in [(1, "\r\n"), (7, "   \r\n\r\n\r\n\r\n"), (2000, "")] {
            let text = String::from_iter(words.chunks(per_line).map(|line| line.concat() + end));
            let message = format!("Content-Type: text/plain; charset=utf-8\r\n\r\n{text}").into_bytes();
            let whole = Features::of_read(&Heading::of(&message), &Reading::of(&message));
            assert!(whole.slots().len() > 400 && Features::of(&message) == whole, "{per_line}");
        }
    }

    /// Stored models need the same slots.
    #[test]
    fn the_hash_is_fixed() {
        assert_eq!(Features::of(b"\r\ninvoice").slots(), [262_376]);
    }
}

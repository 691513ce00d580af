//! Pure. Finds what people type: all words, in any order, whatever their case, accents and quotes.

use std::collections::BTreeSet;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

/// Most words of a search that count. Each costs a pass over each text.
const WORDS_MAX: usize = 32;
/// Signs that people put around a word, and do not mean.
const AROUND: [char; 9] = ['"', '\'', ',', ';', '<', '>', '(', ')', '*'];

/// Returns `text` in the one form in which searches and texts are compared.
pub fn normal(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase().replace('`', "'");
    }
    let mut normal = String::with_capacity(text.len());
    // Decomposition would turn this accent, which stands for an apostrophe, into a blank.
    let letters = text.chars().map(|c| if c == '´' { '\'' } else { c }).nfkd().flat_map(char::to_lowercase);
    for c in letters.filter(|c| !is_combining_mark(*c)) {
        match c {
            '‘' | '’' | '‚' | '‛' | '′' | 'ʼ' | '`' => normal.push('\''),
            '“' | '”' | '„' | '«' | '»' => normal.push('"'),
            '‐'..='―' | '−' => normal.push('-'),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}' => {}
            'ß' => normal.push_str("ss"),
            'ς' => normal.push('σ'),
            'ı' => normal.push('i'),
            'ł' => normal.push('l'),
            'ø' => normal.push('o'),
            'đ' => normal.push('d'),
            other => normal.push(other),
        }
    }
    normal
}

/// The words of a search, in normal form.
#[derive(Clone, Debug, Default)]
pub struct Words(BTreeSet<String>);

impl Words {
    /// Reads a search.
    pub fn of(typed: &str) -> Words {
        // A word of nothing but such signs is meant as it is.
        let bare = |word: &str| {
            Some(word.trim_matches(AROUND)).filter(|it| !it.is_empty()).unwrap_or(word).to_owned()
        };
        Words(normal(typed).split_whitespace().take(WORDS_MAX).map(bare).collect())
    }

    /// True if `text` has all of them.
    pub fn are_in(&self, text: &str) -> bool {
        self.0.is_empty() || self.are_in_normal(&normal(text))
    }

    /// The same for a text that is in normal form already. `@example.org` also finds that domain by itself.
    pub fn are_in_normal(&self, text: &str) -> bool {
        let begins_domain =
            |start: &str| text.split_whitespace().any(|it| it.starts_with(start) && !it.contains('@'));
        self.0.iter().all(|word| {
            text.contains(word)
                || word.strip_prefix('@').is_some_and(|it| !it.is_empty() && begins_domain(it))
        })
    }
}

#[test]
fn a_search_finds_all_its_words_in_any_order_and_spelling() {
    for (text, typed, is_found) in [
        ("Pat’s offer", "Pat's offer", true),
        ("Pat's offer", "pat´s", true),
        ("Invoice 9932 from Acme Supplies", "acme invoice", true),
        ("Invoice 9932 from Acme Supplies", "\"Acme\", invoice", true),
        ("Invoice 9932 from Acme Supplies", "acme refund", false),
        ("Re\u{301}sume\u{301} für Großmann", "RÉSUMÉ fur grossmann", true),
        ("ＬＡＢ\u{a0}re\u{200b}sults – Łódź", "lab results - lodz", true),
        ("Clinic\nclinic.example", "@clinic.example", true),
        ("Clinic\nclinic.example", "*@clinic", true),
        ("lab@clinic.example", "@lab", false),
        ("Anything", "*", false),
        ("Anything", " ", true),
    ] {
        assert_eq!(Words::of(typed).are_in(text), is_found, "{typed} in {text}");
    }
}

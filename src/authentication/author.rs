//! Pure. Finds the author's address and domain in the From field (RFC 5322 §3.4, §4.4).
//!
//! The domain that we check must be the one that the reader sees. Sloppy fields therefore have an
//! author only if mail programs cannot take another domain from them.
//!
//! | Field | Author |
//! | --- | --- |
//! | `"a@bank.example" <b@x.example>` | `x.example`, since every parser sees a display name |
//! | `Doe, John <j@x.example>`, `j@x.example <j@x.example>` | `x.example` |
//! | `Lee @ St. Mary <j@x.example>`, `Deals :) <j@x.example>` | `x.example`, the only address |
//! | `j@x.example.` | `x.example`, so that the dot evades no policy |
//! | `a@bank.example <b@x.example>`, two angle addresses | Several |
//! | NUL, a bare CR, a domain in several words | Several |
//! | An `@` that is quoted, commented or encoded, in place of an address | Several |

use std::collections::BTreeSet;

use data_encoding::BASE64_NOPAD;
use memchr::memmem;

/// Longest From value that is parsed. A longer one counts as [`Author::Several`].
const FIELD_BYTES_MAX: usize = 16 * 1024;
/// Longest domain before its conversion to A-labels, whose cost is quadratic.
const UNICODE_DOMAIN_BYTES_MAX: usize = 1024;
/// Longest domain without its final dot (RFC 1035 §2.3.4).
pub(crate) const DOMAIN_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// The party that a message's From names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Author {
    /// No From field, or no address with a domain.
    None,
    /// All addresses lie in one domain.
    One {
        /// The first address: its local part as written, `@`, and `domain`.
        address: String,
        /// The domain, in lower-case A-labels.
        domain: String,
        /// True if the field has exactly one mailbox.
        is_alone: bool,
    },
    /// Several From fields or domains, or a field on whose address mail programs could disagree.
    Several,
}

/// Finds the author, given the raw, still folded values of all From fields.
pub fn find<'a>(mut from_values: impl Iterator<Item = &'a [u8]>) -> Author {
    match (from_values.next(), from_values.next()) {
        (None, _) => Author::None,
        (Some(value), None) if value.len() <= FIELD_BYTES_MAX => match author_of(value) {
            Ok(author) => author,
            Err(Ambiguous) if has_at_sign(value) => {
                behind_sloppy_name(value).map_or(Author::Several, |it| it.1)
            }
            Err(Ambiguous) => Author::None,
        },
        _ => Author::Several,
    }
}

/// Returns the display name of a field that has an author only if that name is passed over.
pub fn sloppy_name(value: &[u8]) -> Option<Vec<u8>> {
    (value.len() <= FIELD_BYTES_MAX && author_of(value).is_err())
        .then(|| behind_sloppy_name(value))?
        .map(|it| it.0)
}

/// Splits a malformed field into a name without any address, and the address that follows it.
fn behind_sloppy_name(value: &[u8]) -> Option<(Vec<u8>, Author)> {
    let unfolded = unfold(value).ok()?;
    let text = unfolded.trim_ascii();
    let start = memchr::memrchr(b'<', text).or(text.iter().rposition(u8::is_ascii_whitespace))?;
    let name = &text[..start];
    let rest = &text[start + 1..];
    let (inside, after) = rest.split_at(memchr::memchr(b'>', rest).unwrap_or(rest.len()));
    let Ok(Author::One { address, domain, is_alone: true }) = author_of(inside) else { return None };
    // Behind an `@`, one of these would end a first address for some programs.
    let is_list = name.iter().skip_while(|byte| **byte != b'@').any(|byte| b"<>,;".contains(byte));
    let hides_address = is_list || name.split(|byte| *byte == b'@').any(has_at_sign) || has_at_sign(after);
    (!hides_address && addresses(name).all(|other| other.eq_ignore_ascii_case(&address)))
        .then(|| (name.trim_ascii().to_vec(), Author::One { address, domain, is_alone: true }))
}

/// Lists all that a reader could take for an address, however malformed `value` is.
pub fn addresses(value: &[u8]) -> impl Iterator<Item = String> {
    let hidden = Vec::from_iter(plain_addresses(&tightened(value)));
    let mut seen = BTreeSet::new();
    plain_addresses(value).chain(hidden).filter(move |it| seen.insert(it.clone()))
}

/// Removes comments, and the white space that may stand within an address (RFC 5322 §4.4).
fn tightened(value: &[u8]) -> Vec<u8> {
    let mut tight = Vec::new();
    let mut depth = 0_usize;
    for &byte in value.iter().take(FIELD_BYTES_MAX) {
        match byte {
            b'(' => depth += 1,
            b')' if depth > 0 => depth -= 1,
            _ if depth > 0 || byte.is_ascii_whitespace() && tight.ends_with(b"@") => {}
            b'@' | b'.' => {
                tight.truncate(tight.trim_ascii_end().len());
                tight.push(byte);
            }
            _ => tight.push(byte),
        }
    }
    tight
}

fn plain_addresses(value: &[u8]) -> impl Iterator<Item = String> {
    let parts = || value.split(|byte| *byte == b'@');
    parts().zip(parts().skip(1)).filter_map(|(before, after)| {
        let before = before.strip_suffix(b"\"").unwrap_or(before);
        let local = before.rsplit(|it| *it <= b' ' || b"\"(),:;<>[\\]".contains(it)).next()?;
        let domain =
            after.split(|it| it.is_ascii() && !it.is_ascii_alphanumeric() && !b"-._".contains(it)).next()?;
        let domain = ascii_domain(String::from_utf8_lossy(domain).trim_end_matches('.'))?;
        let local = String::from_utf8_lossy(local.strip_prefix(b"'").unwrap_or(local));
        (!local.is_empty() && domain.contains('.')).then(|| format!("{local}@{domain}"))
    })
}

/// Returns the name below a public suffix that `domain` lies in, such as `clinic.on.ca`.
///
/// `domain` is in lower case. All address literals share one result.
pub fn organizational_domain(domain: &str) -> &str {
    if domain.starts_with('[') { "[" } else { psl::domain_str(domain).unwrap_or(domain) }
}

/// As [`organizational_domain`], but the free names of a provider, such as `duckdns.org`, are one.
pub fn registered_domain(domain: &str) -> &str {
    let mut name = organizational_domain(domain);
    while psl::suffix(name.as_bytes()).is_some_and(|it| it.typ() == Some(psl::Type::Private)) {
        let Some((_, parent)) = name.split_once('.') else { break };
        if psl::suffix(parent.as_bytes()).is_some_and(|it| it.typ() == Some(psl::Type::Icann) && it == parent)
        {
            break;
        }
        name = parent;
    }
    organizational_domain(name)
}

/// Returns a host name in lower-case A-labels without a final dot, or `None` if `text` is none.
pub(crate) fn ascii_domain(text: &str) -> Option<String> {
    let mut name = match text.len() {
        length if length > UNICODE_DOMAIN_BYTES_MAX => return None,
        _ if text.is_ascii() => text.to_ascii_lowercase(),
        _ => idna::domain_to_ascii(text).ok()?,
    };
    if name.ends_with('.') {
        name.pop();
    }
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    (is_plain && fits_dns(&name)).then_some(name)
}

/// True if `name` is ASCII, and it and its labels have lengths that DNS can carry.
pub(crate) fn fits_dns(name: &str) -> bool {
    name.is_ascii()
        && name.len() <= DOMAIN_BYTES_MAX
        && name.split('.').all(|label| (1..=LABEL_BYTES_MAX).contains(&label.len()))
}

/// True if `name` is `domain` or lies below it. Both must be in lower case.
pub fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Mail programs could read the field in different ways.
struct Ambiguous;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    /// Atoms with their dots, a quoted string with its quotes, or a domain literal.
    Word(&'a [u8]),
    /// One of `<>@,:;`.
    Special(u8),
}

const AT: Token<'_> = Token::Special(b'@');
const OPEN: Token<'_> = Token::Special(b'<');
const CLOSE: Token<'_> = Token::Special(b'>');

/// The part of a field between two separators.
#[derive(Default)]
struct Entry<'a> {
    tokens: Vec<Token<'a>>,
    /// True if one of its comments contains an `@`.
    has_commented_at: bool,
}

struct Mailbox {
    local: String,
    /// `None` for a domain literal, and for an angle address without `@`.
    domain: Option<String>,
    /// True if the display name reads as a further address in the same domain.
    has_rival: bool,
}

fn author_of(value: &[u8]) -> Result<Author, Ambiguous> {
    let unfolded = unfold(value)?;
    let mut mailboxes = Vec::new();
    for entry in entries(&unfolded)? {
        mailboxes.extend(mailbox(&entry)?);
    }
    let Some((first, others)) = mailboxes.split_first() else { return Ok(Author::None) };
    if others.iter().any(|other| other.domain != first.domain) {
        return Err(Ambiguous);
    }
    Ok(first.domain.clone().map_or(Author::None, |domain| Author::One {
        address: format!("{}@{domain}", first.local),
        domain,
        is_alone: others.is_empty() && !first.has_rival,
    }))
}

/// Removes the line ends of folding (RFC 5322 §2.2.3). Some programs end the field at any other.
fn unfold(value: &[u8]) -> Result<Vec<u8>, Ambiguous> {
    let mut unfolded = Vec::with_capacity(value.len());
    for (at, &byte) in value.iter().enumerate() {
        match (byte, value.get(at + 1)) {
            (b'\r', Some(b'\n') | None) | (b'\n', Some(b' ' | b'\t') | None) => {}
            (b'\r' | b'\n' | 0, _) => return Err(Ambiguous),
            _ => unfolded.push(byte),
        }
    }
    Ok(unfolded)
}

/// Splits at `,`, `:` and `;` outside angle brackets. A group's name becomes an entry of its own.
fn entries(mut rest: &[u8]) -> Result<Vec<Entry<'_>>, Ambiguous> {
    let mut entries = Vec::new();
    let mut entry = Entry::default();
    let mut is_in_angle = false;
    while let Some(&first) = rest.first() {
        let length = match first {
            b'"' | b'(' => enclosed_length(rest)?,
            b'[' if entry.tokens.last() == Some(&AT) => 1 + memchr::memchr(b']', rest).ok_or(Ambiguous)?,
            _ => rest.iter().take_while(|byte| !b" \t\"()<>@,:;".contains(byte)).count().max(1),
        };
        let (text, after) = rest.split_at(length);
        rest = after;
        match first {
            b' ' | b'\t' => {}
            b'(' => entry.has_commented_at |= has_at_sign(text),
            b')' => return Err(Ambiguous),
            b',' | b':' | b';' if !is_in_angle => entries.push(std::mem::take(&mut entry)),
            b'<' | b'>' | b'@' | b',' | b':' | b';' => {
                is_in_angle = first == b'<' || is_in_angle && first != b'>';
                entry.tokens.push(Token::Special(first));
            }
            // Some programs let a backslash escape a delimiter even outside quotes.
            _ if text.ends_with(b"\\") => return Err(Ambiguous),
            // Some programs do not know literals, and find an address within one.
            b'[' if text.iter().any(|byte| b"@<\"(".contains(byte)) => return Err(Ambiguous),
            _ => entry.tokens.push(Token::Word(text)),
        }
    }
    entries.push(entry);
    Ok(entries)
}

/// Measures the quoted string or nested comment that opens `text` (RFC 5322 §3.2.2, §3.2.4).
fn enclosed_length(text: &[u8]) -> Result<usize, Ambiguous> {
    let is_comment = text.starts_with(b"(");
    let mut depth = 1;
    let mut bytes = text.iter().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        match (byte, is_comment) {
            (b'\\', _) => _ = bytes.next(),
            (b'(', true) => depth += 1,
            (b')', true) | (b'"', false) => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Ok(at + 1);
        }
    }
    Err(Ambiguous)
}

/// Returns `None` for mere words, such as a group's name or the `Doe` of `Doe, John`.
fn mailbox(entry: &Entry<'_>) -> Result<Option<Mailbox>, Ambiguous> {
    let tokens = &entry.tokens[..];
    let has_angle = tokens.contains(&OPEN) || tokens.contains(&CLOSE);
    if !tokens.contains(&AT) {
        if entry.has_commented_at || !is_harmless(tokens) {
            return Err(Ambiguous);
        }
        return Ok(has_angle.then(|| Mailbox { local: String::new(), domain: None, has_rival: false }));
    }
    if !has_angle {
        return address(tokens).map(Some);
    }
    let (name, rest) = split_at_token(tokens, OPEN).ok_or(Ambiguous)?;
    let (inside, after) = split_at_token(rest, CLOSE).ok_or(Ambiguous)?;
    if name.contains(&CLOSE) || !are_words(after) || !is_harmless(after) {
        return Err(Ambiguous);
    }
    let mailbox = address(without_route(inside)?)?;
    Ok(Some(Mailbox { has_rival: names_rival(name, &mailbox)?, ..mailbox }))
}

/// Drops an obsolete route, `@a,@b:` (RFC 5322 §4.4).
fn without_route<'t, 'a>(inside: &'t [Token<'a>]) -> Result<&'t [Token<'a>], Ambiguous> {
    let Some((route, address)) = split_at_token(inside, Token::Special(b':')) else { return Ok(inside) };
    let mut hops = route.split(|token| *token == Token::Special(b','));
    let is_route = hops.all(|hop| matches!(hop, [] | [AT, Token::Word(_)])) && route.contains(&AT);
    if is_route { Ok(address) } else { Err(Ambiguous) }
}

/// Reads `local@domain`. Words before it are taken for a name, as in `John j@x.example`.
fn address(tokens: &[Token<'_>]) -> Result<Mailbox, Ambiguous> {
    let [before @ .., AT, Token::Word(domain)] = tokens else { return Err(Ambiguous) };
    let is_joined = |pair: &&[Token<'_>]| match pair {
        [Token::Word(left), Token::Word(right)] => left.ends_with(b".") || right.starts_with(b"."),
        _ => false,
    };
    let local_words = 1 + before.windows(2).rev().take_while(is_joined).count();
    let (name, local) = before.split_at(before.len().checked_sub(local_words).ok_or(Ambiguous)?);
    let local = words(local).collect::<Vec<_>>().concat();
    // Programs that decode an encoded word here show another address (RFC 2047 §5 forbids it).
    let is_encoded = memmem::find(&local, b"=?").is_some() && memmem::find(&local, b"?=").is_some();
    if !are_words(before) || !is_harmless(name) || is_encoded || local.iter().any(u8::is_ascii_control) {
        return Err(Ambiguous);
    }
    let is_literal = domain.starts_with(b"[");
    let domain = if is_literal { None } else { Some(domain_of(domain).ok_or(Ambiguous)?) };
    Ok(Mailbox { local: String::from_utf8_lossy(&local).into_owned(), domain, has_rival: false })
}

/// Judges an unquoted `@` in a display name. True if it forms another address of the same domain.
fn names_rival(name: &[Token<'_>], mailbox: &Mailbox) -> Result<bool, Ambiguous> {
    let Some((before, after)) = split_at_token(name, AT) else { return Ok(false) };
    if after.contains(&AT) {
        return Err(Ambiguous);
    }
    // Words without a dot, as in `Team @ Shop`, are nobody's domain.
    if words(after).all(|word| word.is_ascii() && !word.contains(&b'.')) {
        return Ok(false);
    }
    let domain = words(after).next().map(|word| word.strip_suffix(b"'").unwrap_or(word)).and_then(domain_of);
    let continues = words(after).nth(1).is_some_and(|word| word.starts_with(b"."));
    if domain.is_none() || domain != mailbox.domain || continues {
        return Err(Ambiguous);
    }
    let local = words(before).last().map(|word| word.strip_prefix(b"'").unwrap_or(word));
    Ok(!local.is_some_and(|local| local.eq_ignore_ascii_case(mailbox.local.as_bytes())))
}

fn domain_of(word: &[u8]) -> Option<String> {
    ascii_domain(str::from_utf8(word).ok()?)
}

fn split_at_token<'t, 'a>(
    tokens: &'t [Token<'a>],
    at: Token<'_>,
) -> Option<(&'t [Token<'a>], &'t [Token<'a>])> {
    let position = tokens.iter().position(|token| *token == at)?;
    Some((&tokens[..position], &tokens[position + 1..]))
}

fn words<'a>(tokens: &[Token<'a>]) -> impl Iterator<Item = &'a [u8]> {
    tokens.iter().filter_map(|token| match token {
        Token::Word(word) => Some(*word),
        Token::Special(_) => None,
    })
}

fn are_words(tokens: &[Token<'_>]) -> bool {
    words(tokens).count() == tokens.len()
}

/// True if no word could be shown as an address.
fn is_harmless(tokens: &[Token<'_>]) -> bool {
    !words(tokens).any(has_at_sign)
}

/// True if `text` contains an `@`, plainly or in an encoded word (RFC 2047 §4).
fn has_at_sign(text: &[u8]) -> bool {
    let parts: Vec<&[u8]> = text.split(|&byte| byte == b'?').collect();
    let is_encoded_at = |pair: &[&[u8]]| match pair {
        [b"q" | b"Q", payload] => memmem::find(payload, b"=40").is_some(),
        // A payload that we cannot decode may yield anything to a laxer decoder.
        [b"b" | b"B", payload] => {
            let unpadded = payload.len() - payload.iter().rev().take_while(|&&byte| byte == b'=').count();
            BASE64_NOPAD.decode(&payload[..unpadded]).ok().is_none_or(|decoded| decoded.contains(&b'@'))
        }
        _ => false,
    };
    text.contains(&b'@') || parts.windows(2).any(is_encoded_at)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(value: &[u8]) -> Author {
        find([value].into_iter())
    }

    fn one(address: &str, is_alone: bool) -> Author {
        let domain = address.rsplit_once('@').unwrap().1.into();
        Author::One { address: address.into(), domain, is_alone }
    }

    #[track_caller]
    fn check(expected: &Author, values: &[&[u8]]) {
        for value in values {
            assert_eq!(of(value), *expected, "{}", value.escape_ascii());
        }
    }

    #[test]
    fn valid_and_sloppy_fields_have_one_author() {
        #[rustfmt::skip]
        check(&one("j@x.example", true), &[
            b"j@x.example", b" John\r\n\t<j@X.Example>\r\n", b"j@x.example (John (a@y.example) \\))",
            b"\"Doe, \\\"J\\\" <a@y.example>\" <j@x.example>", b"Team: j@x.example;", b",j@x.example,",
            b"<@a.example,@b.example:j@x.example>", b"j (c) @ (c) x.example", b"j@x.example.",
            b"J\xf6rg <j@x.example>", "Jörg <j@x.example>".as_bytes(), b"=?utf-8?q?a=40b?= <j@x.example>",
            b"Doe, John <j@x.example>", b"j@x.example <j@x.example>", b"'j@x.example' <j@x.example>",
            b"J. Doe [Sales] <j@x.example>", b"Team @ Shop <j@x.example>", b"Re: News <j@x.example>",
            b"John j@x.example", b"<j@x.example> John", b"<j@x.example", b"\\<j@x.example>",
            b"Prof. Oz @ Mt. Sinai <j@x.example>", b"Sale ;-) <j@x.example>", b"1) News j@x.example",
            b"Sad :( <j@x.example>", b"27\" Screens <j@x.example>", b"We <3 you <j@x.example>",
            b"A -> B <j@x.example>", b"Us @ home @ work <j@x.example>", b"j@x.example :) <j@x.example>",
        ]);
        check(&one("j@x.example", false), &[b"j@x.example, k@X.example", b"k@x.example <j@x.example>"]);
        check(&one("j@xn--bcher-kva.example", true), &["j@Bücher.example".as_bytes()]);
        check(&one("\"a@y.example\"@x.example", true), &[b"\"a@y.example\"@x.example"]);
        check(&one("j.doe@x.example", true), &[b"j . doe@x.example"]);
    }

    #[test]
    fn fields_without_a_domain_have_no_author() {
        assert_eq!(find(std::iter::empty()), Author::None);
        #[rustfmt::skip]
        check(&Author::None, &[
            b"", b"root (Cron)", b"Daemon <>", b"<root>", b"Nobody:;", b"\"John", b"j@[IPv6:::1]",
            b"=?utf-8?b?Sm9obg==?= <>",
        ]);
    }

    #[test]
    fn fields_that_programs_could_read_differently_have_several_authors() {
        assert_eq!(find([&b"j@x.example"[..]; 2].into_iter()), Author::Several);
        assert_eq!(of(&[&b"j@x.example"[..], &[b' '; FIELD_BYTES_MAX]].concat()), Author::Several);
        #[rustfmt::skip]
        check(&Author::Several, &[
            b"a@bank.example, j@x.example", b"a@bank.example <j@x.example>", b"a@bank.example: j@x.example;",
            b"<a@bank.example> <j@x.example>", b"<j@x.example> a@bank.example",
            b"\"a@bank.example <j@x.example>", b"(a@bank.example <j@x.example>",
            b"a@bank.example\0.x.example", b"a@bank.example\r<j@x.example>", b"a@bank.example@x.example",
            b"a@bank.example(c).x.example", b"a@bank.example..", b"a@bank.example\\", b"a@b\xe4nk.example",
            b"\"a@bank.example\"", b"\"a@bank.example\" <>", b"(a@bank.example)", b"a@bank.example <>",
            b"\"a@bank.example\", j@x.example", b"<a>, j@x.example", b"@bank.example",
            b"<a@bank.example:j@x.example>", b"=?utf-8?b?YUBiYW5rLmV4YW1wbGU=?=", b"j@[a@bank.example]",
            b"=?utf-8?q?a=40bank.example=00?=@x.example", b"<a @bank.example> <j@x.example>", b"a()@bank.example, j@x.example",
            b"a @ bank(c).example <j@x.example>", b"a@bank. example, j@x.example", b"a@bank .example <j@x.example>",
        ]);
    }

    #[test]
    fn every_address_of_a_field_is_listed() {
        let field = b"'a@one.example' (b@Two.example.) Us @ St. Mary <\"c\"@three.example>, d@home";
        assert_eq!(Vec::from_iter(addresses(field)), ["a@one.example", "b@two.example", "c@three.example"]);
    }

    proptest! {
        #[test]
        fn any_field_gives_a_plain_domain_or_none(
            value in r#"([ <>@,:;"()\\\[\].ä]|j|x\.example|j@x\.example|\r\n |=\?u\?b\?|\?=){0,12}"#,
            bytes in any::<Vec<u8>>(),
        ) {
            for author in [of(value.as_bytes()), of(&bytes)] {
                if let Author::One { address, domain, .. } = author {
                    prop_assert_eq!(ascii_domain(&domain), Some(domain.clone()));
                    prop_assert!(address.ends_with(&domain) && !address.contains(['\r', '\n']));
                }
            }
        }

        #[test]
        fn a_quoted_name_never_changes_the_author(name in "[ -~ä]{0,30}") {
            let value = format!("\"{}\" <j@x.example>", name.replace('\\', "\\\\").replace('"', "\\\""));
            prop_assert_eq!(of(value.as_bytes()), one("j@x.example", true));
        }
    }
}

//! A small Rust lexer: enough to find paths and items without being misled by comments or strings.

/// A word, a literal, `::`, or one punctuation character.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    pub(super) line: usize,
}

/// Splits `source` into tokens, dropping comments and white space.
pub(super) fn lex(source: &str) -> Vec<Token<'_>> {
    let mut rest = source;
    let mut line = 1;
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let comment = comment_length(rest);
        let length = comment.or_else(|| literal_length(rest)).unwrap_or_else(|| match first {
            ':' if rest.starts_with("::") => 2,
            _ if is_word_char(first) => rest.find(|c| !is_word_char(c)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        });
        let text = &rest[..length];
        if comment.is_none() && !first.is_whitespace() {
            tokens.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = &rest[length..];
    }
    tokens
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(is_word_char)
}

/// Returns the length of a comment at the start of `rest`. Block comments are assumed not to nest.
fn comment_length(rest: &str) -> Option<usize> {
    match rest.get(..2)? {
        "//" => Some(rest.find('\n').unwrap_or(rest.len())),
        "/*" => Some(rest.find("*/")? + 2),
        _ => None,
    }
}

/// Returns the length of a string or character literal at the start of `rest`.
fn literal_length(rest: &str) -> Option<usize> {
    if let Some(raw) = rest.strip_prefix('r').or_else(|| rest.strip_prefix("br")) {
        let hashes = &raw[..raw.len() - raw.trim_start_matches('#').len()];
        let content = raw[hashes.len()..].strip_prefix('"')?;
        let (_, after) = content.split_once(&format!("\"{hashes}"))?;
        return Some(rest.len() - after.len());
    }
    let mut chars = rest.char_indices();
    let quote = chars.next()?.1;
    // Any other apostrophe begins a lifetime.
    let is_char = quote == '\'' && (rest.starts_with("'\\") || rest.chars().nth(2) == Some('\''));
    if quote != '"' && !is_char {
        return None;
    }
    loop {
        let (at, c) = chars.next()?;
        if c == '\\' {
            chars.next();
        } else if c == quote {
            return Some(at + 1);
        }
    }
}

/// Returns the index of the last token of the item, statement or field that `tokens` begins with.
pub(super) fn item_end(tokens: &[Token<'_>]) -> usize {
    let mut depth = 0;
    let mut may_be_field = true;
    for (at, token) in tokens.iter().enumerate() {
        match token.text {
            "fn" | "impl" | "struct" | "enum" | "trait" | "type" | "const" | "static" => may_be_field = false,
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" if depth == 0 => return at - 1,
            "}" if depth == 1 => return at,
            ")" | "]" | "}" => depth -= 1,
            ";" if depth == 0 => return at,
            "," if depth == 0 && may_be_field => return at,
            _ => {}
        }
    }
    tokens.len() - 1
}

/// Removes everything that is marked `#[cfg(test)]`.
pub(super) fn without_tests<'a>(mut tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    const MARK: [&str; 7] = ["#", "[", "cfg", "(", "test", ")", "]"];
    let mut kept = Vec::new();
    while let [first, rest @ ..] = tokens {
        if tokens.iter().map(|token| token.text).take(MARK.len()).eq(MARK) {
            tokens = &tokens[item_end(tokens) + 1..];
        } else {
            kept.push(*first);
            tokens = rest;
        }
    }
    kept
}

#[test]
fn comments_literals_and_test_items_hide_their_content() {
    let source = "a::b /* { */ '{' &'x \"\\\"}\" r#\"\"}\"# // }\n#[cfg(test)] fn t<A, B>() { {} }\nz";
    let tokens = without_tests(&lex(source));
    let texts: Vec<&str> = tokens.iter().map(|token| token.text).collect();
    assert_eq!(texts, ["a", "::", "b", "'{'", "&", "'", "x", "\"\\\"}\"", "r#\"\"}\"#", "z"]);
    assert_eq!(tokens.last().unwrap().line, 3);
}

//! Pure. The hash of a body that arrives in pieces (RFC 6376 §3.4.3, §3.4.4).
//!
//! Memory is constant: line ends and white space that may prove trailing are only counted.
//! A bare LF counts as CRLF, and a bare CR as text.

use std::sync::LazyLock;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use memchr::memmem::Finder;
use memchr::{memchr, memchr_iter, memchr2_iter};

use super::canonical::Form;

/// Bytes that are gathered for one call of the digest. Longer runs go to it directly.
const BATCH_BYTES_MAX: usize = 4096;

static TWO_SPACES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"  "));

/// The SHA-256 of a canonical body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyHash(pub(super) [u8; SHA256_OUTPUT_LEN]);

/// Hashes a body. The result does not depend on how the body is split.
pub struct BodyHasher {
    form: Form,
    digest: Context,
    /// Canonical bytes that `digest` has not seen; at most `BATCH_BYTES_MAX`.
    batch: Vec<u8>,
    /// Line ends since the last text.
    pending_line_ends: u64,
    /// True if white space follows the last text or line end. Relaxed form only.
    pending_space: bool,
    /// True if the last piece ended with a CR, which may begin a line end.
    pending_cr: bool,
    has_text: bool,
}

impl BodyHasher {
    /// Starts a hash in the relaxed form, in which we sign.
    pub fn new() -> BodyHasher {
        BodyHasher::in_form(Form::Relaxed)
    }

    pub(super) fn in_form(form: Form) -> BodyHasher {
        BodyHasher {
            form,
            digest: Context::new(&SHA256),
            batch: Vec::with_capacity(BATCH_BYTES_MAX),
            pending_line_ends: 0,
            pending_space: false,
            pending_cr: false,
            has_text: false,
        }
    }

    /// Adds the next piece of the body.
    pub fn update(&mut self, piece: &[u8]) {
        let Some(&first) = piece.first() else { return };
        if self.pending_cr && first != b'\n' {
            self.add_text(b"\r");
        }
        // One search of the whole piece spares most bodies two searches for each line.
        let is_plain = self.form == Form::Simple || has_only_single_spaces(piece);
        let mut start = 0;
        for line_feed in memchr_iter(b'\n', piece) {
            self.add_line_part(&piece[start..line_feed], is_plain);
            self.pending_space = false;
            self.pending_line_ends += 1;
            start = line_feed + 1;
        }
        self.add_line_part(&piece[start..], is_plain);
        self.pending_cr = piece.ends_with(b"\r");
    }

    /// Ends the body.
    pub fn finish(mut self) -> BodyHash {
        if self.pending_cr {
            self.add_text(b"\r");
        }
        // An empty body is one line end in the simple form, and nothing in the relaxed form.
        if self.has_text || self.form == Form::Simple {
            self.emit(b"\r\n");
        }
        self.digest.update(&self.batch);
        let mut hash = [0; SHA256_OUTPUT_LEN];
        hash.copy_from_slice(self.digest.finish().as_ref());
        BodyHash(hash)
    }

    /// Adds bytes without an LF, except for a last CR.
    fn add_line_part(&mut self, part: &[u8], is_plain: bool) {
        let part = part.strip_suffix(b"\r").unwrap_or(part);
        if self.form == Form::Simple {
            return self.add_text(part);
        }
        let is_unchanged = !part.starts_with(b" ") && !part.ends_with(b" ");
        if is_unchanged && (is_plain || has_only_single_spaces(part)) {
            return self.add_text(part);
        }
        let mut start = 0;
        for space in memchr2_iter(b' ', b'\t', part) {
            self.add_text(&part[start..space]);
            self.pending_space = true;
            start = space + 1;
        }
        self.add_text(&part[start..]);
    }

    /// Adds bytes that stay as they are, after everything that was pending.
    fn add_text(&mut self, text: &[u8]) {
        if text.is_empty() {
            return;
        }
        for _ in 0..std::mem::take(&mut self.pending_line_ends) {
            self.emit(b"\r\n");
        }
        if std::mem::take(&mut self.pending_space) {
            self.emit(b" ");
        }
        self.emit(text);
        self.has_text = true;
    }

    #[inline]
    fn emit(&mut self, bytes: &[u8]) {
        if self.batch.len() + bytes.len() > BATCH_BYTES_MAX {
            self.digest.update(&self.batch);
            self.batch.clear();
        }
        if bytes.len() > BATCH_BYTES_MAX {
            self.digest.update(bytes)
        } else {
            self.batch.extend_from_slice(bytes)
        }
    }
}

impl Default for BodyHasher {
    fn default() -> BodyHasher {
        BodyHasher::new()
    }
}

fn has_only_single_spaces(bytes: &[u8]) -> bool {
    memchr(b'\t', bytes).is_none() && TWO_SPACES.find(bytes).is_none()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::digest;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// Makes the canonical form of a whole body, step by step.
    fn reference(body: &str, form: Form) -> String {
        let mut text = body.replace("\r\n", "\n") + "\n";
        if form == Form::Relaxed {
            text = text.replace('\t', " ");
            while text.contains("  ") {
                text = text.replace("  ", " ");
            }
            text = text.replace(" \n", "\n");
        }
        match (text.trim_end_matches('\n'), form) {
            ("", Form::Relaxed) => String::new(),
            (lines, _) => lines.replace('\n', "\r\n") + "\r\n",
        }
    }

    fn check(body: &str, piece_sizes: &[usize], form: Form, canonical: &str) {
        let mut hasher = BodyHasher::in_form(form);
        let mut rest = body.as_bytes();
        for size in piece_sizes {
            let piece;
            (piece, rest) = rest.split_at(rest.len().min(*size));
            hasher.update(piece);
        }
        hasher.update(rest);
        assert_eq!(hasher.batch.capacity(), BATCH_BYTES_MAX);
        assert_eq!(hasher.finish().0, digest(&SHA256, canonical.as_bytes()).as_ref(), "{form:?} {body:?}");
    }

    #[test]
    fn bodies_have_their_canonical_forms() {
        for (body, simple, relaxed) in [
            ("", "\r\n", ""),
            ("\r\n\r\n", "\r\n", ""),
            (" \r\n\t\r\n", " \r\n\t\r\n", ""),
            ("a", "a\r\n", "a\r\n"),
            ("a\n\nb\n\n", "a\r\n\r\nb\r\n", "a\r\n\r\nb\r\n"),
            ("\ta \t b \r\n", "\ta \t b \r\n", " a b\r\n"),
            ("a \r\r\n\r", "a \r\r\n\r\r\n", "a \r\r\n\r\r\n"),
        ] {
            check(body, &[], Form::Simple, simple);
            check(body, &[], Form::Relaxed, relaxed);
        }
    }

    #[test]
    fn fifty_mebibytes_are_hashed_in_pieces() {
        let body = "A line of ordinary words, about as long as mail programs make them.\r\n".repeat(760_000);
        check(&body, &[256 * 1024; 200], Form::Relaxed, &body);
    }

    proptest! {
        #[test]
        fn any_split_of_a_body_has_the_hash_of_the_reference(
            parts in vec((select(&["a", "b c", " ", "\t", "\r", "\n", "\r\n"][..]), 0..60_usize), 0..40),
            piece_sizes in vec(prop_oneof![9 => 0..4_usize, 1 => 0..9000_usize], 0..60),
        ) {
            let repeats = |dice: usize| if dice == 0 { BATCH_BYTES_MAX + 1 } else { 1 };
            let body: String = parts.iter().map(|(part, dice)| part.repeat(repeats(*dice))).collect();
            for form in [Form::Simple, Form::Relaxed] {
                check(&body, &piece_sizes, form, &reference(&body, form));
            }
        }
    }
}

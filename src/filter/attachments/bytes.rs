//! Pure. Reads numbers and texts from a stranger's bytes. Each reader fails at their end.

/// The bytes that are left.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, count: u64) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count.try_into().ok()?)?;
        self.0 = rest;
        Some(taken)
    }

    /// Reads a little-endian number of up to eight bytes.
    pub(super) fn number(&mut self, bytes: u64) -> Option<u64> {
        Some(self.take(bytes)?.iter().rev().fold(0, |number, it| number << 8 | u64::from(*it)))
    }

    /// Reads a number with seven bits in each byte, the lowest first.
    pub(super) fn leb128(&mut self) -> Option<u64> {
        let length = self.0.iter().take(10).position(|it| *it < 0x80)? + 1;
        Some(self.take(length as u64)?.iter().rev().fold(0, |number, it| number << 7 | u64::from(it & 0x7f)))
    }

    /// Reads a number of 7z, whose first byte has a leading one for each further byte.
    pub(super) fn packed(&mut self) -> Option<u64> {
        let first = self.take(1)?[0];
        let further = u64::from(first.leading_ones());
        let high = if further < 7 { u64::from(first & 0x7f >> further) << (8 * further) } else { 0 };
        Some(high | self.number(further)?)
    }

    /// Skips `bytes` if they come next.
    pub(super) fn skips(&mut self, bytes: &[u8]) -> bool {
        self.0.strip_prefix(bytes).map(|rest| self.0 = rest).is_some()
    }
}

/// Returns the text before the first NUL.
pub(super) fn until_nul(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.split(|it| *it == 0).next().unwrap_or_default()).into()
}

/// Decodes little-endian UTF-16.
pub(super) fn utf16(bytes: &[u8]) -> String {
    String::from_utf16_lossy(&Vec::from_iter(bytes.as_chunks().0.iter().map(|it| u16::from_le_bytes(*it))))
}

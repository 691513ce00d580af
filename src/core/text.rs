//! Pure. Values as people read them, for the command line, pages and reports.

/// Returns `octets` in lower-case hexadecimal.
pub fn hex(octets: &[u8]) -> String {
    octets.iter().map(|octet| format!("{octet:02x}")).collect()
}

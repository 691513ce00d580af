//! Pure. The service's own logo.

use bytes::Bytes;

/// An image.
#[derive(Clone, Debug)]
pub struct Logo {
    /// Its media type.
    pub media_type: &'static str,
    /// Its content.
    pub bytes: Bytes,
    /// A checksum of that, for links.
    pub version: String,
}

impl Logo {
    /// The largest file.
    pub const BYTES_MAX: usize = 256 << 10;

    /// Recognises an image by its content.
    ///
    /// # Errors
    /// The remedy for a file that is too large or of another kind.
    pub fn new(bytes: Vec<u8>) -> Result<Logo, &'static str> {
        let media_type = match &bytes[..] {
            _ if bytes.len() > Logo::BYTES_MAX => {
                return Err("is larger than 256 KiB; pages show it 30 pixels high");
            }
            [0x89, b'P', b'N', b'G', ..] => "image/png",
            [0xff, 0xd8, 0xff, ..] => "image/jpeg",
            text if memchr::memmem::find(text, b"<svg").is_some() => "image/svg+xml",
            _ => return Err("is no PNG, JPEG or SVG image"),
        };
        Ok(Logo { media_type, version: format!("{:08x}", crc32fast::hash(&bytes)), bytes: bytes.into() })
    }
}

//! Pure. The logo of the service, or of a reseller.

use bytes::Bytes;
use data_encoding::BASE64;

use super::error::ServiceResult;
use super::ids::ResellerId;
use super::reseller::Reseller;
use super::view::View;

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

    /// The largest file in a mail, and of a reseller.
    pub const MAILED_BYTES_MAX: usize = 40 << 10;

    /// True if mail programs show it, and it is small enough to go with each mail.
    pub fn fits_mail(&self) -> bool {
        self.bytes.len() <= Logo::MAILED_BYTES_MAX && self.media_type != "image/svg+xml"
    }

    /// Reads a reseller's logo.
    pub fn of_reseller(view: &View<'_>, id: &ResellerId) -> ServiceResult<Option<Logo>> {
        let stored = view.peek(&Reseller::logo_key(id))?;
        Ok(stored.and_then(|text| Logo::new(BASE64.decode(text.as_bytes()).ok()?).ok()))
    }

    /// Recognizes an image by its content.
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

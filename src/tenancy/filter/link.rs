//! Pure. The token in a digest's link: `ITEM-CUSTOMER-SIGNATURE`.
//!
//! It stands for one recipient of one message, and so for one mailbox. It grants no login, because
//! digests get forwarded. It needs no record, and ends with its item or with a rotation of the
//! cluster's secret.

use data_encoding::BASE32_DNSSEC;
use holdfast_core::queue::quarantine::ItemId;

use crate::error::{ServiceError, ServiceResult};
use crate::ids::CustomerId;
use crate::secret;
use crate::view::View;

/// Bytes of a signature.
const SIGNATURE_BYTES: usize = 15;

/// Returns the token for a customer's item.
pub fn token(view: &View<'_>, customer: &str, item: ItemId) -> ServiceResult<String> {
    let signed = format!("{item}-{customer}");
    let hash = view.signature("quarantine link", signed.as_bytes())?;
    Ok(format!("{signed}-{}", BASE32_DNSSEC.encode(&hash[..SIGNATURE_BYTES])))
}

/// Returns what a token stands for. Not found if it is cut or altered.
pub fn read(view: &View<'_>, text: &str) -> ServiceResult<(CustomerId, ItemId)> {
    let mut parts = text.rsplitn(3, '-').skip(1);
    let named = parts.next().and_then(CustomerId::parse).zip(parts.next().and_then(ItemId::parse));
    let (customer, item) = named.ok_or(ServiceError::NotFound)?;
    let is_signed = secret::equal(text, &token(view, customer.as_str(), item)?);
    is_signed.then_some((customer, item)).ok_or(ServiceError::NotFound)
}

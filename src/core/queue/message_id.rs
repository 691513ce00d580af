//! Pure. The id of a message, and the cluster time from which it is made.

use std::fmt;

use bincode::{Decode, Encode};

/// Cluster time in milliseconds since the cluster was formed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct ClusterTime(pub u64);

/// A message id of 80 bits: creation time (42), node (8), start number (14) and a counter (16). Ids
/// sort by time and are unique across nodes and restarts. See [`super::Queue::knows_id`] for restores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct MessageId(pub u128);

holdfast_storage::columns!(MessageId { 0: u128 });

const DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

impl MessageId {
    /// Bits of the parts below the tick.
    const BELOW_TICK: u32 = 38;

    /// Builds an id created at `tick` on `node`.
    pub fn new(tick: ClusterTime, node: u64, start: u64, count: u16) -> MessageId {
        let low = (node as u128 & 0xff) << 30 | (start as u128 & 0x3fff) << 16 | count as u128;
        MessageId((tick.0 as u128 & ((1 << 42) - 1)) << Self::BELOW_TICK | low)
    }

    /// The cluster time at which the id was created.
    pub fn created_at(self) -> ClusterTime {
        ClusterTime((self.0 >> Self::BELOW_TICK) as u64)
    }

    /// The number of the cluster that made it, if that was in a fleet.
    pub fn cluster(self) -> u8 {
        (self.0 >> 8) as u8
    }

    /// True if the id has no more than its 80 bits.
    pub fn is_well_formed(self) -> bool {
        self.0 >> 80 == 0
    }

    /// Reads an id as [`fmt::Display`] writes it; lower case is accepted.
    pub fn parse(text: &str) -> Option<MessageId> {
        if text.len() != 16 {
            return None;
        }
        text.bytes()
            .try_fold(0u128, |number, byte| {
                let digit = DIGITS.iter().position(|d| *d == byte.to_ascii_uppercase())?;
                Some(number << 5 | digit as u128)
            })
            .map(MessageId)
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text: [u8; 16] = std::array::from_fn(|n| DIGITS[(self.0 >> (75 - 5 * n)) as usize & 31]);
        f.write_str(std::str::from_utf8(&text).expect("digits are ASCII"))
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[test]
fn ids_sort_by_time_and_read_back() {
    let a = MessageId::new(ClusterTime(1000), 3, 7, 65535);
    let b = MessageId::new(ClusterTime(1001), 1, 0, 0);
    assert!(a < b && a.to_string() < b.to_string());
    assert_eq!((a.created_at(), MessageId::parse(&a.to_string())), (ClusterTime(1000), Some(a)));
    assert!(a.to_string().bytes().all(|b| b.is_ascii_alphanumeric()) && a.to_string().len() == 16);
    assert_eq!(MessageId::parse("short"), None);
    assert_eq!(MessageId::parse("UUUUUUUUUUUUUUUU"), None, "U is no digit");
}

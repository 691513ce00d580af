//! Pure. Names a saved message as the history that accepted it knew it.

use bincode::{Decode, Encode};

/// The origin of a message. The order of fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Origin {
    /// The bits of the id that its sender was told.
    pub(super) id: u128,
    /// Tells apart two messages of that id.
    pub(super) check: u32,
}

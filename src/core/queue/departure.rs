//! Pure. The fate of a message that has recently left the queue.

use super::origin::Origin;

/// The fate of an id. The numbers are part of the format: all above 1 are a settled message's check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Departure(u16);

holdfast_storage::columns!(Departure { 0: u16 });

impl Departure {
    /// A message was settled, and nothing else is known of it.
    pub(crate) const SETTLED: Departure = Departure(0);
    /// The id was withdrawn or refused.
    pub(crate) const WITHDRAWN: Departure = Departure(1);

    /// The message of `origin` was settled.
    pub(crate) fn settled(origin: Origin) -> Departure {
        Departure((origin.check as u16).max(2))
    }

    /// Reads the flag that was stored below level 12.
    pub(crate) fn from_flag(is_withdrawn: bool) -> Departure {
        Departure(is_withdrawn.into())
    }

    /// True if a message was settled that is not that of `origin`.
    pub(crate) fn is_of_another_than(self, origin: Origin) -> bool {
        self.0 > 1 && self != Departure::settled(origin)
    }
}

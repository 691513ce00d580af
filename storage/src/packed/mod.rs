//! Pure. Collections that take a few bytes per item, for what exists once per waiting message.
//!
//! An item is a row of numbers. Neighbours differ little, so a [`Page`] stores each column as a
//! base and narrow differences.
//!
//! | file | content |
//! | --- | --- |
//! | `columns` | items as numbers |
//! | `page` | some items, packed |
//! | `map` | a sorted map of pages |
//! | `list` | a list that only grows |

mod columns;
mod list;
mod map;
mod page;

pub use columns::Columns;
pub use list::PackedList;
pub use map::PackedMap;
pub use page::{PAGE_ITEMS, Page};

//! Pure. A packed list that only grows.

use super::columns::Columns;
use super::page::{PAGE_ITEMS, Page};

/// Items in no particular order.
#[derive(Debug)]
pub struct PackedList<T> {
    pages: Vec<Page<T>>,
    /// The newest items, fewer than a page.
    tail: Vec<T>,
}

impl<T> Default for PackedList<T> {
    fn default() -> PackedList<T> {
        PackedList { pages: Vec::new(), tail: Vec::new() }
    }
}

impl<T: Columns> PackedList<T> {
    /// Adds an item.
    pub fn push(&mut self, item: T) {
        self.tail.push(item);
        if self.tail.len() == PAGE_ITEMS {
            self.pages.push(Page::of(&self.tail));
            self.tail.clear();
        }
    }

    /// Adds the items of `page`, without unpacking them.
    pub fn adopt(&mut self, page: Page<T>) {
        self.pages.push(page);
    }

    /// Lists the items. Without [`PackedList::adopt`] they come in the order of their arrival.
    pub fn iter(&self) -> impl Iterator<Item = T> + '_ {
        self.pages.iter().flat_map(Page::iter).chain(self.tail.iter().copied())
    }
}

impl<T: Columns> Extend<T> for PackedList<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        items.into_iter().for_each(|item| self.push(item));
    }
}

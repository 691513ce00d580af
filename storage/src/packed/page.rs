//! Pure. A run of items, each readable and removable on its own.
//!
//! | bytes | content |
//! | --- | --- |
//! | 9 per column | its smallest number, then the width of its differences in bytes |
//! | the sum of the widths, per item | the item's difference in each column |
//! | 8 | padding, so that every difference can be read as 8 bytes |
//!
//! All numbers are little-endian. Segment summaries store pages, so this layout is a format.

use std::marker::PhantomData;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::columns::Columns;

/// The usual count of items in a page. Changing one of them repacks all.
pub const PAGE_ITEMS: usize = 64;

const COLUMNS_MAX: usize = 16;
const COLUMN_HEAD_BYTES: usize = 9;
const PADDING_BYTES: usize = 8;

/// Packed items, in the order in which they were given.
#[derive(Clone, Debug)]
pub struct Page<T> {
    bytes: Box<[u8]>,
    len: u32,
    /// Bytes per item.
    stride: u32,
    items: PhantomData<T>,
}

#[inline(always)]
fn number_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("a page ends with padding"))
}

fn row_of<T: Columns>(item: T) -> [u64; COLUMNS_MAX] {
    const { assert!(T::COUNT <= COLUMNS_MAX) };
    let mut row = [0; COLUMNS_MAX];
    item.write(&mut row);
    row
}

impl<T: Columns> Page<T> {
    const HEAD_BYTES: usize = T::COUNT * COLUMN_HEAD_BYTES;

    /// Packs `items`.
    pub fn of(items: &[T]) -> Page<T> {
        let mut lowest = [u64::MAX; COLUMNS_MAX];
        let mut highest = [0; COLUMNS_MAX];
        for row in items.iter().map(|item| row_of(*item)) {
            for column in 0..T::COUNT {
                lowest[column] = lowest[column].min(row[column]);
                highest[column] = highest[column].max(row[column]);
            }
        }
        let widths: [usize; COLUMNS_MAX] = std::array::from_fn(|column| {
            8 - highest[column].saturating_sub(lowest[column]).leading_zeros() as usize / 8
        });
        let stride: usize = widths.iter().sum();
        let mut bytes = vec![0; Self::HEAD_BYTES + items.len() * stride + PADDING_BYTES];
        let (heads, _) = bytes[..Self::HEAD_BYTES].as_chunks_mut::<COLUMN_HEAD_BYTES>();
        for (column, head) in heads.iter_mut().enumerate() {
            head[..8].copy_from_slice(&lowest[column].to_le_bytes());
            head[8] = widths[column] as u8;
        }
        let mut at = Self::HEAD_BYTES;
        for row in items.iter().map(|item| row_of(*item)) {
            for column in 0..T::COUNT {
                bytes[at..at + 8].copy_from_slice(&(row[column] - lowest[column]).to_le_bytes());
                at += widths[column];
            }
        }
        Page { bytes: bytes.into(), len: items.len() as u32, stride: stride as u32, items: PhantomData }
    }

    /// Counts the items.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// True if the page has no item.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the smallest number of `column`, and the mask and width of its differences.
    #[inline(always)]
    fn column(&self, column: usize) -> (u64, u64, usize) {
        let at = column * COLUMN_HEAD_BYTES;
        let width = self.bytes[at + 8];
        (number_at(&self.bytes, at), u64::MAX.unbounded_shr(64 - 8 * u32::from(width)), width.into())
    }

    /// Reads item `n` as a `P`, given the results of [`Page::column`].
    #[inline(always)]
    fn unpack<P: Columns>(&self, n: usize, column: impl Fn(usize) -> (u64, u64, usize)) -> P {
        let mut row = [0; COLUMNS_MAX];
        let mut done = 0;
        let mut at = Self::HEAD_BYTES + n * self.stride as usize;
        // No iterator: builds that are optimised for size would call it for each number.
        while done < P::COUNT {
            let (lowest, mask, width) = column(done);
            row[done] = lowest.wrapping_add(number_at(&self.bytes, at) & mask);
            at += width;
            done += 1;
        }
        P::read(&row)
    }

    /// Reads the first columns of item `n` as a `P`: the item itself, or the first of a pair.
    #[inline]
    pub(super) fn prefix<P: Columns>(&self, n: usize) -> P {
        self.unpack(n, |column| self.column(column))
    }

    /// Removes item `n` without unpacking the others.
    pub fn remove(&mut self, n: usize) {
        assert!(n < self.len(), "the page has that item");
        let mut bytes = std::mem::take(&mut self.bytes).into_vec();
        let stride = self.stride as usize;
        let at = Self::HEAD_BYTES + n * stride;
        bytes.drain(at..at + stride);
        self.bytes = bytes.into();
        self.len -= 1;
    }

    /// Lists the items.
    pub fn iter(&self) -> impl Iterator<Item = T> + '_ {
        let mut columns = [(0, 0, 0); COLUMNS_MAX];
        (0..T::COUNT).for_each(|column| columns[column] = self.column(column));
        (0..self.len()).map(move |n| self.unpack(n, |column| columns[column]))
    }
}

impl<T> Encode for Page<T> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.len, &*self.bytes).encode(encoder)
    }
}

impl<T: Columns, Context> Decode<Context> for Page<T> {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Page<T>, DecodeError> {
        let (len, bytes): (u32, Vec<u8>) = Decode::decode(decoder)?;
        let (heads, _) = bytes.as_chunks::<COLUMN_HEAD_BYTES>();
        let widths = || heads.iter().take(T::COUNT).map(|head| u32::from(head[8]));
        let stride: u32 = widths().sum();
        let expected = Self::HEAD_BYTES as u64 + u64::from(len) * u64::from(stride) + PADDING_BYTES as u64;
        if bytes.len() as u64 != expected || widths().any(|width| width > 8) {
            return Err(DecodeError::Other("the length of a page does not fit its columns"));
        }
        Ok(Page { bytes: bytes.into(), len, stride, items: PhantomData })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec::{decode, encode};

    type Item = (u128, (Option<u32>, u64));

    #[test]
    fn neighbours_take_few_bytes() {
        let items: Vec<Item> = (0..64).map(|n| (((1 << 40) + n) << 38, (Some(7), (1 << 50) + 3))).collect();
        assert_eq!(Page::of(&items).stride, 2);
    }

    #[test]
    fn the_layout_is_a_format() {
        let page = Page::of(&[(5u16, 0x100u64), (5, 0x302)]);
        let heads = [5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 2];
        assert_eq!(encode(&page), [&[2, 30][..], &heads, &[0, 0, 2, 2], &[0; 8]].concat());
    }

    proptest! {
            #[test]
            fn a_page_returns_its_items(items: Vec<Item>, shift in 0..64u32) {
                let items: Vec<Item> = items.into_iter().map(|(key, (a, b))| (key, (a, b >> shift))).collect();
                let page: Page<Item> = decode("page", &encode(&Page::of(&items))).expect("it was just encoded");
                prop_assert_eq!(page.iter().collect::<Vec<_>>(), items);
            }

            #[test]
            fn a_removal_keeps_the_other_items(mut items: Vec<Item>, last: Item, at: prop::sample::Index) {
                items.push(last);
                let mut page = Page::of(&items);
    let n = at.index(items.len());
                page.remove(n);
                items.remove(n);
                let page: Page<Item> = decode("page", &encode(&page)).expect("it was just encoded");
                prop_assert_eq!(page.iter().collect::<Vec<_>>(), items);
            }

            #[test]
            fn a_changed_page_is_refused_or_readable(items: Vec<Item>, at: prop::sample::Index, byte: u8) {
                let mut bytes = encode(&Page::of(&items));
                *at.get_mut(&mut bytes) = byte;
                if let Ok(page) = decode::<Page<Item>>("page", &bytes) {
                    prop_assert_eq!(page.iter().take(1000).count(), page.len().min(1000));
                }
            }
        }
}

//! Pure. Converts items to and from rows of numbers.

use crate::position::{Location, LogIndex, SegmentId};

/// An item that consists of a fixed count of numbers.
pub trait Columns: Copy {
    /// The count of numbers, at most 16.
    const COUNT: usize;

    /// Fills the first [`Columns::COUNT`] numbers of `row`.
    fn write(self, row: &mut [u64]);

    /// Undoes [`Columns::write`].
    fn read(row: &[u64]) -> Self;
}

/// Implements [`Columns`] for a struct, from the names and types of all its fields.
#[macro_export]
macro_rules! columns {
    ($name:ident { $($field:tt: $type:ty),+ }) => {
        impl $crate::packed::Columns for $name {
            const COUNT: usize = 0 $(+ <$type as $crate::packed::Columns>::COUNT)+;

            #[inline]
            fn write(self, row: &mut [u64]) {
                let mut _at = 0;
                $(
                    $crate::packed::Columns::write(self.$field, &mut row[_at..]);
                    _at += <$type as $crate::packed::Columns>::COUNT;
                )+
            }

            #[inline]
            fn read(row: &[u64]) -> $name {
                let mut end = 0;
                $name {
                    $($field: {
                        let at = end;
                        end += <$type as $crate::packed::Columns>::COUNT;
                        $crate::packed::Columns::read(&row[at..end])
                    }),+
                }
            }
        }
    };
}

columns!(LogIndex { 0: u64 });
columns!(SegmentId { 0: u64 });
columns!(Location { segment: SegmentId, offset: u32, head_bytes: u32, body_bytes: u32 });

macro_rules! single {
    ($type:ty, $read:expr) => {
        impl Columns for $type {
            const COUNT: usize = 1;

            #[inline]
            fn write(self, row: &mut [u64]) {
                row[0] = self.into();
            }

            #[inline]
            fn read(row: &[u64]) -> $type {
                $read(row[0])
            }
        }
    };
}

single!(bool, |number| number != 0);
single!(u16, |number| number as u16);
single!(u32, |number| number as u32);
single!(u64, |number| number);

impl Columns for () {
    const COUNT: usize = 0;

    fn write(self, _: &mut [u64]) {}

    fn read(_: &[u64]) {}
}

/// Split so that the time in a message id, which neighbours share, lies within one column.
impl Columns for u128 {
    const COUNT: usize = 3;

    #[inline]
    fn write(self, row: &mut [u64]) {
        row[..3].copy_from_slice(&[(self >> 96) as u64, (self >> 32) as u64, u64::from(self as u32)]);
    }

    #[inline]
    fn read(row: &[u64]) -> u128 {
        u128::from(row[0]) << 96 | u128::from(row[1]) << 32 | u128::from(row[2])
    }
}

impl<A: Columns, B: Columns> Columns for (A, B) {
    const COUNT: usize = A::COUNT + B::COUNT;

    #[inline]
    fn write(self, row: &mut [u64]) {
        self.0.write(row);
        self.1.write(&mut row[A::COUNT..]);
    }

    #[inline]
    fn read(row: &[u64]) -> (A, B) {
        (A::read(row), B::read(&row[A::COUNT..]))
    }
}

impl<T: Columns> Columns for Option<T> {
    const COUNT: usize = 1 + T::COUNT;

    #[inline]
    fn write(self, row: &mut [u64]) {
        row[..Self::COUNT].fill(0);
        if let Some(item) = self {
            (true, item).write(row);
        }
    }

    #[inline]
    fn read(row: &[u64]) -> Option<T> {
        bool::read(row).then(|| T::read(&row[1..]))
    }
}

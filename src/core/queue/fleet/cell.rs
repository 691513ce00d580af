//! Pure. A cell: up to three clusters, each in its own datacenter, that keep each other's copies.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of a cell, from 1.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct Cell(pub u8);

impl Cell {
    /// The cell that founded the fleet. The primary is always one of its clusters.
    pub const FIRST: Cell = Cell(1);
    /// The highest cell.
    pub const LAST: Cell = Cell(16);

    /// True for [`Cell::FIRST`].
    pub fn is_first(&self) -> bool {
        *self == Cell::FIRST
    }
}

impl Default for Cell {
    fn default() -> Cell {
        Cell::FIRST
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Cell {
    type Err = String;

    fn from_str(text: &str) -> Result<Cell, String> {
        let cell = text.trim().parse().ok().map(Cell).filter(|it| (Cell::FIRST..=Cell::LAST).contains(it));
        cell.ok_or_else(|| format!("a cell is a number from {} to {}", Cell::FIRST, Cell::LAST))
    }
}

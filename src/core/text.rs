//! Pure. Values as people read them, for the command line, pages and reports.

use std::fmt::Display;

/// Returns `octets` in lower-case hexadecimal.
pub fn hex(octets: &[u8]) -> String {
    octets.iter().map(|octet| format!("{octet:02x}")).collect()
}

/// Puts a count before a noun whose plural ends in s: `1 message`, `2 messages`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Writes a number with thousands separators.
pub fn thousands(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1000), number % 1000),
    }
}

/// Writes a value, or `-` if there is none.
pub fn or_dash(value: Option<impl Display>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}

/// Writes a duration for a terminal, in its two largest units: `3h 20m`.
pub fn short_duration(seconds: u64) -> String {
    let (large, small) = match seconds {
        ..60 => return format!("{seconds}s"),
        60..3600 => ((seconds / 60, 'm'), (seconds % 60, 's')),
        3600..86_400 => ((seconds / 3600, 'h'), (seconds / 60 % 60, 'm')),
        _ => ((seconds / 86_400, 'd'), (seconds / 3600 % 24, 'h')),
    };
    match small.0 {
        0 => format!("{}{}", large.0, large.1),
        _ => format!("{}{} {}{}", large.0, large.1, small.0, small.1),
    }
}

/// Writes a duration for a customer, rounded to a unit that suits it: `3 hours`.
pub fn duration_in_words(seconds: u64) -> String {
    let (unit_s, unit) = match seconds {
        ..60 => (1, "second"),
        60..3600 => (60, "minute"),
        3600..172_800 => (3600, "hour"),
        _ => (86_400, "day"),
    };
    counted(thousands(seconds.saturating_add(unit_s / 2) / unit_s), unit)
}

/// Writes a duration as a setting takes it, in the largest unit that loses nothing: `200m`.
pub fn exact_duration(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let fits = |(unit_ms, _): &(u64, &str)| ms != 0 && ms.is_multiple_of(*unit_ms);
    let (unit_ms, unit) = units.into_iter().find(fits).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / unit_ms)
}

/// Writes the result of a measurement: `250 ms`, `1.5 s`.
pub fn measured_duration(ms: u64) -> String {
    if ms < 1000 { format!("{ms} ms") } else { format!("{:.1} s", ms as f64 / 1000.0) }
}

/// The columns of a table for a terminal. A cell that is too wide moves the rest of its line.
pub struct Table {
    columns: Vec<Column>,
    gap: usize,
}

struct Column {
    heading: String,
    /// Spaces between the previous column and this one.
    gap: usize,
    width: usize,
    is_right_aligned: bool,
}

impl Table {
    /// Begins a table with `gap` spaces between its columns.
    pub fn new(gap: usize) -> Table {
        Table { columns: Vec::new(), gap }
    }

    /// Sets the spaces before each of the following columns.
    pub fn gap(self, gap: usize) -> Table {
        Table { gap, ..self }
    }

    /// Adds a column of text. With a `width` of 0, its cells are not padded.
    pub fn left(self, heading: &str, width: usize) -> Table {
        self.with_column(heading, width, false)
    }

    /// Adds a column of figures.
    pub fn right(self, heading: &str, width: usize) -> Table {
        self.with_column(heading, width, true)
    }

    /// Returns the line of the headings.
    pub fn heading(&self) -> String {
        self.row(&Vec::from_iter(self.columns.iter().map(|column| &column.heading as &dyn Display)))
    }

    /// Returns the line of `cells`, which may end before the columns do.
    pub fn row(&self, cells: &[&dyn Display]) -> String {
        let pad = |(Column { gap, width, is_right_aligned, .. }, cell): (&Column, &&dyn Display)| {
            let cell = cell.to_string();
            match is_right_aligned {
                true => format!("{:gap$}{cell:>width$}", ""),
                false => format!("{:gap$}{cell:<width$}", ""),
            }
        };
        self.columns.iter().zip(cells).map(pad).collect()
    }

    fn with_column(mut self, heading: &str, width: usize, is_right_aligned: bool) -> Table {
        let gap = if self.columns.is_empty() { 0 } else { self.gap };
        self.columns.push(Column { heading: heading.into(), gap, width, is_right_aligned });
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_written_for_people() {
        assert_eq!([0, 1, 11].map(|count| counted(count, "node")), ["0 nodes", "1 node", "11 nodes"]);
        assert_eq!([0, 999, 1000, 1_002_003].map(thousands), ["0", "999", "1,000", "1,002,003"]);
        assert_eq!([Some(0), None].map(or_dash), ["0", "-"]);
    }

    #[test]
    fn each_reader_gets_its_own_duration() {
        assert_eq!(
            [0, 61, 3600, 12_000, 90_000].map(short_duration),
            ["0s", "1m 1s", "1h", "3h 20m", "1d 1h"]
        );
        assert_eq!(
            [1, 60, 86_400, 604_799, 86_400_000].map(duration_in_words),
            ["1 second", "1 minute", "24 hours", "7 days", "1,000 days"]
        );
        assert_eq!([0, 1500, 12_000_000, 86_400_000].map(exact_duration), ["0ms", "1500ms", "200m", "1d"]);
        assert_eq!([999, 1500].map(measured_duration), ["999 ms", "1.5 s"]);
    }

    #[test]
    fn a_table_aligns_its_cells_and_cuts_none() {
        let table = Table::new(1).right("id", 3).left("role", 6).gap(2).left("note", 0);
        assert_eq!(table.heading(), " id role    note");
        assert_eq!(table.row(&[&7, &"né", &"x"]), "  7 né      x");
        assert_eq!(table.row(&[&1234, &"follower"]), "1234 follower");
    }
}

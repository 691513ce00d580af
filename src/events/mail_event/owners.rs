//! Pure. The customers whose mail a record is about, fixed when the record is written.
//!
//! | line below the layout | meaning |
//! | --- | --- |
//! | `@ID,,ID` | the owner of each recipient's domain, in their order; empty for none |
//! | `@>ID SENDER` | the customer sends this mail as that address, and nobody else owns it |
//! | none | the record is the operators' |
//!
//! A sender's address alone gives no ownership, because anybody can forge it.

use std::fmt::Write;

use super::values::Word;

/// The first byte of the line.
pub(super) const MARK: u8 = b'@';
const SENT: &str = "@>";

/// The line, or the empty string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owners<'a>(pub &'a str);

impl<'a> Owners<'a> {
    /// Returns the customer who sends the mail, and its address. The customer is empty if unknown.
    pub fn sender(self) -> Option<(&'a str, &'a str)> {
        self.0.strip_prefix(SENT)?.split_once(' ')
    }

    /// Lists the owner of each recipient; none for mail that a customer sends.
    pub fn of_recipients(self) -> impl Iterator<Item = &'a str> {
        self.0.get(1..).filter(|_| self.sender().is_none()).into_iter().flat_map(|all| all.split(','))
    }

    /// Returns the line of mail that `customer` sends as `address`.
    pub(super) fn line_of_sender(customer: &str, address: &str) -> String {
        format!("{SENT}{} {}\n", Word(customer), Word(address))
    }

    /// Appends the line of recipients with these owners, unless there is none.
    pub fn write(owners: &[&str], out: &mut String) {
        if owners.iter().any(|owner| !owner.is_empty()) {
            writeln!(out, "{}{}", char::from(MARK), owners.join(","))
                .expect("writing to a String does not fail");
        }
    }
}

//! Pure. Plans the change from one mailbox list to another, for the command line and the panel.

use std::collections::BTreeSet;

use holdfast_core::queue::tables::mailboxes::{CHANGE_MAX, ListChange};

/// The names that a list gains and loses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// New names, in order.
    pub added: Vec<String>,
    /// Names that go, in order.
    pub removed: Vec<String>,
    /// Number of names before the change.
    pub before: usize,
}

impl Difference {
    /// Compares the present list with the wanted one.
    pub fn of(before: &BTreeSet<String>, wanted: &BTreeSet<String>) -> Difference {
        Difference {
            added: wanted.difference(before).cloned().collect(),
            removed: before.difference(wanted).cloned().collect(),
            before: before.len(),
        }
    }

    /// Number of names after the change.
    pub fn after(&self) -> usize {
        self.before + self.added.len() - self.removed.len()
    }

    /// True if the catch-all goes.
    pub fn removes_catch_all(&self) -> bool {
        self.removed.iter().any(String::is_empty)
    }

    /// True if over a fifth of the list goes, or its catch-all. That suggests a truncated file.
    pub fn is_drastic(&self) -> bool {
        self.removed.len() * 5 > self.before || self.removes_catch_all()
    }

    /// Splits the change into steps that each fit into a log entry.
    ///
    /// Additions come first and enforcement last, so an interruption refuses no wanted address.
    pub fn steps(&self, is_enforced: bool) -> Vec<ListChange> {
        let added = self.added.chunks(CHANGE_MAX).map(|names| ListChange::Add(names.to_vec()));
        let removed = self.removed.chunks(CHANGE_MAX).map(|names| ListChange::Remove(names.to_vec()));
        added.chain(removed).chain((!is_enforced).then_some(ListChange::Enforce)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(of: &[&str]) -> BTreeSet<String> {
        of.iter().map(|name| name.to_string()).collect()
    }

    #[test]
    fn more_than_a_fifth_is_drastic() {
        let before: BTreeSet<String> = (0..10).map(|n| n.to_string()).collect();
        let less = |count: usize| Difference::of(&before, &before.iter().skip(count).cloned().collect());
        assert!(!less(2).is_drastic() && less(3).is_drastic());
        let other = Difference::of(&names(&["a", "b"]), &names(&["b", "c"]));
        assert_eq!((&other.added, &other.removed), (&vec!["c".into()], &vec!["a".into()]));
        assert!(other.is_drastic(), "what is added makes up for nothing");
        assert!(!Difference::of(&names(&[]), &names(&["a"])).is_drastic());
        let with_any: BTreeSet<String> = before.iter().cloned().chain([String::new()]).collect();
        assert!(Difference::of(&with_any, &before).is_drastic(), "all others would be refused");
    }
}

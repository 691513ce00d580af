//! Checks, as customers see it, that no leader hands off mail after its successor has.

use std::collections::BTreeMap;
use std::time::Duration;

/// What is on its way from a node to a customer arrives within this time: nothing cuts or slows these links.
const ON_ITS_WAY: Duration = Duration::from_millis(100);

/// What was seen so far.
#[derive(Default)]
pub struct Succession {
    leaders: BTreeMap<u64, u64>,
    /// The newest term whose leader has handed something off, and since when.
    hands_off: Option<(u64, Duration)>,
}

impl Succession {
    /// A node says that it leads in a term. Whether nobody was seen to lead in it before.
    pub fn leads(&mut self, node: u64, term: u64) -> Result<bool, String> {
        let is_new = !self.leaders.contains_key(&term);
        match *self.leaders.entry(term).or_insert(node) {
            leader if leader == node => Ok(is_new),
            leader => Err(format!("nodes {leader} and {node} lead in term {term}")),
        }
    }

    /// The newest term in which a node led.
    pub fn term_of(&self, node: u64) -> Option<u64> {
        self.leaders.iter().rev().find(|(_, leader)| **leader == node).map(|(term, _)| *term)
    }

    /// A customer has the final dot of a node's.
    pub fn hands_off(&mut self, node: u64, now: Duration) -> Result<(), String> {
        let Some(term) = self.term_of(node) else {
            return Err(format!("node {node} hands mail off and never led"));
        };
        match self.hands_off {
            Some((newest, since)) if term < newest && now > since + ON_ITS_WAY => {
                let successor = self.leaders[&newest];
                Err(format!(
                    "node {node}, leader of term {term}, hands mail off at {now:?}, and node {successor} of term {newest} since {since:?}"
                ))
            }
            Some((newest, _)) if term <= newest => Ok(()),
            _ => {
                self.hands_off = Some((term, now));
                Ok(())
            }
        }
    }
}

//! Holds a hand-off before the customer's reply or within the data, until a scenario releases it.

use std::collections::{BTreeMap, BTreeSet};

/// What a customer says in the end to a message that was held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Saying {
    /// 250: it has taken it, at the final dot already.
    Taken,
    /// 554: nobody wants it.
    Refused,
    /// Nothing yet: it reads nothing of the last chunk before it is let go.
    Unread,
}

/// A hand-off that stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Whose it is.
    pub node: u64,
    /// How many recipients it is for.
    pub recipients: u64,
    saying: Saying,
}

/// What is to be held, and what is.
#[derive(Default)]
pub struct Hold {
    /// The message of which hand-offs are held, and what is said to each in turn.
    wanted: Option<(u64, Vec<Saying>)>,
    held: BTreeMap<usize, Held>,
    count: usize,
    /// Messages that were refused, whoever they are for.
    refused: BTreeSet<u64>,
}

impl Hold {
    /// Of this message the first hand-offs are held, as many as there are sayings.
    pub fn want(&mut self, message: u64, sayings: &[Saying]) {
        self.wanted = Some((message, sayings.to_vec()));
        self.held.clear();
        self.count = 0;
    }

    /// A customer has the final dot of a message from a node: which hold it is under, and whether it has taken the message, if it is held.
    pub fn dot(&mut self, message: u64, node: u64, recipients: usize) -> Option<(usize, Saying)> {
        let saying = self.next(message).filter(|saying| *saying != Saying::Unread)?;
        if saying == Saying::Refused {
            self.refused.insert(message);
        }
        Some((self.stand(node, recipients, saying), saying))
    }

    /// A node has sent a customer that a message's last chunk comes: which hold it is under.
    pub fn last_chunk(&mut self, message: u64, node: u64, recipients: usize) -> Option<usize> {
        let saying = self.next(message).filter(|saying| *saying == Saying::Unread)?;
        Some(self.stand(node, recipients, saying))
    }

    fn next(&self, message: u64) -> Option<Saying> {
        let (wanted, sayings) = self.wanted.as_ref()?;
        sayings.get(self.count).copied().filter(|_| *wanted == message)
    }

    fn stand(&mut self, node: u64, recipients: usize, saying: Saying) -> usize {
        let number = self.count;
        self.count += 1;
        self.held.insert(number, Held { node, recipients: recipients as u64, saying });
        number
    }

    /// The hand-off of this number, from 0, if it stands still now.
    pub fn held(&self, number: usize) -> Option<Held> {
        self.held.get(&number).copied()
    }

    /// Whether a customer refused this message once.
    pub fn has_refused(&self, message: u64) -> bool {
        self.refused.contains(&message)
    }

    /// Nothing is held any more, and nothing will be.
    pub fn end(&mut self) {
        self.wanted = None;
        self.held.clear();
    }

    /// The customer says now what it has to say.
    pub fn release(&mut self, number: usize) {
        self.held.remove(&number);
    }
}

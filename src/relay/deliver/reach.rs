//! Pure. Which nodes reach which destinations, and whether another node should therefore lead.
//!
//! The nodes talk through their status: the leader asks, and the followers try and answer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A node's part in that talk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reach {
    /// On the leader: the domains that the followers are to try.
    pub asked: Vec<String>,
    /// On a follower: the asked domains that it has tried; true if it reached them.
    pub answers: BTreeMap<String, bool>,
    /// On the leader: the domains that only other nodes reach.
    pub stranded: Vec<Stranded>,
    /// On the leader: the domains whose mail leaves through another datacenter, with its name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub detours: BTreeMap<String, String>,
}

/// A domain whose mail waits only because of the node that leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stranded {
    /// The domain.
    pub domain: String,
    /// Its waiting recipients.
    pub waiting: u64,
    /// The leader's failure.
    pub why: String,
    /// The nodes that reach it.
    pub reached_by: Vec<u64>,
}

/// The mail, in recipients, that another leader would help and harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trade {
    /// The other leader.
    pub node: u64,
    /// Mail of the stranded domains that it reaches.
    pub helps: u64,
    /// Mail of the served domains that it does not reach.
    pub harms: u64,
}

/// Returns the candidate that gains most, if any helps more mail than it harms.
///
/// `stranded` and `served` hold each domain's amount of mail. A candidate counts only once it has
/// answered for every served domain.
pub fn best_trade(
    stranded: &BTreeMap<String, u64>,
    served: &BTreeMap<String, u64>,
    candidates: &BTreeMap<u64, Reach>,
) -> Option<Trade> {
    let trade = |(node, Reach { answers, .. }): (&u64, &Reach)| {
        let helped = stranded.iter().filter(|(domain, _)| answers.get(*domain) == Some(&true));
        let harmed = served.iter().map(|(domain, mail)| Some(if *answers.get(domain)? { 0 } else { *mail }));
        Some(Trade {
            node: *node,
            helps: helped.map(|(_, mail)| mail).sum(),
            harms: harmed.sum::<Option<u64>>()?,
        })
    };
    let trades = candidates.iter().filter_map(trade).filter(|trade| trade.helps > trade.harms);
    trades.max_by_key(|trade| trade.helps - trade.harms)
}

#[test]
fn leadership_moves_only_to_help_more_mail_than_it_harms() {
    let mail = |pairs: &[(&str, u64)]| pairs.iter().map(|(name, count)| (name.to_string(), *count)).collect();
    let stranded = mail(&[("a", 10), ("b", 5)]);
    let served = mail(&[("x", 10), ("y", 1)]);
    // A capital letter is a domain that the node reaches.
    for (second, third, expected) in [
        ("AbXY", "abXY", Some((2, 10, 0))),
        ("AbXY", "ABXy", Some((3, 15, 1))),
        ("ABxY", "abXY", Some((2, 15, 10))),
        ("AbxY", "aBxy", None),
        ("ABX", "", None),
    ] {
        let reach = |letters: &str| Reach {
            answers: letters.chars().map(|c| (c.to_lowercase().to_string(), c.is_uppercase())).collect(),
            ..Reach::default()
        };
        let trade = best_trade(&stranded, &served, &[(2, reach(second)), (3, reach(third))].into());
        assert_eq!(trade.map(|it| (it.node, it.helps, it.harms)), expected, "{second} {third}");
    }
}

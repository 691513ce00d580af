//! Pure. Divides the limits of routes among the clusters that have mail for them, without a master.
//!
//! A leader announces a claim in its reports, and uses it once all others have reported after
//! that and the sum fits. Of two that claim at once, at least one therefore sees the other.
//!
//! | another cluster | counts as using |
//! | --- | --- |
//! | reports its claims | those |
//! | is silent, runs an older version, or has too many claims | its even share of every limit |
//!
//! A cluster starts without a share, so its first message waits about a second for its claim. The
//! clusters that have mail for a route share its limit evenly, and take turns of 10 s if that is
//! less than one each. A silent cluster's share leaves the others at least one connection. Below
//! feature level 26, all shares are even and fixed: 10 becomes 4, 3 and 3, and each gets at least
//! 1.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use holdfast_base::limit_share::LimitShare;
use holdfast_core::queue::fleet::ClusterNumber;

use super::allowance::{Allowance, Demand};
use super::job::DestinationId;

/// Most destinations of which a report has claims.
const CLAIMS_MAX: usize = 1000;
/// Silence after which a cluster's even share is kept free for it.
const RESERVED_AFTER_MS: u64 = 3000;
/// Silence after which nobody waits for its report. By then it has kept the others' shares free too.
const UNAWAITED_AFTER_MS: u64 = 6000;

/// What a cluster wants of one limit, and the most that it may be using.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
struct Claim {
    wanted: u32,
    claimed: u32,
}

/// A leader's claims of connections and of the rate, by the hash of the destination. This is part of the link's format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Claims(BTreeMap<u32, [Claim; 2]>);

/// Another cluster that delivers.
pub struct Other {
    /// Its number.
    pub number: ClusterNumber,
    /// The time since its leader's last report was asked for.
    pub age_ms: u64,
    /// The claims in that report; `None` if it keeps to its even shares.
    pub claims: Option<Claims>,
}

/// This cluster's part of one limit.
#[derive(Clone, Copy, Debug, Default)]
struct Part {
    /// What it may use.
    confirmed: u32,
    /// A higher claim, and the time at which it was announced.
    announced: Option<(u32, u64)>,
}

/// The facts of one step.
struct Step<'a> {
    own: ClusterNumber,
    others: &'a [Other],
    now_ms: u64,
    /// Decides who goes first if there is less than one for each. It changes now and then.
    turn: u64,
}

/// A leader's state.
#[derive(Default)]
pub struct Division(BTreeMap<DestinationId, [Part; 2]>);

/// Returns the part of `own` if each gets what it wants, up to an equal part of the rest.
fn fair_part(mut pool: u32, mut wants: Vec<(u32, ClusterNumber)>, own: ClusterNumber, turn: u64) -> u32 {
    // With less than one for each, the size of a want must not decide who never gets any.
    if (pool as usize) < wants.len() {
        let place = wants.iter().filter(|it| it.1 < own).count() as u64;
        return u32::from((place + turn) % (wants.len() as u64) < u64::from(pool));
    }
    wants.sort_unstable();
    for (left, (wanted, cluster)) in (1..=wants.len() as u32).rev().zip(wants) {
        let part = wanted.min(pool / left);
        if cluster == own {
            return part;
        }
        pool -= part;
    }
    0
}

impl Step<'_> {
    fn even_share(&self, cluster: ClusterNumber) -> LimitShare {
        LimitShare::among(cluster, self.others.iter().map(|it| it.number).chain([self.own]))
    }

    /// Advances `part` of the limit `whole`, of which this cluster wants `wanted` and uses `used`.
    fn advance(
        &self,
        part: &mut Part,
        (hash, kind): (u32, usize),
        whole: u32,
        wanted: u32,
        used: u32,
    ) -> Claim {
        let mut wants = vec![(wanted, self.own)];
        let mut reserved = None;
        let mut claimed = 0_u32;
        for other in self.others {
            match other.claims.as_ref().filter(|_| other.age_ms < RESERVED_AFTER_MS) {
                Some(Claims(claims)) => {
                    let claim = claims.get(&hash).map(|it| it[kind]).unwrap_or_default();
                    wants.extend((claim.wanted > 0).then_some((claim.wanted, other.number)));
                    claimed = claimed.saturating_add(claim.claimed);
                }
                None => *reserved.get_or_insert(0) += self.even_share(other.number).exact_part(whole),
            }
        }
        // A silent cluster must not have all of a small limit.
        let pool = reserved.map_or(whole, |reserved| whole.saturating_sub(reserved).max(1));
        let target = if wanted == 0 { 0 } else { fair_part(pool, wants, self.own, self.turn) };
        let has_reported = |at_ms: u64| {
            self.others.iter().all(|it| it.age_ms < self.now_ms - at_ms || it.age_ms >= UNAWAITED_AFTER_MS)
        };
        if let Some((claim, _)) = part.announced.take_if(|(_, at_ms)| has_reported(*at_ms)) {
            part.confirmed = part.confirmed.max(claim.min(pool.saturating_sub(claimed)));
        }
        part.confirmed = part.confirmed.min(target);
        part.announced = part.announced.map(|(claim, at_ms)| (claim.min(target), at_ms));
        part.announced = part.announced.or(Some((target, self.now_ms))).filter(|it| it.0 > part.confirmed);
        Claim { wanted, claimed: target.max(used) }
    }
}

impl Division {
    /// Returns this cluster's allowances, and the claims for its reports; `None` for even shares.
    ///
    /// The claims must be in the reports before the allowances are used. `turn` is alike in all clusters.
    pub fn step(
        &mut self,
        (own, others, may_lend): (ClusterNumber, &[Other], bool),
        demands: Vec<(DestinationId, Demand)>,
        now_ms: u64,
        turn: u64,
    ) -> (BTreeMap<DestinationId, Allowance>, Option<Claims>) {
        let step = Step { own, others, now_ms, turn };
        let mut before = std::mem::take(&mut self.0);
        let mut allowances = BTreeMap::new();
        let mut claims = Claims::default();
        if !may_lend || demands.len() > CLAIMS_MAX {
            let share = step.even_share(own);
            let even = |(key, _)| {
                let Allowance { connections, per_hour } = Allowance::whole(&key);
                (key, Allowance { connections: share.part(connections), per_hour: share.part(per_hour) })
            };
            return (demands.into_iter().map(even).collect(), None);
        }
        for (key, Demand { ready, open }) in demands {
            let whole = Allowance::whole(&key);
            let hash = crc32fast::hash(key.as_bytes());
            let [mut connections, mut rate] = before.remove(&key).unwrap_or_default();
            let wanted = ready.saturating_add(open).min(whole.connections);
            let new = [
                step.advance(&mut connections, (hash, 0), whole.connections, wanted, open),
                step.advance(&mut rate, (hash, 1), whole.per_hour, whole.per_hour, 0),
            ];
            // Destinations whose hashes collide only leave more to each other than they need to.
            for (sum, new) in claims.0.entry(hash).or_default().iter_mut().zip(new) {
                *sum = Claim { wanted: sum.wanted.max(new.wanted), claimed: sum.claimed.max(new.claimed) };
            }
            allowances.insert(
                key.clone(),
                Allowance { connections: connections.confirmed, per_hour: rate.confirmed },
            );
            self.0.insert(key, [connections, rate]);
        }
        (allowances, Some(claims))
    }
}

#[cfg(test)]
mod tests;

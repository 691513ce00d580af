//! A keeper is off while a home delivers and removes mail that it has copies of. Whatever happens
//! to the two afterwards, in any order, nothing is delivered again.

use super::site::Site;
use super::{ClusterNumber, ClusterState, Command, Fleet, FleetCommand};
use crate::queue::settlement::{DeliveryStatus, RecipientOutcome};

const HOME: ClusterNumber = 0;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Event {
    /// The keeper that is off is taken over.
    TakeOver,
    /// The home hands its mail over, or else burns. Either way it is gone.
    HomeGoes {
        is_drained: bool,
    },
    HomeIsRemoved,
    KeeperReturns,
}

impl Fleet {
    /// Lets all living clusters tell each other everything. They deliver only if `delivers`.
    fn exchange(&mut self, delivers: bool) {
        let all = self.living();
        let pairs = Vec::from_iter(all.iter().flat_map(|a| all.iter().map(|b| (*a, *b))));
        pairs.iter().for_each(|(a, b)| self.gossip(*a, *b));
        for (a, b) in pairs.repeat(4) {
            self.sweep(a);
            self.ask_for_lease(a, b);
            if delivers {
                self.deliver_all(a);
            }
            self.compare(a, b);
            self.known_ids(a).into_iter().for_each(|id| self.tell(a, b, id));
            while let Some(request) = self.under_way.pop() {
                self.arrive(request);
            }
        }
    }

    /// Closes the epoch of `lost` at `by`, which waits for no cluster that is off.
    fn take_over(&mut self, by: ClusterNumber, lost: ClusterNumber) {
        self.close(by, lost);
        let below = self.sites[&by].fleet().roster.standing(lost).epoch;
        for at in self.living() {
            self.gossip(by, at);
            self.site(at).change(FleetCommand::Fence { home: lost, below });
        }
    }

    /// Has the home settle some recipients that the keeper `stale` does not hear of. Returns that keeper.
    fn settle_without(&mut self, stale: ClusterNumber, witness: ClusterNumber) -> Site {
        while self.acknowledged.len() < 8 {
            self.accept(HOME);
            self.place_or_withdraw();
            self.exchange(false);
        }
        let off = self.sites.remove(&stale).unwrap();
        self.ask_for_lease(HOME, witness);
        (0..10).for_each(|_| self.deliver_one(HOME));
        let rows = self.sites[&HOME].rows();
        let removed = rows.iter().find(|row| self.acknowledged.contains(&row.id)).unwrap();
        for recipient in removed.unsettled() {
            let status = DeliveryStatus::Removed;
            let outcomes = vec![RecipientOutcome { id: removed.id, recipient, status, reply: String::new() }];
            self.site(HOME).commit(Command::Settle { outcomes, dsn: None }, 0);
            self.handed_off.insert((removed.id, recipient));
            self.served.insert((removed.id, recipient));
        }
        // The DSNs may go to a keeper once they are placed.
        self.site(HOME).placed = self.sites[&HOME].world.index;
        self.exchange(false);
        self.vouch(HOME, witness);
        off
    }
}

fn play(seed: u64, stale: ClusterNumber, events: [Event; 4]) {
    let witness = 3 - stale;
    let mut fleet = Fleet { is_strict: true, ..Fleet::new(seed) };
    let mut off = Some(fleet.settle_without(stale, witness));
    for event in events {
        match event {
            Event::TakeOver if off.is_some() => fleet.take_over(witness, stale),
            Event::TakeOver => {}
            Event::HomeGoes { is_drained: true } => {
                let mut roster = fleet.sites[&HOME].fleet().roster.clone();
                roster.close(HOME, roster.standing(HOME).epoch, None);
                roster.set_state(HOME, ClusterState::Drained);
                fleet.site(HOME).change(FleetCommand::Merge(roster));
                fleet.gossip(HOME, witness);
                fleet.sites.remove(&HOME);
            }
            Event::HomeGoes { is_drained: false } => {
                fleet.sites.remove(&HOME);
                fleet.take_over(witness, HOME);
            }
            Event::HomeIsRemoved => {
                let mut roster = fleet.sites[&witness].fleet().roster.clone();
                roster.members.get_mut(&HOME).unwrap().is_removed = true;
                fleet.site(witness).change(FleetCommand::Merge(roster));
            }
            Event::KeeperReturns => drop(fleet.sites.insert(stale, off.take().unwrap())),
        }
        if fleet.below(2) == 0 {
            fleet.exchange(!fleet.sites.contains_key(&HOME));
        }
    }
    (0..2).for_each(|_| fleet.exchange(true));
    assert!(fleet.sites.values().all(|site| site.rows().is_empty()), "mail is left");
    let is_served = |id| (0..2).all(|n| fleet.served.contains(&(id, n)));
    assert!(fleet.acknowledged.iter().copied().all(is_served), "mail is lost");
}

#[test]
fn p4_a_keeper_that_returns_revives_no_mail_in_any_order() {
    for (seed, (stale, is_drained)) in (0..).zip([(1, true), (1, false), (2, true), (2, false)].repeat(4)) {
        let goes = Event::HomeGoes { is_drained };
        for (take_over, returns) in (0..3).flat_map(|a| (0..4).map(move |b| (a, b))) {
            let mut events = vec![goes, Event::HomeIsRemoved];
            events.insert(take_over, Event::TakeOver);
            events.insert(returns, Event::KeeperReturns);
            let events = events.try_into().unwrap();
            let result = std::panic::catch_unwind(|| play(seed, stale, events));
            assert!(result.is_ok(), "seed {seed}, cluster {stale} is off: {events:?}");
        }
    }
}

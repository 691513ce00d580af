//! The fleet as senders meet it: public addresses, those that are listed, and the measured availability.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::datacenters::{Fleet, polled};
use super::setup::{HEALTH_PORT, public_address};
use crate::tools::get;

/// The wait for a returned datacenter, which is listed after a healthy minute.
const LISTED_WITHIN: Duration = Duration::from_secs(180);
/// The age from which `fleet availability` has counted an interval.
const COUNTED_AFTER: Duration = Duration::from_secs(20);

/// A set of addresses.
pub type Addresses = BTreeSet<Ipv4Addr>;

/// The output of `fleet availability --json`.
#[derive(Debug, Deserialize)]
pub struct Availability {
    /// The end of the last interval that counts.
    pub until_unix_s: u64,
    /// The length of all intervals.
    pub measured_s: u64,
    /// The length of those in which no listed address took mail.
    pub unavailable_s: u64,
    /// The runs of such intervals.
    pub gaps: Vec<Gap>,
}

/// A run of unavailable intervals.
#[derive(Debug, Deserialize)]
pub struct Gap {
    /// Its beginning.
    pub from_unix_s: u64,
    /// Its length.
    pub seconds: u64,
}

impl Fleet {
    /// The public addresses of a datacenter's nodes.
    pub fn public(&self, name: &str) -> Addresses {
        (1..=3).map(|id| self.public_of(name, id)).collect()
    }

    /// The public address of one node.
    pub fn public_of(&self, name: &str, id: u64) -> Ipv4Addr {
        public_address(self.index(name) as u64 + 1, id)
    }

    /// The addresses of `name` that `fleet status` at `at` lists.
    pub fn listed(&self, at: &str, name: &str) -> Addresses {
        serde_json::from_value(self.status(at, name)["listed"].take()).unwrap_or_default()
    }

    /// The addresses of a datacenter's nodes that answer `/listed` with 200.
    pub fn claimed(&self, name: &str) -> Addresses {
        let claims =
            |ip: &Ipv4Addr| get(&format!("{ip}:{HEALTH_PORT}"), "/listed").split(' ').nth(1) == Some("200");
        self.public(name).into_iter().filter(claims).collect()
    }

    /// Whether all datacenters came to list an address of `name`.
    pub fn becomes_listed(&self, name: &str) -> bool {
        polled(LISTED_WITHIN, || self.names().iter().all(|at| !self.listed(at, name).is_empty()))
    }

    /// Runs `fleet availability` at `at` for the time from `since`.
    pub fn availability(&self, at: &str, since: Instant) -> Availability {
        let words = format!("fleet availability --json --since {}s", since.elapsed().as_secs().max(1));
        serde_json::from_str(&self.run(at, &words)).expect("the keys of the manual")
    }

    /// As [`Fleet::availability`], once the present moment is counted.
    pub fn availability_until_now(&self, at: &str, since: Instant) -> Availability {
        self.availability_until(at, since, Instant::now())
    }

    /// As [`Fleet::availability`], once the moment `until` is counted.
    pub fn availability_until(&self, at: &str, since: Instant, until: Instant) -> Availability {
        let until_unix_s = unix_s(until);
        let mut last = None;
        let is_counted = polled(3 * COUNTED_AFTER, || {
            last.insert(self.availability(at, since)).until_unix_s >= until_unix_s
        });
        assert!(is_counted, "{at} has not measured until {until_unix_s}: {last:?}");
        // The span ends with the last interval that counts, so it may reach back into the fleet's forming.
        let mut found = last.expect("it was asked");
        found.gaps.retain(|gap| gap.from_unix_s + gap.seconds > unix_s(since));
        found.unavailable_s = found.gaps.iter().map(|gap| gap.seconds).sum();
        found
    }
}

fn unix_s(moment: Instant) -> u64 {
    (std::time::UNIX_EPOCH.elapsed().expect("it is after 1970") - moment.elapsed()).as_secs()
}

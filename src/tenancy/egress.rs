//! Pure. The addresses from which mail leaves, and those that are announced for later.
//!
//! Customers admit only these addresses. A member's addresses therefore stay listed while it is
//! down, until it reports others or leaves the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_core::queue::fleet::ClusterNumber;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::error::{ServiceError, ServiceResult};
use super::kind::Kind;
use super::record::{Key, Prefix};
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Most planned addresses.
const PLANNED_MAX: usize = 100;

/// The addresses and the host name that each member reported. Both are empty for a silent one.
pub type MemberPoll = BTreeMap<u64, (BTreeSet<IpAddr>, String)>;

/// Returns the key of a member in a [`MemberPoll`]. Outside a fleet, and for its founder, it is the id.
pub fn member_key(cluster: ClusterNumber, id: u64) -> u64 {
    u64::from(cluster) << 56 ^ id
}

/// The record of the members' addresses, in all clusters of a fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressRecord {
    /// The last known addresses; none for a member that has not reported any.
    pub members: BTreeMap<u64, BTreeSet<IpAddr>>,
    /// The last known `[smtp] hostname` of each member.
    pub hostnames: BTreeMap<u64, String>,
    /// The time at which each of these addresses was first seen.
    since: BTreeMap<IpAddr, Timestamp>,
}

impl EgressRecord {
    /// Returns the record's key.
    pub fn key() -> Key<EgressRecord> {
        Key::new(Kind::Egress, "members")
    }

    /// Returns the record after a poll of all members.
    pub fn after(&self, reported: &MemberPoll, now: Timestamp) -> EgressRecord {
        let mut members = BTreeMap::new();
        let mut hostnames = BTreeMap::new();
        for (id, (addresses, hostname)) in reported {
            let known = self.members.get(id).filter(|_| addresses.is_empty());
            members.insert(*id, known.unwrap_or(addresses).clone());
            let hostname = Some(hostname).filter(|name| !name.is_empty()).or(self.hostnames.get(id));
            hostnames.extend(hostname.map(|name| (*id, name.clone())));
        }
        let since = members.values().flatten().map(|it| (*it, *self.since.get(it).unwrap_or(&now))).collect();
        EgressRecord { members, hostnames, since }
    }

    /// Writes the result of a poll. An address that has come into use is no longer planned.
    pub fn update(tx: &mut Transaction<'_>, reported: &MemberPoll) -> ServiceResult<()> {
        let old = tx.get(&Self::key())?.unwrap_or_default();
        let new = old.after(reported, tx.now());
        new.since.keys().for_each(|address| tx.delete(&PlannedAddress::key(*address)));
        if new == old { Ok(()) } else { tx.put(&Self::key(), &new) }
    }
}

/// An address from which mail may come now.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ActiveAddress {
    /// The IPv4 or IPv6 address.
    pub address: IpAddr,
    /// The time from which it has been listed as in use.
    pub since: Timestamp,
}

/// An address from which mail will come.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlannedAddress {
    /// The IPv4 or IPv6 address.
    pub address: IpAddr,
    /// The earliest time of its use.
    pub from: Timestamp,
    /// The time of the announcement.
    pub announced_at: Timestamp,
}

/// The announcement of an address.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Announcement {
    /// One IPv4 or IPv6 address.
    pub address: String,
    /// The first day of its use, such as `2030-01-31`.
    pub from: String,
}

impl PlannedAddress {
    /// Returns the list of all plans.
    pub fn prefix() -> Prefix<PlannedAddress> {
        Prefix::new(Kind::Egress, "planned/")
    }

    /// Returns the key of an address's plan.
    pub fn key(address: IpAddr) -> Key<PlannedAddress> {
        Self::prefix().key(&address.to_canonical().to_string())
    }

    /// Checks and writes an announcement.
    pub fn announce(tx: &mut Transaction<'_>, new: &Announcement) -> ServiceResult<PlannedAddress> {
        let address = parse_address(&new.address);
        let from = parse_day(&new.from, tx.now());
        ServiceError::check_all(&[address.as_ref().err(), from.as_ref().err()])?;
        let address = address?;
        let from = from?;
        if tx.get(&EgressRecord::key())?.is_some_and(|record| record.since.contains_key(&address)) {
            return Err(ServiceError::invalid("address", format!("{address} is in use already.")));
        }
        if tx.get(&Self::key(address))?.is_some() {
            let remedy = format!("{address} is planned already. Withdraw it to announce another day.");
            return Err(ServiceError::invalid("address", remedy));
        }
        tx.reserve(&Self::prefix(), PLANNED_MAX, "planned addresses")?;
        let planned = PlannedAddress { address, from, announced_at: tx.now() };
        tx.put(&Self::key(address), &planned)?;
        Ok(planned)
    }
}

fn parse_address(typed: &str) -> ServiceResult<IpAddr> {
    let address = typed.trim().parse().ok().map(|address: IpAddr| address.to_canonical());
    let address = address.filter(|address| !address.is_unspecified() && !address.is_multicast());
    address.ok_or_else(|| {
        ServiceError::invalid("address", "Enter one IP address, such as 192.0.2.25 or 2001:db8::25.")
    })
}

fn parse_day(typed: &str, now: Timestamp) -> ServiceResult<Timestamp> {
    let typed = typed.trim();
    match Timestamp::try_from(format!("{typed}T00:00:00Z"))
        .or_else(|_| Timestamp::try_from(typed.to_string()))
    {
        Ok(day) if day.plus(86_400) > now => Ok(day),
        Ok(_) => Err(ServiceError::invalid("from", "This day is over. Enter today or a later day.")),
        Err(_) => Err(ServiceError::invalid("from", "Enter a day, such as 2030-01-31.")),
    }
}

/// The addresses that a customer's server must admit: those in use and the planned ones.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Egress {
    /// The addresses of all nodes, including nodes that are down.
    pub addresses: Vec<ActiveAddress>,
    /// The announced addresses.
    pub planned: Vec<PlannedAddress>,
    /// False while a node's address is unknown. Remove nothing from a firewall then.
    pub complete: bool,
    /// The largest message that we accept. Your server must take it, with a few headers more.
    pub max_message_bytes: u64,
}

impl Egress {
    /// Reads the addresses; `None` before the first poll of the members.
    pub fn read(view: &View<'_>, max_message_bytes: u64) -> ServiceResult<Option<Egress>> {
        let Some(EgressRecord { members, since, .. }) = view.get(&EgressRecord::key())? else {
            return Ok(None);
        };
        let mut planned = view.all(&PlannedAddress::prefix())?;
        planned.sort_by_key(|planned| planned.address);
        let addresses = since.into_iter().map(|(address, since)| ActiveAddress { address, since }).collect();
        Ok(Some(Egress {
            addresses,
            planned,
            complete: members.values().all(|own| !own.is_empty()),
            max_message_bytes,
        }))
    }

    /// Returns the active and the planned addresses, IPv4 first.
    pub fn all(&self) -> BTreeSet<IpAddr> {
        self.addresses.iter().map(|it| it.address).chain(self.planned.iter().map(|it| it.address)).collect()
    }
}

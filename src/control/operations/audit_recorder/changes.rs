//! Pure. Words the old and new values of a change for the audit log, and fits them into records.
//!
//! A change reads `SUBJECT: OLD -> NEW` or `SUBJECT: KEY OLD -> NEW, ...`. Mailboxes are counted.
//!
//! Routes, pauses, recipient lists, members and the leader are worded so. `apply` lists its pauses,
//! then its routes, then its lists. A pinned key appears as its first 16 digits. The values are in
//! the `action` of the act's last record, so the hash covers them, and a crash leaves none.
//!
//! An action holds 600 bytes. The rest follows as `apply (continued)`, up to 64 records in all, of
//! which the last says how many changes were left out.

use std::num::NonZeroU32;

use holdfast_cluster::Member;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::text_of;
use holdfast_core::queue::tables::mailboxes::MailboxList;
use holdfast_core::queue::tables::pauses::RoutePause;
use holdfast_core::queue::tables::routes::TlsMin;
use holdfast_core::text::{exact_duration, hex};

const ABSENT: &str = "none";
const SEPARATOR: &str = "; ";
/// Room in each part for the count of the changes that did not fit.
const REST_BYTES: usize = 24;
/// Bytes of a pinned key's digest that are shown.
const PIN_BYTES: usize = 8;

/// A name's state in the route table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RouteState<'a> {
    /// There is no row.
    Absent,
    /// The route was removed, and its mail is held.
    Held,
    /// The route has these settings.
    Set(&'a DomainSettings),
}

impl<'a> RouteState<'a> {
    /// Returns the state of a row, which has no settings while its mail is held.
    pub fn of(row: Option<&'a Option<DomainSettings>>) -> RouteState<'a> {
        row.map_or(RouteState::Absent, |route| route.as_ref().map_or(RouteState::Held, RouteState::Set))
    }

    /// Lists the hosts, and each other setting that differs from its default.
    fn text(self) -> String {
        match self {
            RouteState::Absent => ABSENT.into(),
            RouteState::Held => "held".into(),
            RouteState::Set(route) => {
                let defaults = route_values(&DomainSettings::default());
                listed(route_values(route).into_iter().filter(|it| it.0 == "to" || !defaults.contains(it)))
            }
        }
    }
}

type Values = Vec<(&'static str, String)>;

fn listed(values: impl IntoIterator<Item = (&'static str, String)>) -> String {
    Vec::from_iter(values.into_iter().map(|(key, value)| format!("{key} {value}"))).join(", ")
}

/// Lists the keys whose values differ. Both sides have the same keys, in the same order.
fn differences(was: Values, now: Values) -> String {
    let differing = was.into_iter().zip(now).filter(|(was, now)| was != now);
    listed(differing.map(|((key, was), (_, now))| (key, format!("{was} -> {now}"))))
}

/// Returns every setting under the name of its option in `route set`.
fn route_values(route: &DomainSettings) -> Values {
    let list =
        |items: Vec<String>, empty: &str| if items.is_empty() { empty.into() } else { items.join(",") };
    let host = |(host, port): &(String, u16)| {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    };
    let switch = |is_on: bool| String::from(if is_on { "on" } else { "off" });
    let limit =
        |max: Option<NonZeroU32>, unit: &str| max.map_or("default".into(), |max| format!("{max}{unit}"));
    let mut values = vec![
        ("to", list(route.hosts.iter().map(host).collect(), "mx")),
        ("tls", route.tls.word().into()),
        ("tls_min", if route.tls_min == TlsMin::Tls13 { "1.3" } else { "1.2" }.into()),
        ("pin", list(route.pins.iter().map(|pin| hex(&pin[..PIN_BYTES])).collect(), ABSENT)),
        ("lmtp", switch(!route.protocol.is_smtp())),
        ("greylist", switch(route.greylist)),
        ("guarded", switch(route.guarded)),
        ("lifetime", route.lifetime_ms.map_or("default".into(), exact_duration)),
        ("max_connections", limit(route.limits.connections, "")),
        ("max_messages_per_connection", limit(route.limits.messages_per_connection, "")),
        ("max_rate", limit(route.limits.messages_per_hour, "/h")),
    ];
    values.extend(DomainSettings::NAMED.iter().map(|setting| (setting.name, text_of(&setting.get(route)))));
    values
}

/// Words the change of a route; `None` if there is none.
pub fn route(name: &str, was: RouteState<'_>, now: RouteState<'_>) -> Option<String> {
    let text = match (was, now) {
        _ if was == now => return None,
        (RouteState::Set(was), RouteState::Set(now)) => differences(route_values(was), route_values(now)),
        _ => format!("{} -> {}", was.text(), now.text()),
    };
    Some(format!("route {name}: {text}"))
}

/// Words the change of a pause to the reason `now`; `None` if there was and is no pause.
pub fn pause(name: &str, was: Option<&RoutePause>, now: Option<&str>) -> Option<String> {
    let old = was.map_or(ABSENT.into(), |was| format!("{:?} by {}", was.because, was.by));
    let new = now.map_or(ABSENT.into(), |because| format!("{:?}", because.trim()));
    (was.is_some() || now.is_some()).then(|| format!("pause {name}: {old} -> {new}"))
}

/// Words a list's size, and says if it refuses nobody yet.
pub fn list_size(list: Option<&MailboxList>) -> String {
    match list {
        None => ABSENT.into(),
        Some(list) if list.is_enforced => list.len().to_string(),
        Some(list) => format!("{} (not enforced)", list.len()),
    }
}

/// Words the change of a mailbox list. `was` and `now` are sizes, never names.
pub fn mailboxes(domain: &str, was: &str, now: &str) -> String {
    format!("mailboxes {domain}: {was} -> {now}")
}

/// Words the change of a member; `None` if there is none.
pub fn member(id: u64, was: Option<&Member>, now: Option<&Member>) -> Option<String> {
    let values = |Member { address, admin, placement }: &Member| {
        let labels = [&placement.datacenter, &placement.power, &placement.network];
        let texts = [address, admin].into_iter().chain(labels).cloned();
        Vec::from_iter(["address", "admin", "datacenter", "power", "network"].into_iter().zip(texts))
    };
    let whole = |member: Option<&Member>| member.map_or(ABSENT.into(), |member| listed(values(member)));
    let text = match (was, now) {
        _ if was == now => return None,
        (Some(was), Some(now)) => differences(values(was), values(now)),
        _ => format!("{} -> {}", whole(was), whole(now)),
    };
    Some(format!("node {id}: {text}"))
}

/// Joins `changes` into at most `parts_max` parts, and counts those that are left over.
///
/// The first part has `first_bytes` and each other `later_bytes`. A longer change gets a part of its own.
pub(super) fn pack(
    changes: &[String],
    first_bytes: usize,
    later_bytes: usize,
    parts_max: usize,
) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for (packed, change) in changes.iter().enumerate() {
        let count = parts.len();
        let room = if count <= 1 { first_bytes } else { later_bytes }.saturating_sub(REST_BYTES);
        match parts.last_mut() {
            Some(part) if part.len() + SEPARATOR.len() + change.len() <= room => {
                part.extend([SEPARATOR, change])
            }
            Some(part) if count == parts_max => {
                part.truncate(part.floor_char_boundary(room));
                part.push_str(&format!("{SEPARATOR}and {} more", changes.len() - packed));
                break;
            }
            _ => parts.push(change.clone()),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_shows_what_differs_and_a_removed_one_all_that_it_had() {
        let old = DomainSettings { hosts: vec![("::1".into(), 25)], greylist: true, ..Default::default() };
        let new = DomainSettings { hosts: Vec::new(), lifetime_ms: Some(86_400_000), ..old.clone() };
        let old = RouteState::Set(&old);
        let new = RouteState::Set(&new);
        assert_eq!(route("a", old, new).unwrap(), "route a: to [::1]:25 -> mx, lifetime default -> 1d");
        assert_eq!(route("a", old, RouteState::Held).unwrap(), "route a: to [::1]:25, greylist on -> held");
        assert_eq!(route("a", old, old), None);
    }

    #[test]
    fn parts_are_bounded_and_count_what_is_left_out() {
        let changes = vec!["é".repeat(5); 20];
        let parts = pack(&changes, 40, 60, 3);
        assert_eq!(Vec::from_iter(parts.iter().map(|part| part.matches("ééééé").count())), [1, 3, 3]);
        assert!(parts[2].ends_with("; and 13 more") && parts.iter().all(|part| part.len() <= 60));
        assert!(pack(&[], 40, 60, 3).is_empty());
    }
}

//! Pure. Words the shape of the queue: for `queue shape`, `top` and `status`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::num::NonZeroU64;

use holdfast_control::admin::answers::shape::{Shape, WaitingDomain};
use holdfast_core::text::{Table, counted, short_duration};
use holdfast_relay::deliver::shape::DomainState;

/// Narrowest and widest column of domain names. A longer name moves the rest of its line.
const NAME_COLUMNS_MIN: usize = 12;
const NAME_COLUMNS_MAX: usize = 32;

/// Words a domain's oldest age, which is known to the minute.
pub(super) fn oldest(domain: &WaitingDomain) -> String {
    match domain.oldest_age_s / 60 {
        0 => "<1m".into(),
        minutes => short_duration(minutes * 60),
    }
}

/// Words the time until a domain's next attempt.
pub(super) fn next_try(domain: &WaitingDomain) -> String {
    match domain.next_attempt_s {
        _ if domain.is(DomainState::Paused) || domain.is(DomainState::Held) => "-".into(),
        None | Some(0) => "now".into(),
        Some(seconds) => format!("in {}", short_duration(seconds)),
    }
}

/// Returns the width of the column with the names of `domains`.
pub(super) fn name_columns(domains: &[WaitingDomain]) -> usize {
    let longest = domains.iter().map(|domain| domain.domain.len()).max();
    longest.unwrap_or(0).clamp(NAME_COLUMNS_MIN, NAME_COLUMNS_MAX)
}

/// Returns why a domain's mail waits, with the number on hold if that is only a part.
pub(super) fn reason(domain: &WaitingDomain) -> String {
    let on_hold = domain.on_hold;
    let part = (1..domain.recipients).contains(&on_hold).then(|| format!("{on_hold} on hold"));
    Vec::from_iter(part.into_iter().chain(domain.reason.clone())).join("; ")
}

/// Describes a domain in one line.
pub(super) fn summary(domain: &WaitingDomain) -> String {
    let name = &domain.domain;
    let state = &domain.state;
    let waiting = counted(domain.recipients, "recipient");
    let next = Some(next_try(domain)).filter(|next| next != "-").map(|next| format!(", next try {next}"));
    let state = match (reason(domain), next.unwrap_or_default()) {
        (why, next) if why.is_empty() => format!("{state}{next}"),
        (why, next) if why.starts_with(state) => why + &next,
        (why, next) => format!("{state}{next} ({why})"),
    };
    format!("{name}: {waiting}, oldest {}, {state}", oldest(domain))
}

/// Returns the lines of the table of domains by age, with each reason below its domain.
pub(super) fn table(shape: &Shape) -> Vec<String> {
    let rejected = shape.rejected.map(|count| {
        let count = counted(count.get(), "rejected recipient");
        format!("mail is kept for {count}; see `holdfast queue list --state rejected`")
    });
    if shape.recipients == 0 {
        return vec![rejected.unwrap_or_else(|| "no mail waits".into())];
    }
    let digits = shape.recipients.to_string().len().max(5);
    let mut table = Table::new(1).left("domain", name_columns(&shape.domains)).right("total", digits);
    for bound_s in &shape.age_bounds_s {
        table = table.right(&format!("<{}", short_duration(*bound_s)), digits);
    }
    let table = table.right("older", digits).gap(2).left("state", 9).left("next try", 0);
    let row = |name: &str, total: u64, by_age: &[u64], last: &[&dyn Display]| {
        let count = |count: &u64| if *count == 0 { ".".into() } else { count.to_string() };
        let counts = Vec::from_iter([total].iter().chain(by_age).map(count));
        let mut cells: Vec<&dyn Display> = vec![&name];
        cells.extend(counts.iter().map(|count| count as &dyn Display));
        cells.extend(last.iter().map(|cell| cell as &dyn Display));
        table.row(&cells)
    };
    let mut lines = vec![table.heading(), row("TOTAL", shape.recipients, &shape.by_age, &[])];
    for domain in &shape.domains {
        lines.push(row(
            &domain.domain,
            domain.recipients,
            &domain.by_age,
            &[&domain.state, &next_try(domain)],
        ));
        lines.extend(Some(reason(domain)).filter(|why| !why.is_empty()).map(|why| format!("  {why}")));
    }
    let more = shape.domain_count.saturating_sub(shape.domains.len());
    lines.extend((more > 0).then(|| format!("and {}; --limit shows more", counted(more, "smaller domain"))));
    lines.extend(rejected);
    lines
}

/// Adds the shapes of a fleet's clusters, and keeps the `limit` largest domains.
///
/// A domain gets the state that it has where most of its mail waits, and each cluster's reason.
pub(super) fn sum(shapes: &[(&str, Shape)], limit: usize) -> Shape {
    let add = |sum: &mut Vec<u64>, counts: &[u64]| {
        sum.resize(sum.len().max(counts.len()), 0);
        sum.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    };
    let mut all = Shape::default();
    let mut by_domain = BTreeMap::<&str, Vec<(&str, &WaitingDomain)>>::new();
    for (name, shape) in shapes {
        all.age_bounds_s.clone_from(&shape.age_bounds_s);
        all.recipients += shape.recipients;
        add(&mut all.by_age, &shape.by_age);
        all.oldest_age_s = all.oldest_age_s.max(shape.oldest_age_s);
        all.domain_count = all.domain_count.max(shape.domain_count);
        shape.domains.iter().for_each(|it| by_domain.entry(&it.domain).or_default().push((name, it)));
    }
    all.rejected = NonZeroU64::new(shapes.iter().filter_map(|(_, it)| it.rejected).map(u64::from).sum());
    all.domain_count = all.domain_count.max(by_domain.len());
    for mut parts in by_domain.into_values() {
        parts.sort_by_key(|(_, part)| Reverse(part.recipients));
        let mut domain = parts[0].1.clone();
        for (_, part) in &parts[1..] {
            domain.recipients += part.recipients;
            domain.on_hold += part.on_hold;
            add(&mut domain.by_age, &part.by_age);
            domain.oldest_age_s = domain.oldest_age_s.max(part.oldest_age_s);
        }
        let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, part) in &parts {
            part.reason.iter().for_each(|why| reasons.entry(why).or_default().push(name));
        }
        let reasons =
            Vec::from_iter(reasons.iter().map(|(why, names)| format!("in {}: {why}", names.join(", "))));
        domain.reason = (!reasons.is_empty()).then(|| reasons.join("; "));
        all.domains.push(domain);
    }
    all.domains.sort_by_key(|domain| Reverse(domain.recipients));
    all.domains.truncate(limit);
    all
}

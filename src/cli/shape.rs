//! Pure. Words the shape of the queue: for `queue shape`, `top` and `status`.

use serde_json::Value;

use super::print::{counted, span, text};

/// Narrowest and widest column of domain names. A longer name moves the rest of its line.
const NAME_COLUMNS_MIN: usize = 12;
const NAME_COLUMNS_MAX: usize = 32;

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

/// Words a domain's oldest age, which is known to the minute.
pub(super) fn oldest(domain: &Value) -> String {
    match number(&domain["oldest_age_s"]) / 60 {
        0 => "<1m".into(),
        minutes => span(minutes * 60),
    }
}

/// Words the time until a domain's next attempt.
pub(super) fn next_try(domain: &Value) -> String {
    match (domain["next_attempt_s"].as_u64(), domain["state"].as_str()) {
        (_, Some("paused" | "held")) => "-".into(),
        (None | Some(0), _) => "now".into(),
        (Some(seconds), _) => format!("in {}", span(seconds)),
    }
}

/// Returns the width of the column with the names of `domains`.
pub(super) fn name_columns(domains: &[Value]) -> usize {
    let longest = domains.iter().map(|domain| text(&domain["domain"]).len()).max();
    longest.unwrap_or(0).clamp(NAME_COLUMNS_MIN, NAME_COLUMNS_MAX)
}

/// Returns why a domain's mail waits, with the number on hold if that is only a part.
pub(super) fn reason(domain: &Value) -> String {
    let on_hold = number(&domain["on_hold"]);
    let part = (1..number(&domain["recipients"])).contains(&on_hold).then(|| format!("{on_hold} on hold"));
    Vec::from_iter(part.into_iter().chain(domain["reason"].as_str().map(String::from))).join("; ")
}

/// Describes a domain in one line.
pub(super) fn summary(domain: &Value) -> String {
    let (name, state) = (text(&domain["domain"]), text(&domain["state"]));
    let waiting = counted(number(&domain["recipients"]), "recipient");
    let next = Some(next_try(domain)).filter(|next| next != "-").map(|next| format!(", next try {next}"));
    let state = match (reason(domain), next.unwrap_or_default()) {
        (why, next) if why.is_empty() => state + &next,
        (why, next) if why.starts_with(&state) => why + &next,
        (why, next) => format!("{state}{next} ({why})"),
    };
    format!("{name}: {waiting}, oldest {}, {state}", oldest(domain))
}

/// Returns the lines of the table of domains by age, with each reason below its domain.
pub(super) fn table(shape: &Value) -> Vec<String> {
    if number(&shape["recipients"]) == 0 {
        return vec!["no mail waits".into()];
    }
    let domains = shape["domains"].as_array().map_or(&[][..], Vec::as_slice);
    let (names, digits) = (name_columns(domains), text(&shape["recipients"]).len().max(5));
    let cells = |cells: &mut dyn Iterator<Item = String>| -> String {
        cells.map(|cell| format!(" {cell:>digits$}")).collect()
    };
    let counts = |row: &Value| {
        let by_age = row["by_age"].as_array().into_iter().flatten();
        cells(
            &mut [&row["recipients"]]
                .into_iter()
                .chain(by_age)
                .map(|it| if *it == 0 { ".".into() } else { text(it) }),
        )
    };
    let bounds =
        shape["age_bounds_s"].as_array().into_iter().flatten().map(|it| format!("<{}", span(number(it))));
    let headings = cells(&mut ["total".into()].into_iter().chain(bounds).chain(["older".into()]));
    let mut lines = vec![format!("{:names$}{headings}  {:9}  next try", "domain", "state")];
    lines.push(format!("{:names$}{}", "TOTAL", counts(shape)));
    for domain in domains {
        let (name, state) = (text(&domain["domain"]), text(&domain["state"]));
        lines.push(format!("{name:names$}{}  {state:9}  {}", counts(domain), next_try(domain)));
        lines.extend(Some(reason(domain)).filter(|why| !why.is_empty()).map(|why| format!("  {why}")));
    }
    let more = number(&shape["domain_count"]).saturating_sub(domains.len() as u64);
    lines.extend((more > 0).then(|| format!("and {}; --limit shows more", counted(more, "smaller domain"))));
    lines
}

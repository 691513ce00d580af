//! Pure. The one status of a domain, which every page and the API show. `judge` decides it.
//!
//! The first row that applies counts.
//!
//! | last result | state |
//! | --- | --- |
//! | no proof, or no relay | `setup` |
//! | a pause, a hold, or a suspension while no mail is in trouble | `paused` |
//! | the cluster accepts no mail, or the domain waits for a scanner that works on no node | `interrupted` |
//! | the last attempt failed, but its mail no longer waits | `setup` |
//! | the newer of the last attempt and the last check failed | by the failure |
//! | mail has waited too long, or still waits after a repair | `delayed` |
//! | a delivery, or a good check | `ok` |
//! | none | `setup` |

use holdfast_core::queue::quarantine::options::IfAway;
use holdfast_core::text::{counted, thousands};
use schemars::JsonSchema;
use serde::Serialize;

use super::domain::Domain;
use super::error::ServiceResult;
use super::last_results::{self, LastResults, Outcome, Watch};
use super::route::{LastRouteCheck, own_route, route_version};
use super::route_advice::{UNKNOWN_POSTMASTER, explain};
use super::route_mail::RouteMail;
use super::timestamp::Timestamp;
use super::view::View;
use super::{pause, suspension};

/// Wait after which mail needs attention although its server answers.
pub(super) const OVERDUE_S: u64 = 15 * 60;
/// The same for mail that nobody has tried. Arrivals are known to the minute.
const UNTRIED_S: u64 = 3 * 60;
/// Most alarms that [`alarms`] examines, because the queue is locked meanwhile.
const ALARMS_MAX: usize = 200;

/// The format of the day in [`safety`].
pub const DAY_FORMAT: &str = "%b %-d";
/// The explanation for a domain whose route was removed with its mail held.
pub const HELD: &str = "Mail for this domain is on hold, and new mail is refused. Ask support to release it.";
/// The explanation for a suspended customer.
pub const SUSPENDED: &str = "Your account is suspended, so we take no new mail. Senders try again for some days. \
                             Mail that we already have is still delivered, and does not expire. Ask support.";
const CONTENT_REMEDY: &str = "Your server accepts the recipient, then rejects the message. Check its filters and \
                              its size limit. Afterward send a test mail, because a check sends no message.";
const WAITS: &str = "Mail waits with us, and we keep trying.";

/// The state of a domain's mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MailState {
    /// The server took the last mail, or passed a newer check.
    Ok,
    /// The domain is not verified or has no relay, or nothing is known of the relay yet.
    Setup,
    /// Mail waits although the server answers.
    Delayed,
    /// The mail is paused or held, or the customer is suspended.
    Paused,
    /// The service accepts no new mail. The fault is ours.
    Interrupted,
    /// No connection to the server comes about. Mail waits.
    Unreachable,
    /// The server refuses us altogether.
    Refusing,
    /// The server rejects one message after another. These bounce, unless the domain keeps them.
    Rejecting,
}

/// The service's own faults by the last poll of its nodes, and its lifetime of mail.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// True if the cluster accepts no mail.
    pub accepts_no_mail: bool,
    /// For each profile of the filter, true if every node that accepts mail lacks one of its scanners.
    pub lacks_scanner: [bool; 2],
    /// The lifetime of mail whose route has none of its own; 0 if it is not known.
    pub lifetime_s: u64,
}

/// Whether a domain's mail arrives, by the newest result.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DomainStatus {
    /// The state.
    pub state: MailState,
    /// The state in a few words.
    pub label: &'static str,
    /// The finding, for people.
    pub detail: String,
    /// What to do about it.
    pub remedy: Option<String>,
    /// The server's reply to a failed attempt, or our reason if it gave none. Addresses lack their
    /// local parts. Null for a key that may not view the relay.
    pub reply: Option<String>,
    /// The time of the attempt or check from which the state follows, to within a minute.
    pub observed_at: Option<Timestamp>,
    /// The recipients whose mail waits with us.
    pub waiting: u64,
    /// The time until which none of that mail is returned to its sender; null if none waits, or none expires for now.
    pub safe_until: Option<Timestamp>,
    /// The recipients that the server has rejected, and whose mail we keep. `waiting` lacks them.
    pub rejected: u64,
    /// The time until which none of the rejected mail is returned; null if there is none, or none expires for now.
    pub rejected_safe_until: Option<Timestamp>,
    /// True if the server takes new mail, while we keep some that it has rejected. `state` is then `ok`.
    pub needs_decision: bool,
    /// True if the relay's last check still tells how the server is.
    #[serde(skip)]
    pub agrees_with_check: bool,
}

impl DomainStatus {
    /// Returns the status of a claim.
    ///
    /// A claim without proof reads nothing, because the domain may be another customer's.
    pub fn of(view: &View<'_>, claim: &Domain, faults: Faults) -> ServiceResult<DomainStatus> {
        let status = Self::of_delivery(view, claim, faults)?;
        if claim.proven_at.is_none() || !suspension::covers(view.queue(), &claim.name) {
            return Ok(status);
        }
        if status.waiting > 0 && status.state > MailState::Setup && status.state != MailState::Interrupted {
            let detail = status.detail.clone() + " Your account is also suspended, so we take no new mail.";
            return Ok(DomainStatus { detail, ..status });
        }
        let DomainStatus { waiting, rejected, .. } = status;
        Ok(DomainStatus { waiting, rejected, ..Self::new(MailState::Paused, "Suspended", SUSPENDED) })
    }

    /// As [`DomainStatus::of`], apart from a suspension of the customer, which delivery ignores.
    pub(super) fn of_delivery(
        view: &View<'_>,
        claim: &Domain,
        faults: Faults,
    ) -> ServiceResult<DomainStatus> {
        if claim.proven_at.is_none() {
            return Ok(Self::new(MailState::Setup, "Not verified", "The domain is not verified yet."));
        }
        let Some((_, entry)) = view.queue().route(&claim.name).filter(|(name, _)| *name != "*") else {
            return Ok(Self::new(
                MailState::Setup,
                "Needs a destination server",
                "No mail server is named yet.",
            ));
        };
        let unscanned =
            entry.route.as_ref().filter(|it| it.filter && faults.lacks_scanner[it.filter_profile as usize]);
        let is_interrupted = faults.accepts_no_mail;
        let scanner_away = unscanned.map(|it| it.if_away);
        let facts = Facts { is_interrupted, scanner_away, ..Facts::read(view, &claim.name)? };
        let status = judge(&facts);
        let lifetime_s =
            entry.route.as_ref().and_then(|it| it.lifetime_ms).map_or(faults.lifetime_s, |ms| ms / 1000);
        let expires = lifetime_s > 0
            && status.state != MailState::Paused
            && !suspension::covers(view.queue(), &claim.name);
        let end = |oldest: Option<Timestamp>| oldest.filter(|_| expires).map(|at| at.plus(lifetime_s));
        let rejected = view.rejected(&claim.name);
        let needs_decision = status.state == MailState::Ok && rejected.recipients > 0;
        Ok(DomainStatus {
            label: if needs_decision { "Some mail rejected" } else { status.label },
            needs_decision,
            safe_until: end(facts.oldest_at),
            rejected: rejected.recipients,
            rejected_safe_until: end(rejected.oldest_unix_s.map(Timestamp)),
            ..status
        })
    }

    /// Returns the status of one of the operator's routes, under which this mail waits.
    pub(super) fn of_route(view: &View<'_>, mail: &RouteMail) -> ServiceResult<DomainStatus> {
        let facts = Facts {
            waiting: mail.waiting.recipients,
            is_drained: mail.waiting.recipients == 0,
            on_hold: mail.waiting.on_hold,
            oldest_at: mail.waiting.oldest_unix_s.map(Timestamp),
            is_tried: mail.waiting.code.is_some(),
            keeps_rejected: true,
            ..Facts::read(view, &mail.name)?
        };
        Ok(DomainStatus {
            safe_until: mail.waiting_ends_at(),
            rejected: mail.rejected.recipients,
            rejected_safe_until: mail.rejected_ends_at(),
            // It names the panel's buttons.
            remedy: None,
            ..judge(&facts)
        })
    }

    fn new(state: MailState, label: &'static str, detail: impl Into<String>) -> DomainStatus {
        let detail = detail.into();
        let remedy = None;
        let reply = None;
        DomainStatus {
            state,
            label,
            detail,
            remedy,
            reply,
            observed_at: None,
            waiting: 0,
            safe_until: None,
            rejected: 0,
            rejected_safe_until: None,
            needs_decision: false,
            agrees_with_check: false,
        }
    }

    fn at(self, time: Timestamp) -> DomainStatus {
        DomainStatus { observed_at: Some(time), ..self }
    }

    fn with_reply(self, reply: &str) -> DomainStatus {
        DomainStatus { remedy: Some(explain(reply).1.into()), reply: Some(reply.into()), ..self }
    }

    /// Returns the number of waiting and rejected recipients, and the time at which the first is returned.
    pub fn kept(&self) -> (u64, Option<Timestamp>) {
        (self.waiting + self.rejected, self.safe_until.into_iter().chain(self.rejected_safe_until).min())
    }

    /// True if mail does not arrive as it should, although the domain is set up.
    pub fn is_trouble(&self) -> bool {
        self.state > MailState::Setup
    }
}

/// Says that some mail is safe, if need be until a day. A message counts once for each recipient.
pub fn safety(recipients: u64, until: Option<&str>) -> String {
    let verb = if recipients == 1 { "is" } else { "are" };
    let until = until.map(|day| format!(" until {day}")).unwrap_or_default();
    format!("{} {verb} safe with us{until}.", counted(thousands(recipients), "message"))
}

/// Lists the domains and routes whose server refuses us or rejects their mail.
pub fn alarms(view: &View<'_>) -> Vec<(String, MailState)> {
    let judged = last_results::alarmed(view.queue())
        .filter(|name| Watch::of(view.queue(), name).is_some())
        .take(ALARMS_MAX)
        .filter_map(|name| Some((name.into(), judge(&Facts::read(view, name).ok()?).state)));
    judged.filter(|(_, state)| matches!(state, MailState::Refusing | MailState::Rejecting)).collect()
}

/// Everything from which the status of a routed domain follows. All of it but the time and
/// the [`Faults`] is replicated.
#[derive(Clone, Default)]
struct Facts {
    now: Timestamp,
    is_held: bool,
    is_paused: bool,
    /// The end of the pause, if it is the customer's own.
    own_pause_until: Option<Timestamp>,
    is_interrupted: bool,
    /// True if mail may wait in a cell that does not answer.
    has_silent_cell: bool,
    /// The domain's choice, while a scanner that it needs is away.
    scanner_away: Option<IfAway>,
    /// True if the mail that the server rejects is kept.
    keeps_rejected: bool,
    waiting: u64,
    /// True if certainly no mail waits. Under a wide route, or among too many domains, it is not counted.
    is_drained: bool,
    /// Waiting recipients that an operator holds.
    on_hold: u64,
    oldest_at: Option<Timestamp>,
    /// True if any waiting recipient was tried.
    is_tried: bool,
    /// The last reply to one of them, if mail is overdue.
    overdue_reply: Option<String>,
    last_results: LastResults,
    /// The last check of the present relay.
    check: Option<LastRouteCheck>,
    is_check_newer: bool,
}

impl Facts {
    fn read(view: &View<'_>, name: &str) -> ServiceResult<Facts> {
        let queue = view.queue();
        let backlog = view.queue().backlog().of(name);
        let waiting = view.waiting(name).unwrap_or_default();
        let mut facts = Facts {
            now: view.now(),
            is_held: queue.route(name).is_some_and(|(_, entry)| entry.route.is_none()),
            is_paused: queue.pause_covering(name).is_some(),
            own_pause_until: if pause::is_running(queue, name) { pause::end(view, name)? } else { None },
            keeps_rejected: own_route(view, name).is_some_and(|it| it.keeps_rejected(name))
                || view.rejected(name).recipients > 0,
            waiting: waiting.recipients,
            is_drained: !name.starts_with(['.', '*']) && view.is_drained(name),
            has_silent_cell: !view.elsewhere().silent_cells.is_empty(),
            on_hold: waiting.on_hold,
            oldest_at: waiting.oldest_unix_s.map(Timestamp),
            is_tried: waiting.code.is_some(),
            ..Facts::default()
        };
        let sample = backlog.filter(|_| facts.is_overdue()).and_then(|it| queue.message(it.sample?));
        facts.overdue_reply = sample.and_then(|message| {
            let mut waiting = message.pending().map(|n| &message.envelope.recipients[usize::from(n)]);
            let tried = waiting.find(|to| to.address.domain() == name && !to.last_reply.is_empty())?;
            Some(last_results::without_addresses(&tried.last_reply))
        });
        let Some(watch) = Watch::of(queue, name) else { return Ok(facts) };
        facts.last_results = watch.last_results(view)?;
        if let Some(key) = watch.check_key(view)? {
            let present = route_version(view, own_route(view, name))?;
            facts.check = view.peek(&key)?.filter(|check| check.route == present);
            facts.is_check_newer =
                facts.last_results.outcome.is_none() || watch.is_checked_since(queue, &key);
        }
        Ok(facts)
    }

    fn is_overdue(&self) -> bool {
        let limit_s = if self.is_tried { OVERDUE_S } else { UNTRIED_S };
        self.oldest_at.is_some_and(|oldest| self.now >= oldest.plus(limit_s))
    }
}

fn judge(facts: &Facts) -> DomainStatus {
    let server = of_server(facts);
    let agrees_with_check = facts
        .check
        .as_ref()
        .is_some_and(|check| server.agrees_with_check || check.good && server.state == MailState::Ok);
    let mut status = match (on_our_side(facts), facts.oldest_at) {
        (Some(ours), _) => ours,
        (None, Some(oldest)) if !server.is_trouble() && facts.is_overdue() => {
            if facts.is_tried {
                DomainStatus {
                    reply: facts.overdue_reply.clone(),
                    ..delayed(format!("Some mail has been deferred since {oldest}. We keep trying."))
                }
            } else {
                delayed(format!("Mail has waited for its turn with us since {oldest}."))
            }
        }
        (None, _) if facts.has_silent_cell && server.state == MailState::Ok => {
            DomainStatus::new(MailState::Delayed, "Mail may be delayed", "New mail is delivered.")
        }
        (None, _) => server,
    };
    if facts.has_silent_cell {
        status.detail +=
            " A part of our service does not answer, and mail that it has accepted waits until it is back.";
    }
    if facts.scanner_away == Some(IfAway::Pass) {
        status.detail += " Our filter is out of order, so mail passes marked UNCHECKED, as you chose.";
    }
    DomainStatus { waiting: facts.waiting, agrees_with_check, ..status }
}

fn on_our_side(facts: &Facts) -> Option<DomainStatus> {
    let paused = |detail: &str| Some(DomainStatus::new(MailState::Paused, "Paused by us", detail));
    if facts.is_held {
        paused(HELD)
    } else if let Some(until) = facts.own_pause_until {
        let detail = format!("You have paused delivery until {until}. Your mail waits with us meanwhile.");
        Some(DomainStatus::new(MailState::Paused, "Paused by you", detail))
    } else if facts.is_paused {
        paused(
            "Our operators have paused delivery to this domain. Its mail waits with us until they resume it.",
        )
    } else if facts.is_interrupted {
        let detail = "We accept no new mail at the moment, because of a fault on our side. Senders keep \
                      their mail and try again.";
        Some(DomainStatus::new(MailState::Interrupted, "Fault on our side", detail))
    } else if facts.scanner_away == Some(IfAway::Wait) {
        let detail = "Our filter is out of order, so we defer new mail for this domain. Senders keep their \
                      mail and try again.";
        let remedy = Some("To get it unchecked meanwhile, let mail pass under Filter.".into());
        Some(DomainStatus {
            remedy,
            ..DomainStatus::new(MailState::Interrupted, "Fault on our side", detail)
        })
    } else if facts.on_hold > 0 && facts.on_hold == facts.waiting {
        paused("Our operators hold the mail that waits for this domain. New mail is not affected.")
    } else {
        None
    }
}

/// Judges the server by the newer of the last attempt and the last check.
fn of_server(facts: &Facts) -> DomainStatus {
    let last_results = &facts.last_results;
    // A good check adds nothing to a delivery, and cannot see a rejection of content.
    let is_beyond_checks = last_results.outcome == Some(Outcome::Delivered)
        || last_results.is_rejecting() && last_results.outcome == Some(Outcome::RejectedContent);
    match &facts.check {
        Some(check) if facts.is_check_newer && !(check.good && is_beyond_checks) => {
            DomainStatus { agrees_with_check: true, ..of_check(facts, check).at(check.checked_at) }
        }
        _ => of_attempts(facts),
    }
}

fn of_check(facts: &Facts, check: &LastRouteCheck) -> DomainStatus {
    let failures = check.hosts.iter().filter_map(|host| Some((host, host.problem.as_deref()?)));
    // A server that answered tells more than an address that did not.
    let failure = failures.min_by_key(|(_, problem)| Outcome::of_failure(problem) == Outcome::Unreachable);
    match failure.filter(|_| !check.good) {
        Some((host, problem)) if host.is_unproven => {
            let (detail, remedy) = UNKNOWN_POSTMASTER;
            let status = DomainStatus::new(MailState::Setup, "Needs a test mail", detail).with_reply(problem);
            DomainStatus { remedy: Some(remedy.into()), ..status }
        }
        Some((_, problem)) => match Outcome::of_failure(problem) {
            Outcome::Refused => refusing("Your mail server refused us in the last check.".into()),
            Outcome::Deferred => delayed("Your mail server asked us to try again later.".into()),
            _ => unreachable(format!("Your mail server failed its check. {} {WAITS}", explain(problem).0)),
        }
        .with_reply(problem),
        None if !check.good => unreachable(format!("Your mail server failed its check. {WAITS}")),
        None if facts.is_tried => {
            delayed("Your server passed its check. We are trying the mail that waits.".into())
        }
        // An earlier version's check ended before MAIL.
        None if check.taken.is_none() => DomainStatus::new(MailState::Ok, "Ready", "Your server answers."),
        None => DomainStatus::new(MailState::Ok, "Ready", "Your server answers, and accepts a recipient."),
    }
}

fn of_attempts(facts: &Facts) -> DomainStatus {
    let LastResults { outcome, reply, at, since, rejections, delivered_at, .. } = &facts.last_results;
    let unchecked = |detail: &str| DomainStatus::new(MailState::Setup, "Not checked", detail);
    let Some(outcome) = outcome else {
        return unchecked("Your mail server is named, but has not been checked yet.");
    };
    let fate = if facts.keeps_rejected { "" } else { ", whose mail was returned" };
    let rejected = match rejections {
        1 => format!("the last recipient{fate}"),
        _ => format!("the last {} recipients{fate}", thousands(*rejections)),
    };
    let status = match outcome {
        Outcome::Delivered => {
            return DomainStatus::new(MailState::Ok, "Delivering", "Your server takes your mail.").at(*at);
        }
        // The mail expired or was removed, or the leader died between its delivery and the last results.
        Outcome::Deferred | Outcome::Unreachable | Outcome::Refused if facts.is_drained => unchecked(
            "The last attempt that we know of failed, but no mail waits any more. Check your server.",
        ),
        Outcome::Deferred => delayed(format!("Your mail server asks us to try again later. {WAITS}")),
        Outcome::Unreachable => unreachable(format!(
            "Your mail server has been unreachable since {since}. {} {WAITS}",
            explain(reply).0
        )),
        Outcome::Refused => refusing(format!(
            "Your mail server has refused all mail from us since {since}. We keep that mail instead of returning it, \
             and go on trying."
        )),
        Outcome::Rejected | Outcome::RejectedContent => match delivered_at {
            Some(last) if !facts.last_results.is_rejecting() => {
                let detail = format!("Your server took mail on {last}. It rejected {rejected}.");
                DomainStatus::new(MailState::Ok, "Delivering", detail)
            }
            _ => {
                let detail = format!("Your mail server rejected {rejected}.");
                DomainStatus::new(MailState::Rejecting, "Server rejects mail", detail)
            }
        },
    };
    let status = status.with_reply(reply).at(*at);
    match outcome {
        Outcome::RejectedContent => DomainStatus { remedy: Some(CONTENT_REMEDY.into()), ..status },
        _ => status,
    }
}

fn delayed(detail: String) -> DomainStatus {
    DomainStatus::new(MailState::Delayed, "Mail is delayed", detail)
}

fn unreachable(detail: String) -> DomainStatus {
    DomainStatus::new(MailState::Unreachable, "Server unreachable", detail)
}

fn refusing(detail: String) -> DomainStatus {
    DomainStatus::new(MailState::Refusing, "Server refuses us", detail)
}

#[cfg(test)]
mod tests {
    use super::super::last_results::Observation;
    use super::super::route::ProbedHost;
    use super::super::version::Version;
    use super::*;

    /// Returns the facts after `events`, which are separated by spaces.
    fn after(events: &str) -> Facts {
        let mut facts = Facts { now: Timestamp(10_000), ..Facts::default() };
        for event in events.split_whitespace() {
            if let Ok(outcome) = serde_json::from_value(event.into()) {
                facts.last_results.add(
                    Observation { outcome, reply: "reply", recipient: None },
                    facts.now,
                    1,
                );
                facts.is_check_newer = false;
            } else if let Some(problem) = event.strip_prefix("check") {
                let problem = problem.strip_prefix(':').map(String::from);
                let good = problem.is_none();
                let hosts = vec![ProbedHost { problem, ..ProbedHost::default() }];
                let route = Version(String::new());
                let checked_at = facts.now;
                facts.check = Some(LastRouteCheck { route, checked_at, node: 1, good, hosts, taken: None });
                facts.is_check_newer = true;
            } else {
                match event {
                    "waits" => (facts.waiting, facts.is_tried) = (2, true),
                    "untried" => facts.waiting = 2,
                    "5min" => facts.oldest_at = Some(Timestamp(9700)),
                    "20min" => facts.oldest_at = Some(Timestamp(8800)),
                    "pause" => facts.is_paused = true,
                    "hold" => facts.on_hold = facts.waiting,
                    "full" => facts.is_interrupted = true,
                    "unscanned" => facts.scanner_away = Some(IfAway::Wait),
                    "silence" => facts.has_silent_cell = true,
                    "drained" => facts.is_drained = true,
                    _ => panic!("unknown event {event}"),
                }
            }
        }
        facts
    }

    #[test]
    fn the_newest_result_decides() {
        use MailState::*;
        for (events, state, shows_check) in [
            ("", Setup, false),
            ("check", Ok, true),
            ("check delivered", Ok, true),
            ("check unreachable waits", Unreachable, false),
            ("check refused waits", Refusing, false),
            ("check deferred waits", Delayed, false),
            ("delivered deferred drained", Setup, false),
            ("delivered unreachable drained", Setup, false),
            ("check rejected", Rejecting, false),
            ("delivered rejected rejected rejected rejected", Ok, false),
            ("delivered rejected rejected rejected rejected rejected", Rejecting, false),
            ("rejected check", Ok, true),
            ("rejected_content check", Rejecting, false),
            ("rejected_content delivered", Ok, false),
            ("delivered check:4.4.1", Unreachable, true),
            ("delivered check:550", Refusing, true),
            ("delivered check:450", Delayed, true),
            ("check:4.4.1 delivered", Ok, false),
            ("refused waits check", Delayed, true),
            ("delivered waits 5min", Ok, false),
            ("delivered waits 20min", Delayed, false),
            ("delivered untried 5min", Delayed, false),
            ("unreachable waits 20min", Unreachable, false),
            ("unreachable waits pause", Paused, false),
            ("delivered waits hold 20min", Paused, false),
            ("delivered silence", Delayed, false),
            ("delivered full", Interrupted, false),
            ("delivered unscanned", Interrupted, false),
        ] {
            let status = judge(&after(events));
            assert_eq!((status.state, status.agrees_with_check), (state, shows_check), "{events}");
        }
    }
}

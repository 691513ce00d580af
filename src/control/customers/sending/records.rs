//! Looks up and judges the records on which a domain's outgoing mail depends.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures_util::future::{BoxFuture, join_all};
use holdfast_authentication::author::Author;
use holdfast_authentication::resolver::{Lookup, LookupFailed, Resolver};
use holdfast_authentication::verdict::Verdict;
use holdfast_authentication::{dmarc, spf};
use holdfast_base::dns::answer::LookupFailure;
use holdfast_base::dns::current::Zone;
use holdfast_tenancy::dkim_keys::KeyState;
use holdfast_tenancy::dns_checks::DnsRecord;
use holdfast_tenancy::dns_checks::StepState::{self, Done, Open, Problem};
use schemars::JsonSchema;
use serde::Serialize;

use crate::customers::domain_dns::NO_ANSWER;
use crate::operations::dkim::KeyReport;

const NO_ROOM_FOR_INCLUDE: &str = " It names our addresses, because our include would exceed the ten lookups \
    that SPF allows. We write to you when it lacks a new address.";

/// The state of one kind of record.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RecordCheck {
    /// The state.
    pub state: StepState,
    /// The finding, for people.
    pub detail: String,
    /// The record to publish, if one is missing or wrong.
    pub record: Option<DnsRecord>,
    /// True if DNS gave no answer.
    #[serde(skip)]
    is_unanswered: bool,
}

impl RecordCheck {
    fn new(state: StepState, detail: impl Into<String>) -> RecordCheck {
        RecordCheck { state, detail: detail.into(), record: None, is_unanswered: false }
    }

    fn unanswered() -> RecordCheck {
        RecordCheck { is_unanswered: true, ..RecordCheck::new(Problem, NO_ANSWER) }
    }

    fn wanting(self, name: &str, value: &str) -> RecordCheck {
        let record = DnsRecord { name: name.into(), kind: "TXT", value: value.into(), preference: None };
        RecordCheck { record: Some(record), ..self }
    }

    /// True if the record is in order; `None` if that could not be found out.
    pub(super) fn passed(&self) -> Option<bool> {
        (!self.is_unanswered && self.state != StepState::Blocked).then_some(self.state == Done)
    }
}

/// Judges a domain's keys.
pub(super) fn judge_dkim(keys: &[KeyReport]) -> RecordCheck {
    let find = |state| keys.iter().find(|key| key.state == state);
    let Some(key) = find(KeyState::Active).or(find(KeyState::Pending)) else {
        return RecordCheck::new(
            Open,
            "The domain has no DKIM key that signs. We take its mail once it has one.",
        );
    };
    let check = match (key.state, key.published, key.until) {
        (KeyState::Active, Some(true), _) => {
            return RecordCheck::new(
                Done,
                format!("We sign with the key `{}`, and DNS has its record.", key.selector),
            );
        }
        (_, None, _) => RecordCheck::unanswered(),
        (KeyState::Active, _, end) => {
            let end = end.map(|end| format!(" From {end} we defer your mail.")).unwrap_or_default();
            RecordCheck::new(
                Problem,
                format!("The record of your key is gone or changed, so your signatures fail.{end}"),
            )
        }
        _ if key.differs => RecordCheck::new(
            Problem,
            "This name has another text, or several. Publish one record with the whole value; some providers cut it at 255 characters.",
        ),
        _ => RecordCheck::new(
            Open,
            "We do not see this record yet. A new one can take some minutes to appear.",
        ),
    };
    check.wanting(&key.name, &key.value)
}

/// DNS, with a domain's SPF and DMARC records as its own name servers have them now.
pub(super) struct Published<'a> {
    domain: &'a str,
    texts: [(String, Result<Vec<String>, LookupFailed>); 2],
    others: &'a dyn Resolver,
}

impl<'a> Published<'a> {
    pub(super) async fn look_up(zone: &Zone<'_>, domain: &'a str, others: &'a dyn Resolver) -> Published<'a> {
        let read = |name: String| async move {
            match zone.texts(&name).await {
                Err(LookupFailure::Failed(_)) => (name, Err(LookupFailed)),
                found => (name, Ok(found.unwrap_or_default())),
            }
        };
        let texts = tokio::join!(read(domain.into()), read(format!("_dmarc.{domain}"))).into();
        Published { domain, texts, others }
    }

    async fn spf_of(&self, helo: &str, addresses: &BTreeSet<IpAddr>) -> Vec<spf::Outcome> {
        join_all(Vec::from_iter(
            addresses.iter().map(|&client| spf::check(self, spf::Query { client, helo, sender: "" })),
        ))
        .await
    }

    /// Judges the whole SPF record, and its result for each of our `addresses`.
    pub(super) async fn judge_spf(&self, addresses: &BTreeSet<IpAddr>, include: &str) -> RecordCheck {
        if addresses.is_empty() {
            return RecordCheck::new(
                StepState::Blocked,
                "Our addresses are not known yet. Try again shortly.",
            );
        }
        let outcomes = self.spf_of(self.domain, addresses).await;
        let most = spf::LOOKUPS_MAX;
        let missing = addresses.iter().zip(&outcomes).filter(|(_, it)| it.verdict != Verdict::Pass);
        let missing = Vec::from_iter(missing.map(|(address, _)| address));
        let lookups = spf::count_lookups(self, self.domain).await;
        if lookups == Err(Verdict::TempError) || outcomes.iter().any(|it| it.verdict == Verdict::TempError) {
            return RecordCheck::unanswered();
        }
        if let (Ok(lookups), []) = (lookups, &missing[..]) {
            let text = format!(
                "It covers all our addresses, and needs {lookups} of the {most} lookups that SPF allows."
            );
            return RecordCheck::new(Done, text);
        }
        let term = |address: &IpAddr| format!("{}:{address}", if address.is_ipv4() { "ip4" } else { "ip6" });
        let by_name = vec![format!("include:{include}")];
        let by_address = Vec::from_iter(addresses.iter().map(term));
        let is_complete = self.spf_of(include, addresses).await.iter().all(|it| it.verdict == Verdict::Pass);
        let choices = &[&by_name, &by_address][usize::from(!is_complete)..];
        let texts = self.texts[0].1.iter().flatten();
        let present =
            Vec::from_iter(texts.filter_map(|text| {
                text.split_at_checked(6).filter(|it| it.0.eq_ignore_ascii_case("v=spf1"))
            }));
        let rest = match (&present[..], choices[0].join(" ")) {
            ([(_, rest)], _) => rest,
            ([], terms) => {
                let text = "The domain has no SPF record. Publish this one, and add any other service that sends for you.";
                return RecordCheck::new(Open, text).wanting(self.domain, &format!("v=spf1 {terms} ~all"));
            }
            (_, terms) => {
                let text = format!(
                    "The domain has several SPF records, so none counts. Merge them into one, with `{terms}` in it."
                );
                return RecordCheck::new(Problem, text);
            }
        };
        let is_ours = |term: &str| {
            by_name
                .iter()
                .chain(&by_address)
                .any(|it| it.eq_ignore_ascii_case(term.trim_matches(['+', '~', '?', '-', '.'])))
        };
        let others =
            String::from_iter(rest.split_whitespace().filter(|it| !is_ours(it)).flat_map(|it| [" ", it]));
        let (state, fault) = match missing.len() {
            _ if lookups.is_err() => (Problem, "fails for some of your senders".into()),
            count if count == addresses.len() => (Open, "does not cover our addresses".into()),
            _ => (
                Problem,
                format!(
                    "does not cover {}",
                    Vec::from_iter(missing.iter().map(ToString::to_string)).join(", ")
                ),
            ),
        };
        for (terms, note) in choices.iter().zip(["", NO_ROOM_FOR_INCLUDE]) {
            let record = format!("v=spf1 {}{others}", terms.join(" "));
            let texts = [(self.domain.into(), Ok(vec![record.clone()])), self.texts[1].clone()];
            match spf::count_lookups(&Published { texts, ..*self }, self.domain).await {
                Ok(_) => {
                    let text = format!("Your SPF record {fault}. Replace it with this one.{note}");
                    return RecordCheck::new(state, text).wanting(self.domain, &record);
                }
                Err(Verdict::TempError) => return RecordCheck::unanswered(),
                Err(_) => {}
            }
        }
        let text = format!(
            "Your SPF record is malformed, has names that lead nowhere or to over ten MX hosts, or needs more than \
             {most} lookups. It therefore fails for some of your senders. Fix it, and check again."
        );
        RecordCheck::new(Problem, text)
    }

    /// Judges DMARC for mail that the domain's key has signed.
    pub(super) async fn judge_dmarc(&self) -> RecordCheck {
        let domain = self.domain;
        let author =
            Author::One { address: format!("postmaster@{domain}"), domain: domain.into(), is_alone: true };
        let outcome =
            dmarc::check(self, &author, None, &[dmarc::Identifier { domain, verdict: Verdict::Pass }]).await;
        let check = match (outcome.verdict, outcome.policy) {
            (Verdict::Pass, Some(policy)) => {
                return RecordCheck::new(
                    Done,
                    format!("Your policy for forged mail is `{}`.", policy.as_str()),
                );
            }
            (Verdict::Pass | Verdict::TempError, _) => return RecordCheck::unanswered(),
            _ if self.texts[1].1.iter().flatten().next().is_none() => RecordCheck::new(
                Open,
                "Large receivers want a DMARC record. This one asks them to refuse nothing.",
            ),
            _ => RecordCheck::new(
                Problem,
                "Your DMARC record is malformed, or there are several. Keep one, such as this.",
            ),
        };
        check.wanting(&self.texts[1].0, "v=DMARC1; p=none")
    }
}

impl Resolver for Published<'_> {
    fn texts<'a>(&'a self, name: &'a str) -> Lookup<'a, Vec<u8>> {
        let Some((_, texts)) = self.texts.iter().find(|(known, _)| known == name) else {
            return self.others.texts(name);
        };
        Box::pin(std::future::ready(texts.clone().map(|texts| texts.into_iter().map(Vec::from).collect())))
    }

    fn addresses<'a>(&'a self, name: &'a str, ipv6: bool) -> Lookup<'a, IpAddr> {
        self.others.addresses(name, ipv6)
    }

    fn mail_hosts<'a>(&'a self, name: &'a str) -> Lookup<'a, String> {
        self.others.mail_hosts(name)
    }

    fn names_of(&self, address: IpAddr) -> Lookup<'_, String> {
        self.others.names_of(address)
    }

    fn exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, LookupFailed>> {
        self.others.exists(name)
    }
}

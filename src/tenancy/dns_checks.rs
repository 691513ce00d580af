//! Pure. The DNS records that a customer publishes, and the judgement of what was found.

use schemars::JsonSchema;
use serde::Serialize;

use super::domain::Domain;
use crate::import::address::shown;

const PROOF_LABEL: &str = "_holdfast";
const PROOF_PREFIX: &str = "holdfast-proof=";
/// Wrong values that a finding quotes.
const VALUES_SHOWN: usize = 3;
/// The preference of all our MX records. Equal ones spread senders over the nodes.
pub const MX_PREFERENCE: u16 = 10;

/// A record to publish in DNS.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DnsRecord {
    /// The full name.
    pub name: String,
    /// `TXT` or `MX`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// The text of a TXT record, or the host of an MX record.
    pub value: String,
    /// The preference of an MX record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preference: Option<u16>,
}

impl DnsRecord {
    /// Returns the record that proves a claim.
    pub fn proof(claim: &Domain) -> DnsRecord {
        let name = format!("{PROOF_LABEL}.{}", claim.name);
        DnsRecord {
            name,
            kind: "TXT",
            value: format!("{PROOF_PREFIX}{}", claim.proof_token),
            preference: None,
        }
    }

    /// Returns the record that leads a domain's mail to `host`.
    pub fn mx(domain: &str, host: &str) -> DnsRecord {
        DnsRecord { name: domain.into(), kind: "MX", value: host.into(), preference: Some(MX_PREFERENCE) }
    }

    /// Finds this record's value among `texts`. Some DNS editors keep pasted quotes and spaces.
    pub fn find_in<'a>(&self, texts: &'a [String]) -> Option<&'a String> {
        texts.iter().find(|text| unquoted(text).eq_ignore_ascii_case(&self.value))
    }

    /// Says what stands at this record's name instead of its value.
    ///
    /// The proofs of other claims are left out, because they would betray another customer.
    pub fn describe_absence(&self, texts: &[String]) -> String {
        let wrong = texts.iter().filter(|text| !self.is_other_proof(unquoted(text)));
        let wrong: Vec<String> = wrong.take(VALUES_SHOWN).map(|text| shown(text)).collect();
        if wrong.is_empty() {
            format!(
                "We see no TXT record with your verification code at `{}` yet. A new one can take some minutes to appear.",
                self.name
            )
        } else {
            format!("Found {} at `{}` instead. Copy the whole value exactly.", wrong.join(", "), self.name)
        }
    }

    /// True for a well-formed proof that is too different to be a mistyped copy of this one.
    fn is_other_proof(&self, text: &str) -> bool {
        let differences = text.bytes().zip(self.value.bytes()).filter(|(a, b)| a != b).count();
        text.starts_with(PROOF_PREFIX) && text.len() == self.value.len() && differences > 8
    }
}

fn unquoted(text: &str) -> &str {
    text.trim_matches([' ', '"'])
}

/// The state of one step of the setup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    /// The step is done.
    Done,
    /// The step can be done now.
    Open,
    /// The TXT record was found, and the verification needs only to be confirmed.
    Found,
    /// An earlier step comes first.
    Blocked,
    /// Something is wrong.
    Problem,
}

/// One step of the setup.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StepCheck {
    /// The state.
    pub state: StepState,
    /// The finding, for people.
    pub detail: String,
}

impl StepCheck {
    /// Pairs a state with its finding.
    pub fn new(state: StepState, detail: impl Into<String>) -> StepCheck {
        StepCheck { state, detail: detail.into() }
    }

    /// True if the step is done.
    pub fn is_done(&self) -> bool {
        self.state == StepState::Done
    }
}

/// An MX record that a domain publishes.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct PublishedMx {
    /// The preference; senders try the lowest first.
    pub preference: u16,
    /// The host; empty for a null MX (RFC 7505).
    pub host: String,
    /// True if the host is this service, by name or by address.
    pub ours: bool,
}

/// Judges a domain's MX records. `is_ready` says that its mail can be passed on.
pub fn judge_mx(domain: &str, found: &[PublishedMx], ours: &[String], is_ready: bool) -> StepCheck {
    use StepState::{Blocked, Done, Open, Problem};
    let (here, elsewhere): (Vec<_>, Vec<_>) = found.iter().partition(|mx| mx.ours);
    let others: Vec<String> =
        elsewhere.iter().map(|mx| shown(if mx.host.is_empty() { "." } else { &mx.host })).collect();
    let others = others.join(", ");
    if let Some(mx) = elsewhere.iter().find(|mx| ours.iter().any(|our| mx.host == format!("{our}.{domain}")))
    {
        let text = "your DNS provider appended the domain. Enter the mail server with a dot at its end.";
        return StepCheck::new(Problem, format!("An MX record names {}: {text}", shown(&mx.host)));
    }
    let Some(first) = here.iter().map(|mx| mx.preference).min() else {
        let now = match found {
            [] => "The domain has no MX record.".into(),
            [only] if only.host.is_empty() => "The domain has a null MX, which refuses all mail.".into(),
            _ => format!("Your mail now goes to {others}."),
        };
        return if is_ready {
            StepCheck::new(Open, now)
        } else {
            StepCheck::new(Blocked, format!("{now} Leave it so until steps 1 and 2 are done."))
        };
    };
    if !elsewhere.is_empty() && !is_ready {
        return StepCheck::new(
            Problem,
            format!("Some MX records point here. Keep {others} until steps 1 and 2 are done."),
        );
    }
    if !elsewhere.is_empty() {
        let text = if elsewhere.iter().any(|mx| mx.preference <= first) {
            format!("Mail bypasses us: senders try {others} before us, or just as often.")
        } else {
            format!("Mail can bypass us through the backup {others}, which spammers choose on purpose.")
        };
        return StepCheck::new(Problem, format!("{text} Remove every MX record that is not ours."));
    }
    let missing: Vec<String> =
        ours.iter().filter(|our| here.iter().all(|mx| mx.host != **our)).map(|our| shown(our)).collect();
    if !missing.is_empty() && here.iter().all(|mx| ours.contains(&mx.host)) {
        let text =
            format!("Add {} too, so that mail flows while one of our servers is down.", missing.join(", "));
        return StepCheck::new(Open, format!("The MX points here. {text}"));
    }
    StepCheck::new(Done, "All MX records point here.")
}

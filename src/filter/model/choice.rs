//! Pure. The record that says which model counts. The primary writes it, and a fleet shares it.

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_cluster::{BODY_BYTES_MAX, LogIndex};
use holdfast_core::queue::Queue;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::models::ModelId;
use holdfast_core::text::hex;
use holdfast_tenancy::filter::settings::DomainFilter;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Key, Timestamp, View};
use serde::{Deserialize, Serialize};

use super::weights::Model;

/// The version of the shipped model.
pub const SEED: &str = "seed";
/// The scores at which rates are counted.
pub const SCORES: [u8; 3] = [3, 5, 7];
/// Time without training after a rollback, which would otherwise bring the same model back.
const PAUSE_S: u64 = 7 * 86_400;

/// How a model's points alone divide some mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rates {
    /// The wanted messages.
    pub ham: usize,
    /// The unwanted messages.
    pub spam: usize,
    /// The wanted ones that reach each of the scores 3, 5 and 7.
    pub ham_quarantined: [usize; 3],
    /// The unwanted ones that do.
    pub spam_caught: [usize; 3],
}

/// A model that was learned. It holds no weight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learned {
    /// The SHA-256 of its bytes, in hexadecimal.
    pub sha256: String,
    /// The number of its parts.
    pub parts: u16,
    /// The number of its weights.
    pub weights: usize,
    /// The wanted messages that it was taught.
    pub ham: usize,
    /// The unwanted ones.
    pub spam: usize,
    /// True if it began as the seed.
    pub from_seed: bool,
    /// The rates on the newest mail, of a model that was taught only the rest.
    pub rates: Rates,
}

impl Learned {
    /// Describes `model`, which is encoded as `bytes`, but not what it was taught.
    pub fn of(model: &Model, bytes: &[u8]) -> Learned {
        Learned {
            sha256: hex(&id_of(bytes)),
            parts: bytes.len().div_ceil(BODY_BYTES_MAX) as u16,
            weights: model.size(),
            ham: 0,
            spam: 0,
            from_seed: false,
            rates: Rates::default(),
        }
    }

    /// Returns its id; `None` if `sha256` is none.
    pub fn id(&self) -> Option<ModelId> {
        data_encoding::HEXLOWER.decode(self.sha256.as_bytes()).ok()?.try_into().ok()
    }
}

/// Returns the id of a model's bytes.
pub fn id_of(bytes: &[u8]) -> ModelId {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns the short name of a model, or for `None` of the seed.
pub fn version(id: Option<&ModelId>) -> String {
    id.map_or(SEED.into(), |id| hex(&id[..6]))
}

/// A customer's domain whose reports are taught.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Donor {
    /// The customer's id.
    pub customer: String,
    /// The domain.
    pub domain: String,
}

impl Donor {
    /// True if it consents now. A restricted customer never does.
    pub fn consents(&self, view: &View<'_>) -> bool {
        let owner = QuarantineOwner { customer: self.customer.clone(), domain: self.domain.clone() };
        DomainFilter::consents(view, &owner) == Ok(true)
    }
}

/// The origin of a model that the cluster has trained by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Automatic {
    /// The operator's last choice, from which each round starts.
    pub base: Box<Choice>,
    /// The choice that it has replaced, until a rollback.
    pub previous: Option<Box<Choice>>,
    /// The domains whose reports it was taught.
    pub donors: Vec<Donor>,
}

/// The choice of an operator, or of a round of training.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The model; `None` for the seed.
    pub learned: Option<Learned>,
    /// The time of the choice; `None` if there has been none.
    pub at: Option<Timestamp>,
    /// Set if a round of training has made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic: Option<Automatic>,
    /// The time before which no round of training runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_until: Option<Timestamp>,
}

impl Choice {
    /// Returns the key.
    pub fn key() -> Key<Choice> {
        Key::new(Kind::Model, "choice")
    }

    /// Reads it.
    pub fn of(queue: &Queue) -> Choice {
        View::new(queue, Default::default()).peek(&Self::key()).ok().flatten().unwrap_or_default()
    }

    /// Returns the entry of this cluster's log that wrote it.
    pub fn made_by(queue: &Queue) -> LogIndex {
        queue.records().version(Self::key().as_str())
    }

    /// Returns the id of its model.
    pub fn id(&self) -> Option<ModelId> {
        self.learned.as_ref()?.id()
    }

    /// Returns the operator's last choice.
    pub fn base(&self) -> &Choice {
        self.automatic.as_ref().map_or(self, |it| &it.base)
    }

    /// Returns the choice to which a rollback leads.
    pub fn previous(&self) -> Option<&Choice> {
        self.automatic.as_ref()?.previous.as_deref()
    }

    /// True if the model `id` must not be erased.
    pub fn needs(&self, id: ModelId) -> bool {
        [self, self.base()].into_iter().chain(self.previous()).any(|it| it.id() == Some(id))
    }

    fn without_previous(&self) -> Choice {
        Choice {
            automatic: self.automatic.clone().map(|it| Automatic { previous: None, ..it }),
            ..self.clone()
        }
    }

    /// Returns the choice after a round has made the model `learned`.
    pub fn succeeded_by(&self, learned: Learned, donors: Vec<Donor>, now: Timestamp) -> Choice {
        let previous = Some(Box::new(self.without_previous()));
        let automatic = Some(Automatic { base: Box::new(self.base().clone()), previous, donors });
        Choice { learned: Some(learned), at: Some(now), automatic, paused_until: None }
    }

    /// Returns an operator's choice of `learned`. Forgetting an automatic model pauses training, as a rollback does.
    pub fn overruled(&self, learned: Option<Learned>, now: Timestamp) -> Choice {
        let is_rejected = learned.is_none() && self.automatic.is_some();
        let paused_until =
            if is_rejected { Some(now.plus(PAUSE_S)) } else { self.paused_until.filter(|it| *it > now) };
        Choice { learned, at: Some(now), automatic: None, paused_until }
    }

    /// Returns the choice after a rollback; `None` unless this cluster has the previous model.
    pub fn rolled_back(&self, queue: &Queue, now: Timestamp) -> Option<Choice> {
        let previous = self.previous().filter(|it| it.learned.is_none() || it.bodies(queue).is_some())?;
        Some(Choice { paused_until: Some(now.plus(PAUSE_S)), ..previous.clone() })
    }

    /// Returns the choice without the models that know the mail of a donor who no longer `consents`.
    pub fn without_withdrawn(&self, consents: &dyn Fn(&Donor) -> bool) -> Choice {
        let is_withdrawn = |it: &Choice| !it.automatic.iter().flat_map(|it| &it.donors).all(consents);
        match self.previous() {
            _ if is_withdrawn(self) => Choice { paused_until: self.paused_until, ..self.base().clone() },
            Some(previous) if is_withdrawn(previous) => self.without_previous(),
            _ => self.clone(),
        }
    }

    /// Returns the entries that hold its model, if this cluster has them all.
    pub fn bodies(&self, queue: &Queue) -> Option<Vec<LogIndex>> {
        queue.models().get(&self.id()?)?.bodies(self.learned.as_ref()?.parts)
    }
}

#[test]
fn no_model_outlasts_the_consent_of_a_donor() {
    let learned = |byte: u8| Learned::of(&Model::default(), &[byte]);
    let donor = |name: &str| Donor { customer: name.into(), domain: String::new() };
    let operators = Choice { learned: Some(learned(0)), ..Choice::default() };
    let first = operators.succeeded_by(learned(1), vec![donor("a")], Timestamp(1));
    let second = first.succeeded_by(learned(2), vec![donor("b")], Timestamp(2));
    let third = second.succeeded_by(learned(3), vec![donor("c")], Timestamp(3));
    let needed = |choice: &Choice| [0, 1, 2, 3].map(|it| choice.needs(id_of(&[it])));
    let without = |name: &str| needed(&third.without_withdrawn(&|it| it.customer != name));
    assert_eq!(without("a"), [true, false, true, true]);
    assert_eq!(without("b"), [true, false, false, true]);
    assert_eq!(without("c"), [true, false, false, false]);
}

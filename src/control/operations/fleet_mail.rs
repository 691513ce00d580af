//! Counts the mail of the other clusters of a fleet, and holds or returns it when its route ends.
//!
//! Figures for the panel leave out a silent cluster, and name it. The end of a route needs them
//! all: mail that nobody counted could reach the domain's next owner.
//!
//! So a removal is refused while an open cluster is silent and not taken over, or a whole cell is
//! silent. Mail that turns up later is still tied to its customer: it expires undelivered if the
//! domain has another owner, and is held if the domain has no route. An operator's route belongs to
//! no customer, and gets the queued mail of a domain that nobody owns any more.
//!
//! A lost cluster's counts of traffic are lost with it.

use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_core::queue::tables::traffic::{Counts, Day};
use holdfast_fleet::settings::roles;
use holdfast_storage::codec;
use holdfast_tenancy::elsewhere::Elsewhere;
use holdfast_tenancy::sending::suspension::Selection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::asking::{Asked, Silence, ask_all};
use super::context::Operations;
use super::error::OperationError;
use super::fleet_call::{Parcel, Topic};

/// The names of clusters that gave no answer, each with the reason.
type Silent = Vec<(String, Silence)>;

/// Time for figures, while somebody waits for a page.
const FIGURES_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a cluster to scan its queue, and to return mail.
const WORK_TIMEOUT: Duration = Duration::from_secs(60);

/// A question. Its parcel's body is the primary's position in the journal of settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MailCall {
    /// Asks for an [`Elsewhere`].
    Waiting,
    /// Asks for the last day's sums of these domains, or of all mail.
    Traffic(Option<Vec<String>>),
    /// Asks for the count of each route's waiting mail.
    UnderRoutes(Vec<String>),
    /// Asks for the count of the mail that waits for a customer's domain.
    OfDomain(String),
    /// Asks for a part of the list of that mail.
    ListOfDomain { domain: String, after: Option<String>, limit: usize },
    /// Asks for 1 if mail waits that was accepted for an earlier route of the domain, and else for 0.
    OfEarlierRoute(String),
    /// Logs the mail of a held route as held by the operator. Asks for its count.
    Hold { domain: String, operator: String },
    /// Returns the mail of a held route. Asks for the counts of recipients and of messages.
    Bounce { domain: String, operator: String },
    /// Asks for the reached limits of sending that no record tells of.
    Excesses,
    /// Asks for the recent refusals of outgoing mail that administrators should hear of.
    Refusals,
    /// Asks for a customer's counts and refusals of outgoing mail.
    Usage { customer: String, credentials: Vec<String> },
    /// Asks for the count of some of a customer's outgoing mail.
    Outgoing(Selection),
    /// Asks for the count of all its messages and copies, once it can get no more.
    Remaining,
    /// Acts on a domain's rejected mail, or on one message of it. Asks for the count of recipients.
    Rejected { domain: String, only: Option<String>, act: QuarantineAct },
    /// Asks for a part of the list of the waiting mail that may be read, for these names or else for all.
    Readable { domain: String, names: Vec<String>, after: Option<String>, limit: usize },
}

/// Another cluster.
struct Partner {
    number: ClusterNumber,
    name: String,
    /// False if it has not taken mail yet, or has handed all of it over.
    may_have_mail: bool,
}

/// Returns the answers, and the clusters that may have mail and gave none.
fn sort_out<T>(asked: Asked<Partner, T>) -> (Vec<T>, Silent) {
    let mut silent = Silent::new();
    let answers = asked.answers(|partner, why| {
        // An undecodable answer may tell of mail, whatever the roster says.
        if partner.may_have_mail || matches!(why, Silence::Undecodable(_)) {
            silent.push((partner.name, why));
        }
    });
    (answers.into_iter().map(|(_, answer)| answer).collect(), silent)
}

impl Operations {
    fn partners(&self) -> Vec<Partner> {
        let queue = lock(&self.queue);
        let Some(fleet) = queue.fleet() else { return Vec::new() };
        let partner = |number| Partner {
            number,
            name: fleet.roster.name_of(number).into(),
            may_have_mail: fleet.roster.members[&number].delivers(),
        };
        roles::living(fleet).into_iter().map(partner).collect()
    }

    /// Asks all other clusters at once. Returns the answers, and the clusters that may have mail and gave none.
    async fn ask_partners<T: DeserializeOwned>(
        &self,
        call: &MailCall,
        timeout: Duration,
    ) -> (Vec<T>, Silent) {
        let head = lock(&self.queue).settings_journal().head();
        let call = Parcel::new(call, codec::encode(&head).into());
        let asked =
            ask_all(self.partners(), |it| self.question_to_cluster(it.number, Topic::Mail, &call, timeout));
        sort_out(asked.await)
    }

    /// Returns the other clusters' answers, and the names of those that gave none.
    pub(super) async fn figures<T: DeserializeOwned>(&self, call: MailCall) -> (Vec<T>, Vec<String>) {
        let (answers, failures) = self.ask_partners(&call, FIGURES_TIMEOUT).await;
        (answers, failures.into_iter().map(|(name, _)| name).collect())
    }

    /// Has the other clusters carry `call` out. Returns the sum of their counts, and those that gave none.
    pub(super) async fn work_elsewhere(&self, call: MailCall) -> (u64, Vec<String>) {
        let (answers, failures) = self.ask_partners::<Vec<u64>>(&call, WORK_TIMEOUT).await;
        (answers.into_iter().flatten().sum(), failures.into_iter().map(|(name, _)| name).collect())
    }

    /// Returns the mail that waits in the other clusters, given the `last` result.
    pub async fn waiting_elsewhere(&self, last: &Elsewhere) -> Elsewhere {
        let (answers, missing) = self.figures(MailCall::Waiting).await;
        let silent = self.sources(&[]).1;
        let partners = self.partners();
        let with_cell = |name: String| {
            let number = partners.iter().find(|it| it.name == name).map(|it| it.number);
            let cell = lock(&self.queue).fleet().zip(number).map(|(fleet, it)| fleet.roster.cell_of(it));
            (name, cell.filter(|it| silent.contains(it)))
        };
        last.renewed(answers, missing.into_iter().map(with_cell).collect())
    }

    /// Returns the other clusters' traffic of `domains`, or of all mail, and the clusters that are missing.
    pub async fn traffic_elsewhere(&self, domains: Option<Vec<String>>) -> (Day, Vec<String>) {
        let (answers, missing) = self.figures::<Vec<[u64; 3]>>(MailCall::Traffic(domains)).await;
        let mut day = Day::default();
        for hours in answers {
            for (sum, [accepted, delivered, bounced]) in day.iter_mut().zip(hours) {
                *sum += Counts { accepted, delivered, bounced };
            }
        }
        (day, missing)
    }

    /// Adds up the counts with which each other cluster answers `call`.
    ///
    /// # Errors
    /// [`OperationError::Refused`] if a cluster that may have mail gives none, or mail is being adopted.
    pub(super) async fn count_elsewhere(&self, call: MailCall) -> Result<Vec<usize>, OperationError> {
        let refusal = |why: String| {
            OperationError::Refused(format!(
                "the waiting mail cannot be counted in all datacenters ({why}): try again when all answer, or \
                 after a lost one is taken over"
            ))
        };
        let mut sums = vec![0; if let MailCall::UnderRoutes(names) = &call { names.len() } else { 2 }];
        if lock(&self.queue).fleet().is_none() {
            return Ok(sums);
        }
        self.refuse_if_adopting().map_err(refusal)?;
        let (answers, failures) = self.ask_partners::<Vec<usize>>(&call, WORK_TIMEOUT).await;
        if let Some((name, why)) = failures.first() {
            return Err(refusal(format!("{name}: {why}")));
        }
        for counts in answers {
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        Ok(sums)
    }

    /// Mail of a closed epoch is in nobody's count until the heir has adopted it.
    pub(super) fn refuse_if_adopting(&self) -> Result<(), String> {
        match self.fleet().report().map_or(0, |report| report.stranded) {
            0 => Ok(()),
            _ => Err("mail of a lost datacenter is still being adopted".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_without_an_answer_is_named_unless_it_can_have_no_mail() {
        for (why, is_always_named) in [
            (Silence::Timeout(String::new()), false),
            (Silence::Unreachable(String::new()), false),
            (Silence::Refused(String::new()), false),
            (Silence::Undecodable(String::new()), true),
        ] {
            for may_have_mail in [true, false] {
                let partner = |number, name: &str| Partner { number, name: name.into(), may_have_mail };
                let asked =
                    Asked::from_iter([(partner(1, "la"), Err(why.clone())), (partner(2, "ny"), Ok(7))]);
                let named = (may_have_mail || is_always_named).then(|| ("la".to_string(), why.clone()));
                assert_eq!(sort_out(asked), (vec![7], Vec::from_iter(named)));
            }
        }
    }
}

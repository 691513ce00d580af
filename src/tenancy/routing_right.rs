//! Pure. The right to change where a customer's mail goes, or whose it is.
//!
//! A domain's server gets its mail and its users' login links, and an alias shares its mailbox's
//! mail. So where the service requires consent, a change of a destination, an alias, a directory
//! or a group's managers counts as reading:
//!
//! | who | may change |
//! | --- | --- |
//! | the customer's confirmed accounts and keys; operators | all |
//! | staff and resellers | all, while the customer lets them read its mail |
//! | whoever has verified a new domain | its first destination, and its first list |
//!
//! A new domain has no mail to protect, so the right to its first list ends with its first message.
//! It also ends when a node crashes, because that loses the newest counts of mail. A first
//! destination that has failed its check, and has never taken mail, can be corrected for a week. A
//! change outlasts the consent under which it was made.

use super::activity::ActorKind;
use super::counts::{self, DAY_S};
use super::customer::Customer;
use super::domain::{Domain, Setup};
use super::error::{ServiceError, ServiceResult};
use super::filter::place;
use super::ids::PersonId;
use super::last_results::Watch;
use super::permission::Detail;
use super::principal::Principal;
use super::redirection::has_earlier_mail;
use super::route::last_check;
use super::test_mail::{SentMail, TestMailState};
use super::view::View;

/// Time after the proof in which a first destination can be corrected.
const CORRECTION_S: u64 = 7 * DAY_S;

/// Refuses unless the caller may make any such change.
pub fn require(view: &View<'_>, caller: &Principal, customer: &Customer) -> ServiceResult<()> {
    if caller.speaks_for_customer()
        || caller.actor.kind == ActorKind::Operator
        || caller.sees(view, customer, Detail::Content)
    {
        return Ok(());
    }
    let refusal = if caller.withheld.is_some() {
        "Your organization must confirm your account before you can change where its mail goes or who \
         reads it. An administrator does that under People."
    } else {
        "Only the customer changes where its mail goes or who reads it. Its reseller, and superusers who \
         are US persons, can do so while its administrator allows them to read mail, under Settings."
    };
    Err(ServiceError::Forbidden(refusal.into()))
}

/// Returns what the caller's proof of `claim` lets them set up. Call it before the domain is granted.
pub fn of_proof(view: &View<'_>, caller: &Principal, claim: &Domain) -> ServiceResult<Option<Setup>> {
    let is_needed = !caller.speaks_for_customer() && !has_earlier_mail(view, claim)?;
    Ok(is_needed.then(|| Setup { by: caller.employer(), account: account(caller), had_list: false }))
}

fn account(caller: &Principal) -> Option<PersonId> {
    caller.person.as_ref().filter(|it| it.realm.customer().is_some()).map(|it| it.id.clone())
}

fn setup<'a>(caller: &Principal, claim: &'a Domain) -> Option<&'a Setup> {
    claim
        .setup
        .as_ref()
        .filter(|it| claim.proven_at.is_some() && it.by == caller.employer() && it.account == account(caller))
}

/// True if the caller would set the domain's first destination.
pub fn is_first_destination(view: &View<'_>, caller: &Principal, claim: &Domain) -> ServiceResult<bool> {
    if setup(caller, claim).is_none() || has_earlier_mail(view, claim)? {
        return Ok(false);
    }
    if !view.queue().routes().contains_key(&claim.name) {
        return Ok(true);
    }
    let results = Watch::of(view.queue(), &claim.name).map(|it| it.last_results(view)).transpose()?;
    Ok(results.is_some_and(|it| it.delivered_at.is_none() && it.taken.is_empty())
        && last_check(view, &claim.customer, &claim.name)?.is_some_and(|it| !it.good)
        && claim.proven_at.is_some_and(|at| view.now() < at.plus(CORRECTION_S)))
}

/// Counts the domain's test mails that are still in the queue.
fn waiting_tests(view: &View<'_>, claim: &Domain) -> ServiceResult<u64> {
    let mut count = 0;
    for mail in SentMail::all(view, claim)? {
        count += u64::from(mail.way(view)?.state(view.queue()) == TestMailState::Waiting);
    }
    Ok(count)
}

/// True if the caller would load the domain's first list, or finish loading it, before any mail has come.
pub fn is_first_list(view: &View<'_>, caller: &Principal, claim: &Domain) -> ServiceResult<bool> {
    let is_first = setup(caller, claim).is_some_and(|it| !it.had_list)
        && view.queue().list_for(&claim.name).is_none_or(|list| !list.is_enforced);
    let Some(proven_at) = claim.proven_at.filter(|_| is_first) else { return Ok(false) };
    // The list also serves the domain's alias domains.
    for member in place::family(view, &place::quarantine_owner_of(claim)) {
        // An overloaded journal does not count every message.
        let waiting = view.waiting(&member.domain).map_or(0, |it| it.recipients)
            + view.rejected(&member.domain).recipients;
        let tests = if member.domain == claim.name { waiting_tests(view, claim)? } else { 0 };
        if waiting > tests || counts::may_have_received(view, &claim.customer, &member.domain, proven_at)? {
            return Ok(false);
        }
    }
    Ok(!has_earlier_mail(view, claim)?)
}

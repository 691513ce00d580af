//! Checks the five steps of a domain's setup.

use holdfast_core::queue::settings::RecipientCheck;
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::directory::runs::DirectoryState;
use holdfast_tenancy::directory::settings::Directory;
use holdfast_tenancy::dns_checks::StepState::{Blocked, Done, Open, Problem};
use holdfast_tenancy::dns_checks::{DnsRecord, PublishedMx, StepCheck, judge_mx};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::domain_status::MailState;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::mailboxes::{LastChange, people};
use holdfast_tenancy::route::own_route;
use holdfast_tenancy::{Permission, ServiceResult, Versioned, View, addresses, allow_rules};
use schemars::JsonSchema;
use serde::Serialize;

use super::caller::Caller;
use super::directories::info::standing;
use super::domain_dns::{NO_ANSWER, find_mx, find_proof};
use super::domain_settings::ShownSettings;
use super::domains::DomainInfo;

/// The state of a domain's setup.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DomainChecks {
    /// The domain.
    pub domain: DomainInfo,
    /// Number of steps that are done, of five.
    pub done: usize,
    /// Step 1: the domain is verified.
    pub proof: StepCheck,
    /// Step 2: the domain's status is `ok`.
    pub relay: StepCheck,
    /// Step 3: the mailboxes are listed.
    pub mailboxes: StepCheck,
    /// Step 4: the MX records point here, and nowhere else.
    pub mx: StepCheck,
    /// Step 5: the customer has confirmed that its server takes mail from this service alone.
    pub lockdown: StepCheck,
    /// Dangers to the domain's mail.
    pub warnings: Vec<String>,
    /// The changes that the customer's server needs before step 4. We cannot check them.
    pub before_mx: Vec<String>,
    /// The MX records to publish.
    pub mx_records: Vec<DnsRecord>,
    /// The MX records that the domain has now.
    pub mx_found: Vec<PublishedMx>,
    /// True if the domain announces an MTA-STS policy, which must name the new MX hosts.
    pub has_mta_sts: bool,
    /// The DNS zone in which the records belong.
    pub zone: String,
    /// The zone's name servers, which show who the DNS provider is.
    pub name_servers: Vec<String>,
}

impl Caller {
    /// Checks all steps, with fresh DNS lookups. The version is the domain's.
    pub async fn domain_checks(
        &self,
        customer: &str,
        domain: &str,
    ) -> ServiceResult<Versioned<DomainChecks>> {
        self.look_at_domain(customer, domain, Permission::DomainView, "the domain").await?;
        let (version, info, (relay, mailboxes), stale_list, claim) = self.read(|view| {
            let claim = self.principal.domain(view, customer, domain, Permission::DomainView)?.domain;
            let info = self.domain_info(view, &claim)?;
            let steps = match claim.proven_at {
                Some(_) => (route_step(&info), mailboxes_step(view, &claim)?),
                None => (
                    StepCheck::new(Blocked, "After step 1, name the server to which we pass your mail."),
                    StepCheck::new(Blocked, "After step 1, give us the addresses that exist."),
                ),
            };
            Ok((
                ShownSettings::of(view, &claim).version(view, &claim)?,
                info,
                steps,
                directory_warning(view, &claim)?,
                claim,
            ))
        })?;
        let config = self.service.operations.delivery.config();
        let ours = self.service.mx_hosts()?;
        let name = &claim.name;
        let dns = config.resolver.dns_and_tls().0;
        let zone = self.service.zone(dns, name).await;
        // An MX that points here would betray a restricted customer who owns the domain.
        let hides_mx = !info.proven && self.principal.actor.is_unmarked_provider();
        let proof = async {
            match claim.proven_at {
                Some(at) => {
                    StepCheck::new(Done, format!("Verified on {at}. The TXT record is no longer needed."))
                }
                None => Box::pin(find_proof(&zone, &claim)).await,
            }
        };
        let found = async { if hides_mx { None } else { Box::pin(find_mx(dns, &zone, name, &ours)).await } };
        let sts_name = format!("_mta-sts.{name}");
        let (proof, found, sts) = tokio::join!(proof, found, zone.texts(&sts_name));
        let mut mx = match &found {
            Some(found) => judge_mx(name, found, &ours, relay.is_done()),
            None if hides_mx => StepCheck::new(Blocked, "The MX records are checked after step 1."),
            None => StepCheck::new(Problem, NO_ANSWER),
        };
        let warnings = found.iter().flat_map(|found| warnings(&info, found)).chain(stale_list).collect();
        if mx.is_done() && !info.has_relay {
            mx = StepCheck::new(Problem, "All MX records point here, but steps 1 and 2 must be done first.");
        }
        let lockdown = lockdown_step(&claim, &mx);
        let value = DomainChecks {
            done: [&proof, &relay, &mailboxes, &mx, &lockdown].iter().filter(|step| step.is_done()).count(),
            domain: info,
            proof,
            relay,
            mailboxes,
            mx,
            lockdown,
            warnings,
            before_mx: before_mx(self.service.settings().max_message_bytes),
            mx_records: ours.iter().map(|host| DnsRecord::mx(name, host)).collect(),
            mx_found: found.unwrap_or_default(),
            has_mta_sts: sts.is_ok_and(|texts| texts.iter().any(|text| text.starts_with("v=STSv1"))),
            zone: zone.name.unwrap_or_else(|| name.clone()),
            name_servers: zone.server_names,
        };
        Ok(Versioned { value, version })
    }
}

fn route_step(domain: &DomainInfo) -> StepCheck {
    match domain.status.state {
        MailState::Setup if !domain.has_relay => {
            StepCheck::new(Open, "Name the server to which we pass your mail. We check it at once.")
        }
        MailState::Setup => StepCheck::new(Open, &domain.status.detail),
        MailState::Ok => StepCheck::new(Done, &domain.status.detail),
        _ => StepCheck::new(Problem, &domain.status.detail),
    }
}

fn mailboxes_step(view: &View<'_>, claim: &Domain) -> ServiceResult<StepCheck> {
    let is_unfinished = LastChange::load(view, claim)?.is_some_and(|last| !last.complete);
    let check = own_route(view, &claim.name).map(|it| it.recipient_check).unwrap_or_default();
    let further = addresses::count_further(view, &quarantine_owner_of(claim))?;
    let count = |total| people(total, further);
    Ok(match view.queue().list_for(&claim.name).filter(|_| check != RecipientCheck::Ask) {
        None if check != RecipientCheck::List => {
            StepCheck::new(Done, "We ask your server about each recipient.")
        }
        Some(list) if list.is_enforced && check == RecipientCheck::ListThenAsk => StepCheck::new(
            Done,
            format!("The list has {}. We ask your server about other addresses.", count(list.len())),
        ),
        None => StepCheck::new(
            Open,
            "Give us every address that receives mail, aliases and groups included. Mail to any other \
             address is refused from then on.",
        ),
        Some(list) if !list.is_enforced || is_unfinished => {
            StepCheck::new(Problem, "An import has not finished. If none is running, import the list again.")
        }
        Some(list) if list.is_empty() => StepCheck::new(Problem, "The list is empty, so mail is refused."),
        Some(list) if list.has("") => {
            StepCheck::new(Done, "The list has a catch-all, so every address is accepted.")
        }
        Some(list) => StepCheck::new(
            Done,
            format!("The list has {}. Mail to other addresses is refused.", count(list.len())),
        ),
    })
}

/// Warns if the directory that feeds the domain, or its main domain, does not keep the list up to date.
fn directory_warning(view: &View<'_>, claim: &Domain) -> ServiceResult<Option<String>> {
    let fed = view.queue().alias_of(&claim.name).unwrap_or(&claim.name);
    let Some(feed) = view.get(&Feed::key(&claim.customer, fed))?.filter(|feed| feed.is_confirmed) else {
        return Ok(None);
    };
    let Some(directory) = view.get(&Directory::prefix(&claim.customer).key(feed.directory.as_str()))? else {
        return Ok(None);
    };
    let cause = match standing(view, &directory)?.0 {
        DirectoryState::Failed => "The last sync with your directory failed",
        DirectoryState::Overdue => "The sync with your directory is overdue",
        _ => return Ok(None),
    };
    Ok(Some(format!(
        "{cause}, so mail to new colleagues may be refused. An administrator finds the details under Directories."
    )))
}

/// Lists the defaults of mail servers that would reject mail once it comes through us.
fn before_mx(max_message_bytes: u64) -> Vec<String> {
    vec![
        "With Exchange Online, create a connector for our addresses with Enhanced Filtering. Without it, \
         Microsoft takes us for the sender, and may reject good mail or file it as junk."
            .into(),
        "On any other server, exempt our addresses from SPF, DMARC, greylisting and rate limits. On MDaemon, \
         that includes the SMTP Screen."
            .into(),
        format!(
            "Let your server take messages of {} MiB, which is our limit with room for headers. Otherwise \
             it rejects large mail that we have accepted.",
            allow_rules::size_limit_mib(max_message_bytes)
        ),
    ]
}

fn lockdown_step(claim: &Domain, mx: &StepCheck) -> StepCheck {
    match claim.locked_down_at {
        Some(at) => StepCheck::new(Done, format!("Confirmed by hand on {at}.")),
        None if mx.is_done() => StepCheck::new(
            Open,
            "Wait a day, until all senders have forgotten your old MX records. Then let only our addresses \
             deliver to your server.",
        ),
        None => StepCheck::new(
            Blocked,
            "After step 4, let only our addresses deliver to your server. Before it, that would shut out your mail.",
        ),
    }
}

/// Warns of steps that were taken out of order.
fn warnings(domain: &DomainInfo, found: &[PublishedMx]) -> Vec<String> {
    let points_here = found.iter().any(|mx| mx.ours);
    let all = [
        (
            points_here && !domain.has_relay,
            "The MX points here too early: mail can be returned to its senders until steps 1 and 2 are done. \
             Finish them now, or change the MX back.",
        ),
        (
            points_here && domain.status.state == MailState::Unreachable,
            "The MX points here, but your mail server has a problem. Mail waits with us until that is solved.",
        ),
        (
            domain.locked_down && found.iter().any(|mx| !mx.ours),
            "Your server takes mail from us alone, but an MX record leads elsewhere. Mail that goes that way \
             may be refused.",
        ),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.into()).collect()
}

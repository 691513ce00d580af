//! Pure. A notice, its words, and its way to each contact.
//!
//! A mail has its times in the zone of the reader's account, or else in that of the digests. A
//! webhook gets `type`, `timestamp` and `data`, which always has `customer` and `summary`. An
//! outage adds `since`, `domain_count` and `domains`, each with `domain`, `state`, `waiting`,
//! `rejected`, `reply`, `detail`, `remedy` and `expires_at`. Rejected mail adds the same without
//! `since`. Planned addresses add `addresses`, a directory its page's `url`, and a domain that has
//! gone to another customer `domain`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::IpAddr;

use holdfast_core::text::{counted, thousands};
use serde::Serialize;
use serde_json::json;

use super::contacts::Contacts;
use super::pending::Pending;
use super::webhook;
use crate::activity::{self, ActivityKind, Topic};
use crate::customer::Customer;
use crate::domain::Domain;
use crate::domain_status::{DAY_FORMAT, DomainStatus, MailState, SUSPENDED, safety};
use crate::egress::PlannedAddress;
use crate::filter::place::quarantine_owner_of;
use crate::filter::settings::DomainFilter;
use crate::kind::Kind;
use crate::site::Site;
use crate::transaction::CustomerEvent;
use crate::unicode::readable;
use crate::zone::Zone;
use crate::{Actor, Event, Key, Realm, ServiceResult, Timestamp, Transaction, View, outbox, secret};

/// Most domains that a notice describes.
const DOMAINS_MAX: usize = 20;
/// The topic under which a notice of rejected mail is followed.
pub(super) const REJECTED_TOPIC: &str = "rejected";

/// The news about an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    /// It has begun.
    Began,
    /// It has lasted another day.
    Continues,
    /// Its oldest mail is about to be returned.
    Expiring,
    /// It is over.
    Ended,
}

/// One domain in a notice of an outage. The field names are those of the webhook.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The domain.
    pub domain: String,
    /// Its state.
    pub state: MailState,
    /// The finding.
    pub detail: String,
    /// What to do about it.
    pub remedy: Option<String>,
    /// The server's last reply, without local parts.
    pub reply: Option<String>,
    /// The recipients that wait.
    pub waiting: u64,
    /// The recipients that the server has rejected, and whose mail is kept.
    pub rejected: u64,
    /// The time at which the oldest mail is returned to its sender.
    pub expires_at: Option<Timestamp>,
    /// Its day in the zone of the domain's digests.
    #[serde(skip)]
    expires_on: Option<String>,
}

impl Report {
    /// Describes a claim that has this `status`.
    pub(super) fn of(view: &View<'_>, claim: &Domain, status: DomainStatus) -> ServiceResult<Report> {
        let (_, expires_at) = status.kept();
        let day = |at: Timestamp| {
            let zone = DomainFilter::load(view, &quarantine_owner_of(claim))?.digest_zone;
            Ok(Zone::named(&zone).unwrap_or_default().format(at, DAY_FORMAT))
        };
        let expires_on = expires_at.map(day).transpose()?;
        Ok(Report { expires_on, ..Report::of_route(&claim.name, status) })
    }

    /// Describes the route `name`. Its day of expiry is in UTC.
    pub(super) fn of_route(name: &str, status: DomainStatus) -> Report {
        let (_, expires_at) = status.kept();
        let expires_on = expires_at.map(|at| Zone::default().format(at, DAY_FORMAT));
        let DomainStatus { state, detail, remedy, reply, waiting, rejected, .. } = status;
        let detail = if name == "*" { detail.replace("Your mail server", "Your smarthost") } else { detail };
        Report {
            domain: name.into(),
            state,
            detail,
            remedy,
            reply,
            waiting,
            rejected,
            expires_at,
            expires_on,
        }
    }
}

/// The one for whom a notice is worded.
#[derive(Clone, Copy)]
pub(super) enum Reader<'a> {
    /// A customer's contact, with the link to that customer's pages, and the panel's own.
    Contact { base: &'a str, url: &'a str },
    /// The postmaster, who has the command line.
    Postmaster,
}

impl Reader<'_> {
    /// Returns the line with the link to a domain's `page`, if the reader has pages.
    fn link(self, domain: &str, page: &str) -> String {
        match self {
            Reader::Contact { base, .. } => format!("{base}/domains/{domain}/{page}\n"),
            Reader::Postmaster => String::new(),
        }
    }

    /// Returns the last lines of a notice about `reports`: where to find the others, or what to run.
    fn closing(self, reports: &[Report]) -> String {
        let has = |count: fn(&Report) -> u64| reports.iter().any(|it| count(it) > 0);
        match self {
            Reader::Contact { base, .. } if reports.len() > DOMAINS_MAX => {
                format!("\nAll your domains:\n{base}/domains\n")
            }
            Reader::Contact { .. } => String::new(),
            Reader::Postmaster => {
                let waiting =
                    has(|it| it.waiting).then_some("\nTo see what waits, and why:\n  holdfast queue shape\n");
                let rejected = has(|it| it.rejected).then_some(
                    "\nTo see the rejected mail with its replies:\n  holdfast queue list --state rejected\n\n\
                     To deliver it once the cause is repaired:\n  holdfast queue retry --state rejected\n\n\
                     To return it now, and erase what has no way back:\n  holdfast queue bounce --state rejected\n",
                );
                waiting.into_iter().chain(rejected).collect()
            }
        }
    }
}

/// Something that a customer's contacts, or the postmaster, are told.
pub enum Notice {
    /// News of an outage that began at this time.
    Outage(News, Timestamp, Vec<Report>),
    /// Servers that take other mail have rejected some, and we keep it.
    Rejected(Vec<Report>),
    /// The operator's routes have so many recipients in quarantine.
    Quarantined(Vec<(String, u64)>),
    /// The domain of this name has gone to another customer.
    DomainWithdrawn(String),
    /// We will deliver from further addresses.
    Planned(Vec<PlannedAddress>),
    /// The customer is suspended, or no longer.
    Suspension(bool),
    /// The directory of this name needs a person. The path leads to its page.
    Directory(String, String),
    /// Somebody has asked for a test.
    Test,
}

impl Notice {
    fn kind(&self) -> &'static str {
        match self {
            Notice::Outage(News::Began, ..) => "outage.began",
            Notice::Outage(News::Continues, ..) => "outage.continues",
            Notice::Outage(News::Expiring, ..) => "outage.expiring",
            Notice::Outage(News::Ended, ..) => "outage.ended",
            Notice::Rejected(_) => "mail.rejected",
            Notice::Quarantined(_) => "mail.quarantined",
            Notice::DomainWithdrawn(_) => "domain.withdrawn",
            Notice::Planned(_) => "addresses.planned",
            Notice::Suspension(true) => "account.suspended",
            Notice::Suspension(false) => "account.resumed",
            Notice::Directory(..) => "directory.stopped",
            Notice::Test => "test",
        }
    }

    pub(super) fn subject(&self) -> String {
        let (news, reports) = match self {
            Notice::Outage(news, _, reports) => (news, reports),
            Notice::Rejected(reports) => {
                return format!("Your server has rejected mail for {}", domain_names(reports));
            }
            Notice::Quarantined(counts) => {
                let count = counts.iter().map(|(_, count)| count).sum();
                return format!("Quarantine: {}", counted(thousands(count), "message"));
            }
            Notice::DomainWithdrawn(name) => return format!("{} is no longer your domain", readable(name)),
            Notice::Planned(_) => return "We will deliver from new addresses".into(),
            Notice::Suspension(true) => return "Your account is suspended".into(),
            Notice::Suspension(false) => return "Your account is no longer suspended".into(),
            Notice::Directory(name, _) => return format!("The sync of \"{name}\" needs attention"),
            Notice::Test => return "Test notification".into(),
        };
        let names = domain_names(reports);
        let is_rejected = reports.iter().any(|it| it.state == MailState::Rejecting);
        match (news, is_rejected) {
            (News::Began | News::Continues, _) if is_uncertain(reports) => {
                format!("Mail for {names} may be delayed")
            }
            (News::Began, false) => format!("Mail for {names} is waiting"),
            (News::Began, true) => format!("Mail for {names} is being rejected"),
            (News::Continues, false) => format!("Mail for {names} is still waiting"),
            (News::Continues, true) => format!("Mail for {names} is still being rejected"),
            (News::Expiring, _) => format!("Mail for {names} will soon be returned to its senders"),
            (News::Ended, _) => format!("Mail for {names} is flowing again"),
        }
    }

    pub(super) fn text(&self, reader: Reader<'_>) -> String {
        let url = if let Reader::Contact { url, .. } = reader { url } else { "" };
        match self {
            Notice::Outage(news, since, reports) => outage_text(*news, *since, reports, reader),
            Notice::Rejected(reports) => rejected_text(reports, reader),
            Notice::Quarantined(counts) => quarantine_text(counts),
            Notice::DomainWithdrawn(name) => format!(
                "Our staff have assigned {} to another customer. We no longer deliver its mail for you, and mail \
                 that was waiting for you will be returned to its senders. You can still read its quarantine.\n\n\
                 If you did not expect this, ask support at once.\n",
                readable(name)
            ),
            Notice::Planned(planned) => {
                let lines = planned
                    .iter()
                    .map(|it| format!("  {} from {}\n", it.address, it.from.date_time().format("%F")));
                format!(
                    "We will also deliver your mail from these addresses:\n\n{}\nIf your server or firewall takes mail \
                     only from our addresses, add them before that day.\n\nAll our addresses:\n{}/addresses\n",
                    String::from_iter(lines),
                    url
                )
            }
            Notice::Directory(_, path) => format!(
                "Your recipient list no longer follows this directory in full. Mail to listed addresses still \
                 arrives. The reason is here:\n\n{url}{path}\n"
            ),
            Notice::Suspension(true) => format!("{SUSPENDED}\n"),
            Notice::Suspension(false) => "We accept your incoming and outgoing mail again.\n".into(),
            Notice::Test => {
                "This is a test. We write to this address when your mail does not arrive.\n".into()
            }
        }
    }

    /// Writes to each address and calls the webhook, as part of the change.
    pub fn send(
        &self,
        tx: &mut Transaction<'_>,
        customer: &Customer,
        contacts: &Contacts,
        site: &Site,
    ) -> ServiceResult<()> {
        let topic = match self {
            Notice::Rejected(_) => Some(REJECTED_TOPIC.into()),
            Notice::DomainWithdrawn(name) => Some(format!("domain-{}", &secret::hash(name)[..16])),
            Notice::Directory(_, path) => Some(format!("directory-{}", &secret::hash(path)[..16])),
            Notice::Planned(_) => Some("addresses".to_owned()),
            Notice::Suspension(_) => Some("suspension".into()),
            Notice::Outage(..) | Notice::Quarantined(_) | Notice::Test => None,
        };
        self.send_about(tx, (customer, contacts), site, topic.as_deref())
    }

    /// The same. With a `topic`, it is followed until a server has taken it.
    pub(super) fn send_about(
        &self,
        tx: &mut Transaction<'_>,
        (customer, contacts): (&Customer, &Contacts),
        site: &Site,
        topic: Option<&str>,
    ) -> ServiceResult<()> {
        let Customer { id, name, .. } = customer;
        let subject = self.subject();
        let base = format!("{}/customers/{id}", site.url);
        let text = self.text(Reader::Contact { base: &base, url: &site.url });
        let mut pending = Pending {
            subject: subject.clone(),
            text: text.clone(),
            contacts_url: format!("{base}/notices"),
            lost_domain: if let Notice::DomainWithdrawn(name) = self { Some(name.clone()) } else { None },
            made_at: tx.now(),
            names_rejected: matches!(self, Notice::Outage(.., all) | Notice::Rejected(all) if all.iter().any(|it| it.rejected > 0)),
            sent: BTreeMap::new(),
        };
        let own = pending.readers(tx, customer, contacts)?;
        let mut told = contacts.webhook.as_ref().map(|_| "contacts");
        for to in &own {
            pending.write_to(tx, (customer, contacts), to)?;
            told = Some(if contacts.names(to) { "contacts" } else { "administrators" });
        }
        topic.map(|topic| pending.save(tx, id, topic)).transpose()?;
        if let (Notice::Outage(..), Some(reseller)) = (self, customer.reseller_id()) {
            let mut people = outbox::resellers_people(tx, customer)?;
            people.retain(|it| !own.contains(it));
            told = told.or(people.first().map(|_| "reseller"));
            let text = format!(
                "This notification is for your customer {name}.\n\n{text}\n\
                 Your administrator can turn these notifications off for you, under People.\n"
            );
            outbox::tell(
                tx,
                &Realm::Reseller(reseller.clone()),
                &people,
                &format!("{name}: {subject}"),
                &text,
            )?;
        }
        if contacts.webhook.is_some() {
            let body =
                json!({ "type": self.kind(), "timestamp": tx.now(), "data": self.data(customer, site) });
            webhook::add(tx, &customer.id, body.to_string())?;
        }
        let text = match told {
            Some(group) => format!("Wrote to the {group}: {subject}"),
            None => format!("Found nobody to tell: {subject}"),
        };
        tx.effects.counted.extend(told.is_none().then_some(CustomerEvent::NobodyTold));
        let event = Event::customer(&customer.id, text).under(Topic::Domains);
        activity::record(tx, ActivityKind::Change, &Actor::service(), None, event);
        Ok(())
    }

    /// Returns the `data` of a webhook's call.
    fn data(&self, customer: &Customer, site: &Site) -> serde_json::Value {
        let mut data = json!({ "customer": customer.id, "summary": self.subject() });
        if let Notice::Outage(.., reports) | Notice::Rejected(reports) = self {
            data["domain_count"] = json!(reports.len());
            data["domains"] = json!(reports[..reports.len().min(DOMAINS_MAX)]);
        }
        match self {
            Notice::Outage(_, since, _) => data["since"] = json!(since),
            Notice::DomainWithdrawn(name) => data["domain"] = json!(name),
            Notice::Planned(planned) => data["addresses"] = json!(planned),
            Notice::Directory(_, path) => data["url"] = json!(format!("{}{path}", site.url)),
            Notice::Rejected(_) | Notice::Quarantined(_) | Notice::Suspension(_) | Notice::Test => {}
        }
        data
    }
}

/// Words the name of a domain or a route.
fn name_in_words(name: &str) -> String {
    match name.strip_prefix('.') {
        _ if name == "*" => "outside domains".into(),
        Some(parent) => format!("the subdomains of {}", readable(parent)),
        None => readable(name).to_string(),
    }
}

fn domain_names(reports: &[Report]) -> String {
    let mut names = reports.first().map(|first| name_in_words(&first.domain)).unwrap_or_default();
    names.extend((reports.len() > 1).then(|| format!(" and {}", counted(reports.len() - 1, "other domain"))));
    names
}

/// Begins a notice as the domain's page begins, if we have any mail.
fn opening(reports: &[Report]) -> String {
    let recipients = reports.iter().map(|it| it.waiting + it.rejected).sum();
    let first = reports.iter().filter(|it| it.expires_at.is_some()).min_by_key(|it| it.expires_at);
    match recipients {
        0 => String::new(),
        _ => safety(recipients, first.and_then(|it| it.expires_on.as_deref())) + "\n\n",
    }
}

fn rejected_text(reports: &[Report], reader: Reader<'_>) -> String {
    let mut text = opening(reports)
        + match reader {
            Reader::Contact { .. } => {
                "Your mail server has rejected this mail, and we have kept it. See what the server said, and then \
                 have the mail delivered again or returned. If you do nothing, it goes back to its senders.\n"
            }
            Reader::Postmaster => {
                "A server has rejected this mail, or it has failed and its bounce did not arrive. If you do \
                 nothing, it goes back to its senders if that is possible, and is erased.\n"
            }
        };
    for Report { domain, rejected, .. } in reports.iter().take(DOMAINS_MAX) {
        let count = counted(thousands(*rejected), "message");
        write!(text, "\n{}: {count}\n{}", name_in_words(domain), reader.link(domain, "queue"))
            .expect("a String takes text");
    }
    text + &reader.closing(reports)
}

fn quarantine_text(counts: &[(String, u64)]) -> String {
    let line = |(name, count): &(String, u64)| {
        format!("{}: {}\n", name_in_words(name), counted(thousands(*count), "message"))
    };
    format!(
        "The filter has quarantined this mail, and nobody else is told of it. It is erased at the end of its \
         route's quarantine days.\n\n{}\nTo see it:\n  holdfast quarantine list\n\n\
         To deliver a message:\n  holdfast quarantine release ID\n",
        String::from_iter(counts.iter().take(DOMAINS_MAX).map(line))
    )
}

/// True if no mail is known to be affected, as when a cell has fallen silent.
fn is_uncertain(reports: &[Report]) -> bool {
    let is_certain = |it: &Report| matches!(it.state, MailState::Interrupted | MailState::Rejecting);
    reports.iter().all(|it| it.waiting + it.rejected == 0 && !is_certain(it))
}

fn outage_text(news: News, since: Timestamp, reports: &[Report], reader: Reader<'_>) -> String {
    let is_for_postmaster = matches!(reader, Reader::Postmaster);
    let mut text = match news {
        News::Ended if is_for_postmaster => {
            format!("New mail is delivered again. The outage began on {since}.\n")
        }
        _ if is_for_postmaster => format!("{}Mail has not been delivered since {since}.\n", opening(reports)),
        News::Ended => format!(
            "Your mail server takes your mail again, and none is overdue.\nThe outage began on {since}.\n"
        ),
        _ if is_uncertain(reports) => {
            format!("Some of your mail may have been waiting with us since {since}.\n")
        }
        _ => format!("{}Your mail has not been reaching you since {since}.\n", opening(reports)),
    };
    for report in reports.iter().take(DOMAINS_MAX) {
        let mut lines = vec![name_in_words(&report.domain)];
        if news != News::Ended {
            lines.push(report.detail.clone());
            lines.extend(report.reply.iter().map(|reply| format!("\nThe last attempt: {reply}")));
            lines.extend(report.remedy.clone());
            lines.extend(
                (report.waiting > 0).then(|| format!("\nRecipients waiting: {}", thousands(report.waiting))),
            );
            lines.extend(report.expires_at.map(|at| match reader {
                Reader::Contact { .. } => format!("The oldest mail is returned to its sender on {at}."),
                Reader::Postmaster => format!("End of the oldest mail's lifetime: {at}"),
            }));
        }
        lines.extend((report.rejected > 0).then(|| {
            let count = counted(thousands(report.rejected), "rejected message");
            match reader {
                Reader::Contact { .. } => {
                    format!("We keep {count}. Press Deliver again once your server is repaired.")
                }
                Reader::Postmaster => format!("We keep {count}."),
            }
        }));
        write!(text, "\n{}\n{}", lines.join("\n"), reader.link(&report.domain, "overview"))
            .expect("a String takes text");
    }
    text + &reader.closing(reports)
}

/// Tells a customer of the planned addresses that it has not heard of.
pub fn tell_of_plans(
    tx: &mut Transaction<'_>,
    customer: &Customer,
    contacts: &Contacts,
    site: &Site,
) -> ServiceResult<()> {
    let key = Key::<BTreeSet<(IpAddr, Timestamp)>>::new(Kind::PlansTold, customer.id.as_str());
    let mut planned = tx.all(&PlannedAddress::prefix())?;
    let told = tx.get(&key)?.unwrap_or_default();
    let all = BTreeSet::from_iter(planned.iter().map(|it| (it.address, it.from)));
    planned.retain(|it| !told.contains(&(it.address, it.from)));
    if planned.is_empty() || contacts.is_empty() {
        return Ok(());
    }
    tx.put(&key, &all)?;
    Notice::Planned(planned).send(tx, customer, contacts, site)
}

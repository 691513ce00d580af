//! Pure. Warnings of what a life event erases or weakens, for pages, dry runs and answers.

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::{Position, QuarantineOwner};
use holdfast_core::queue::tables::mailboxes::MailboxList;
use holdfast_core::queue::tables::routes::TlsPolicy;
use holdfast_core::queue::tls_partners::TlsPartners;
use holdfast_core::text::thousands;

use super::activity;
use super::addresses::{self, Regrouping};
use super::api_key::ApiKey;
use super::error::ServiceResult;
use super::filter::packed_senders;
use super::filter::protected::Protected;
use super::filter::settings::{DomainFilter, Exceptions};
use super::filter::{place, senders};
use super::ids::CustomerId;
use super::kind::Kind;
use super::life_events::{Fate, LifeEvent};
use super::person::Person;
use super::view::View;

/// Most quarantined messages of one mailbox that are counted.
const COUNTED_MAX: usize = 200;
/// Most mailboxes whose messages are counted.
const NAMES_MAX: usize = 500;
/// Most addresses that a warning names.
const SHOWN_MAX: usize = 5;

/// Writes a count with its noun, which is given as `one|many`.
fn number(count: usize, nouns: &str) -> String {
    let (one, many) = nouns.split_once('|').unwrap_or((nouns, nouns));
    format!("{} {}", thousands(count as u64), if count == 1 { one } else { many })
}

fn tls_in_words(policy: TlsPolicy) -> &'static str {
    match policy {
        TlsPolicy::None => "never",
        TlsPolicy::Opportunistic => "if the server offers it",
        TlsPolicy::Require => "always, with any certificate",
        TlsPolicy::Verify => "always, and check the certificate",
        TlsPolicy::Dane => "always, and check by DANE",
    }
}

fn messages(count: usize) -> String {
    number(count, "quarantined message|quarantined messages")
}

/// Returns the nouns of the kinds that somebody would miss.
fn nouns(kind: Kind) -> Option<&'static str> {
    Some(match kind {
        Kind::Sender => "allowed or blocked sender|allowed or blocked senders",
        Kind::Mailbox => "mailbox's own settings|mailboxes' own settings",
        Kind::Protected => "list of protected names|lists of protected names",
        Kind::Dkim => "set of DKIM keys|sets of DKIM keys",
        Kind::Feed => "link to a directory|links to directories",
        Kind::Person => "account|accounts",
        Kind::ApiKey => "API key|API keys",
        Kind::Credential => "credential for sending|credentials for sending",
        Kind::Directory => "directory|directories",
        Kind::Activity => "entry of the activity|entries of the activity",
        _ => return None,
    })
}

/// Counts the records that `event` deletes among those whose key, after its kind, is or lies under `path`.
fn deletions(view: &View<'_>, event: LifeEvent, path: &str) -> Option<String> {
    let count = |kind: Kind| {
        let key = kind.key(path);
        let count = packed_senders::scan(view, &format!("{key}/")).count()
            + usize::from(view.queue().records().get(&key).is_some())
            + if kind == Kind::Activity { activity::count_packed(view, path) } else { 0 };
        nouns(kind).filter(|_| count > 0).map(|nouns| number(count, nouns))
    };
    let counts = Vec::from_iter(event.kinds(|fate| fate == Fate::Ends).into_iter().filter_map(count));
    (!counts.is_empty()).then(|| format!("This deletes {}.", counts.join(", ")))
}

fn quarantined(view: &View<'_>, owner: &QuarantineOwner) -> usize {
    view.queue().quarantined_in_fleet(Some(owner)) as usize
}

/// Warns that counts of quarantined mail may be too low.
fn uncounted(view: &View<'_>) -> Option<String> {
    let text = "A part of our service does not answer. Its quarantined mail is affected too, and may be missing from these numbers.";
    (!view.elsewhere().silent_cells.is_empty()).then(|| text.into())
}

fn route<'a>(view: &View<'a>, domain: &str) -> Option<&'a DomainSettings> {
    view.queue().routes().get(domain)?.route.as_ref()
}

/// Warns of the removal of the mailboxes `names`, or for `None` of the whole list.
pub fn of_mailboxes(view: &View<'_>, owner: &QuarantineOwner, names: Option<&[String]>) -> Vec<String> {
    let family = place::family(view, owner);
    let of = |name: &String| {
        view.queue().newest_quarantined(&family, Some(name), Position::NEWEST, COUNTED_MAX).len()
    };
    let count = names.map_or_else(
        || family.iter().map(|it| quarantined(view, it)).sum(),
        |all| all.iter().take(NAMES_MAX).map(of).sum(),
    );
    // Of other cells, only each domain's number is known here.
    let is_elsewhere =
        |it: &QuarantineOwner| quarantined(view, it) as u64 > view.queue().quarantine_usage(Some(it)).items;
    let has_uncounted = names.is_some_and(|all| !all.is_empty()) && family.iter().any(is_elsewhere);
    let text = || {
        let is_partial =
            has_uncounted || names.is_some_and(|all| all.len() > NAMES_MAX || count >= COUNTED_MAX);
        let what = match count {
            0 => "any quarantined mail".into(),
            _ => format!("{}{}", if is_partial { "at least " } else { "" }, messages(count)),
        };
        format!(
            "Mailbox users lose access to {what}, even if the address is added back. Administrators still see all of it."
        )
    };
    let rest = names.map_or_else(|| of_parting(view, owner), |names| of_accounts(view, owner, names));
    (count > 0 || has_uncounted).then(text).into_iter().chain(uncounted(view)).chain(rest).collect()
}

/// Warns of the settings and senders that a mailbox loses with its holder.
pub fn of_new_holder(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<Vec<String>> {
    let count = packed_senders::names(view, &senders::list(owner, Some(name))).len();
    let senders = format!("This sets aside {}.", number(count, nouns(Kind::Sender).unwrap_or_default()));
    let has_settings = Exceptions::load(view, owner, name)? != Exceptions::default();
    let settings = "The mailbox's own rights and scores end, and those of the domain apply.";
    Ok((count > 0).then_some(senders).into_iter().chain(has_settings.then(|| settings.into())).collect())
}

/// Warns of the end of a list, with which its further addresses part from their mailboxes.
fn of_parting(view: &View<'_>, owner: &QuarantineOwner) -> Option<String> {
    let count = addresses::count_further(view, owner).ok().filter(|count| *count > 0)?;
    Some(format!(
        "This separates {} from the mailboxes. Each keeps the settings and, within your quota, the blocks. Groups lose their managers.",
        number(count, "alias|aliases")
    ))
}

/// Warns of the accounts that have one of the addresses `names`, which may change hands.
pub fn of_accounts(view: &View<'_>, quarantine_owner: &QuarantineOwner, names: &[String]) -> Option<String> {
    let found = Vec::from_iter(
        Person::with_addresses(view, quarantine_owner, names).ok()?.into_iter().map(|it| it.address),
    );
    (!found.is_empty()).then(|| {
        format!(
            "An account in the panel has the address {}. It outlives the mailbox and its holder, but then gets no senders or subjects by mail. If its owner has \
             left, remove it under People.",
            found.join(", and another ")
        )
    })
}

/// Warns of the addresses that pass from one person to another, and of those that join a mailbox.
pub fn of_regrouping(owner: &QuarantineOwner, plan: &Regrouping) -> Vec<String> {
    let warn = |names: Vec<&String>, nouns, effect| {
        let shown = Vec::from_iter(names.iter().take(SHOWN_MAX).map(|name| plan.line(name, &owner.domain)));
        let shown = shown.join(", ");
        let more = if names.len() > SHOWN_MAX { ", …" } else { "" };
        (!names.is_empty())
            .then(|| format!("{} another mailbox: {shown}{more}. {effect}", number(names.len(), nouns)))
    };
    let passed = warn(
        plan.reassigned.iter().collect(),
        "address passes to|addresses pass to",
        "Only administrators will see the earlier mail.",
    );
    let joined = warn(
        plan.joined.keys().collect(),
        "address joins|addresses join",
        "That mailbox's user will see the address's earlier mail and senders. If it was somebody else's, give it to a \
         new holder beforehand, or afterward hide its earlier mail on the mailbox's page.",
    );
    passed.into_iter().chain(joined).collect()
}

/// Warns of a domain's removal, or of its move to another customer.
pub fn of_lost_domain(view: &View<'_>, event: LifeEvent, owner: &QuarantineOwner) -> Vec<String> {
    let count = quarantined(view, owner);
    let quarantine = (count > 0).then(|| {
        let (whose, unless) = match event {
            LifeEvent::DomainMoved => ("The former owner keeps", ""),
            _ => ("You keep", " unless you add the domain again"),
        };
        format!(
            "{whose} {} for the usual time, to read or delete. None can be released{unless}.",
            messages(count)
        )
    });
    let rejected = view.rejected(&owner.domain).recipients;
    let rejected = (rejected > 0 && event == LifeEvent::DomainMoved).then(|| {
        let mail = holdfast_core::text::counted(rejected, "message");
        format!("Nobody can deliver {mail} that the former owner's server has rejected. Such mail is returned when it expires.")
    });
    quarantine
        .into_iter()
        .chain(rejected)
        .chain(uncounted(view))
        .chain(deletions(view, event, &format!("{}/{}", owner.customer, owner.domain)))
        .collect()
}

fn weakens_protection(old: &DomainSettings, new: &DomainSettings) -> bool {
    let is_banned = |it: &str| new.banned_extensions.as_ref().is_some_and(|all| all.has(it));
    !old.banned_extensions.iter().flat_map(|it| it.iter()).all(is_banned)
        || (new.impersonation as u8) < old.impersonation as u8
        || old.protect_own_domains && !new.protect_own_domains
}

/// Warns of each protection that the domain has, and its new `main` domain lacks.
pub fn of_new_alias(view: &View<'_>, owner: &QuarantineOwner, main: &str) -> ServiceResult<Vec<String>> {
    let main = QuarantineOwner { domain: main.into(), ..owner.clone() };
    let (Some(own), Some(new)) = (route(view, &owner.domain), route(view, &main.domain)) else {
        return Ok(Vec::new());
    };
    let [rights, new_rights] =
        [DomainFilter::load(view, owner)?, DomainFilter::load(view, &main)?].map(|it| it.rights(true));
    let count = view.names(&Exceptions::prefix(owner)).len();
    let own_settings = format!(
        "{} give way to those in {}. A right that was withdrawn stays so for this domain's mail, until you change that \
         mailbox's rights there.",
        number(count, nouns(Kind::Mailbox).unwrap_or_default()),
        main.domain
    );
    let days = format!(
        "Quarantined mail is erased after {}, not {}. It has {} now.",
        number(new.quarantine_days.0.into(), "day|days"),
        own.quarantine_days.0,
        messages(quarantined(view, owner))
    );
    let has_list = view.queue().list_for(&owner.domain).is_some();
    let earlier = quarantined(view, owner);
    let shared = if view.queue().mailbox_lists().contains_key(&owner.domain) {
        format!(
            "Each user of {} will see the log and the quarantine ({}) of the same name in this domain's list. First \
         check that no name is another person's here.",
            main.domain,
            number(earlier, "message|messages")
        )
    } else {
        format!("Only administrators will see the earlier log and {}.", messages(earlier))
    };
    let has_own_names =
        ![Protected::default(), Protected::load(view, &main)?].contains(&Protected::load(view, owner)?);
    let cases = [
        (has_list || earlier > 0, shared),
        (own.require_sender_tls && !new.require_sender_tls, "Senders no longer have to use TLS.".into()),
        (
            own.tls_partners.iter().any(|it| new.tls_partners.covering(it).is_none()),
            format!("Only the TLS partners of {} count, so other mail may travel unencrypted.", main.domain),
        ),
        (
            (own.tls, own.tls_min, &own.pins) != (new.tls, new.tls_min, &new.pins),
            format!(
                "TLS toward your server changes from \"{}\" to that of {}, \"{}\".",
                tls_in_words(own.tls),
                main.domain,
                tls_in_words(new.tls)
            ),
        ),
        (own.filter && !new.filter, "The filter is turned off, so spam and viruses are delivered.".into()),
        (
            own.filter && new.filter && own.if_away != new.if_away,
            format!("While a scanner is down, mail is treated as for {}.", main.domain),
        ),
        (
            own.filter && new.filter && (weakens_protection(own, new) || has_own_names),
            format!(
                "Banned files, protected names and impersonation are treated as for {}, which differs.",
                main.domain
            ),
        ),
        (own.dmarc != new.dmarc, format!("Mail with a forged sender is treated as for {}.", main.domain)),
        (new.quarantine_days.0 < own.quarantine_days.0 && quarantined(view, owner) > 0, days),
        (!rights.includes(new_rights), format!("Mailbox users get the wider rights of {}.", main.domain)),
        (count > 0, own_settings),
    ];
    Ok(cases.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text).collect())
}

/// Warns of the partners in `old` that `new` no longer covers.
pub fn of_partners(old: &TlsPartners, new: &TlsPartners) -> Option<String> {
    let gone = Vec::from_iter(old.iter().filter(|it| new.covering(it).is_none()));
    let more = if gone.len() > SHOWN_MAX { ", …" } else { "" };
    (!gone.is_empty()).then(|| {
        format!(
            "Mail to and from {}{more} may then travel unencrypted. That includes mail which waits for TLS.",
            gone[..gone.len().min(SHOWN_MAX)].join(", ")
        )
    })
}

/// Warns of the end of an alias.
pub fn of_ended_alias(view: &View<'_>, owner: &QuarantineOwner) -> Vec<String> {
    let text = |count| {
        format!(
            "The domain loses the list of {}. Until it has its own, mail to any address is accepted, and its users \
             can neither log in nor get digests.",
            number(count, "mailbox|mailboxes")
        )
    };
    let list = view.queue().list_for(&owner.domain).map(MailboxList::len).map(text);
    list.into_iter().chain(of_parting(view, owner)).collect()
}

/// Warns of a person's removal.
pub fn of_person(view: &View<'_>, person: &Person) -> ServiceResult<Vec<String>> {
    let keys = view.all(&ApiKey::prefix(&person.realm))?;
    let (lasting, own): (Vec<_>, Vec<_>) =
        keys.iter().filter(|key| key.maker.id == person.id).partition(|key| key.is_customers);
    let mut invited = view.all(&Person::prefix(&person.realm))?;
    invited
        .retain(|it| it.id != person.id && it.inviter.as_ref().is_some_and(|by| by.person.id == person.id));
    let (active, open): (Vec<_>, Vec<_>) = invited.iter().partition(|it| it.is_active());
    let addresses = Vec::from_iter(active.iter().map(|it| &*it.address)).join(", ");
    let cases = [
        (own.len(), format!("This ends {} that they made.", number(own.len(), "API key|API keys"))),
        (
            open.len(),
            format!("This ends {} that they sent.", number(open.len(), "open invitation|open invitations")),
        ),
        (
            lasting.len(),
            format!(
                "They have seen the secret of {} of the organization. Revoke what they must not use.",
                number(lasting.len(), "API key|API keys")
            ),
        ),
        (active.len(), format!("They invited {addresses}. Check that each such account is its owner's.")),
        (
            usize::from(person.realm.reseller().is_some() && person.is_active()),
            "Accounts that they invited or reset at customers stay, and they may have access to those. Have the \
             customers review their unconfirmed accounts."
                .into(),
        ),
    ];
    Ok(cases.into_iter().filter(|(count, _)| *count > 0).map(|(_, text)| text).collect())
}

/// Warns of a customer's removal.
pub fn of_customer(view: &View<'_>, customer: &CustomerId) -> Vec<String> {
    let count = view.queue().owners_of(customer.as_str()).iter().map(|it| quarantined(view, it)).sum();
    let quarantine = (count > 0).then(|| format!("This erases {}. No sender is notified.", messages(count)));
    quarantine
        .into_iter()
        .chain(uncounted(view))
        .chain(deletions(view, LifeEvent::CustomerRemoved, customer.as_str()))
        .collect()
}

//! A domain's filter: its switch, thresholds, quarantine, digests, and its users' rights.
//!
//! Turning the filter on also turns on `learned`, `impersonation`, `banned_extensions` and `bulk`,
//! and sets `dmarc` to `quarantine` unless it is `follow` or `off`. `recommended` does the same for
//! a filter that is on, but keeps only `follow`. Restricted customers can have neither the profile
//! `full` nor `share_reports`, and staff cannot consent to reports for a customer.

use std::time::Duration;

use holdfast_authentication::author::organizational_domain;
use holdfast_authentication::dmarc;
use holdfast_base::config::filter::Scanner;
use holdfast_base::dns::answer::LookupFailure;
use holdfast_core::queue::named_setting::text_of;
use holdfast_core::queue::quarantine::options::{
    Days, IfAway, Profile, QuarantineAt, RefuseAt, UsuallyOn, VirusAction,
};
use holdfast_core::queue::quarantine::protection::{BannedExtensions, Treatment};
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::queue::{DomainSettings, feature_level};
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::alias;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::digest::Cursor;
use holdfast_tenancy::filter::place::{self, quarantine_owner_of};
use holdfast_tenancy::filter::protected::{Protected, ProtectedName};
use holdfast_tenancy::filter::settings::{DomainFilter, SomeRights, UserRights, digest_hours};
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{DomainAccess, Permission, ServiceError, ServiceResult, Version, Versioned, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::customers::caller::Caller;
use crate::customers::domain_settings::{ShownSettings, write_route};

/// Time that a page waits for a domain's DMARC record.
const POLICY_TIMEOUT: Duration = Duration::from_secs(1);

/// Defines `Filter` and `FilterUpdate` from one list of fields.
macro_rules! filter {
    ($($(#[doc = $doc:literal])* $name:ident: $type:ty,)*) => {
        /// A domain's filter settings.
        #[derive(Clone, Serialize, JsonSchema)]
        pub struct Filter {
            $($(#[doc = $doc])* pub $name: $type,)*
            /// What mailbox users may do, unless their mailbox has exceptions.
            pub users: UserRights,
        }

        /// Changes to a domain's filter settings. Those that are left out stay.
        #[derive(Default, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        pub struct FilterUpdate {
            $($(#[doc = $doc])* pub $name: Option<$type>,)*
            /// What mailbox users may do, unless their mailbox has exceptions.
            pub users: Option<SomeRights>,
            /// Turns on each recommended protection that is off, as turning the filter on does. Other fields win.
            pub recommended: Option<bool>,
        }

        impl Filter {
            fn with(mut self, update: &FilterUpdate) -> Filter {
                $(update.$name.iter().for_each(|value| self.$name.clone_from(value));)*
                Filter { users: self.users.with(update.users.unwrap_or_default()), ..self }
            }
        }
    };
}

filter! {
    /// Scans the domain's mail. Without it no scanner gets any. Turning it off also ends greylisting.
    on: bool,
    /// The scanners' profile.
    profile: Profile,
    /// Quarantines suspicious mail. Without it such mail is delivered with its class in a header field.
    quarantine: bool,
    /// The days after which quarantined mail is erased. A change also applies to what is there.
    quarantine_days: Days,
    /// The score from which mail is quarantined.
    quarantine_at: QuarantineAt,
    /// The score from which mail is refused.
    refuse_at: RefuseAt,
    /// The treatment of mail with a virus.
    viruses: VirusAction,
    /// The treatment of mail while a scanner gives no answer.
    if_away: IfAway,
    /// Marks encrypted mail as UNCHECKED in a header field.
    unchecked_header: bool,
    /// The treatment of mail that fails DMARC.
    dmarc: DmarcAction,
    /// Adds the points of the learned model to the score. They never refuse mail.
    learned: bool,
    /// The treatment of mail with a protected name, or from a look-alike of an own or a partner's domain.
    impersonation: Treatment,
    /// The people whose names strangers must not use, up to 500.
    protected_names: Vec<ProtectedName>,
    /// The domains whose look-alikes count, beside your own and those that you allow.
    partner_domains: Vec<String>,
    /// Quarantines mail from outside that claims one of your domains without SPF or DKIM, whatever its DMARC policy.
    protect_own_domains: bool,
    /// The files whose mail only administrators release, with `macros` and `encrypted-archive`. It is null until the domain has a list; a program then only adds points.
    banned_extensions: Option<BannedExtensions>,
    /// The treatment of newsletters and advertising from verified senders.
    bulk: Treatment,
    /// The hours at which digests are sent, from 0 to 23. Empty for no digests.
    digest_hours: Vec<u8>,
    /// The time zone of those hours, such as `America/Chicago`.
    digest_zone: String,
    /// Consents that reported mail is kept and read to improve the rules.
    share_reports: bool,
}

/// The places in which those settings are stored.
#[derive(Clone)]
pub(in crate::customers) struct Stored {
    pub(in crate::customers) route: DomainSettings,
    pub(in crate::customers) people: DomainFilter,
    protected: Protected,
    claim: Domain,
}

impl Stored {
    pub(in crate::customers) fn of(view: &View<'_>, claim: &Domain) -> ServiceResult<Stored> {
        let people = DomainFilter::load(view, &quarantine_owner_of(claim))?;
        let protected = Protected::load(view, &quarantine_owner_of(claim))?;
        Ok(Stored { route: ShownSettings::of(view, claim).0, people, protected, claim: claim.clone() })
    }

    /// Returns the settings of a domain that has chosen nothing.
    pub(in crate::customers) fn usual(&self) -> Filter {
        Stored { route: DomainSettings::default(), people: DomainFilter::default(), ..self.clone() }.shown()
    }

    pub(in crate::customers) fn shown(&self) -> Filter {
        let Stored { route, people, protected, claim } = self;
        Filter {
            on: route.filter,
            profile: route.filter_profile,
            quarantine: route.quarantine.0,
            quarantine_days: route.quarantine_days,
            quarantine_at: route.quarantine_at,
            refuse_at: route.refuse_at,
            viruses: route.viruses,
            if_away: route.if_away,
            unchecked_header: route.unchecked_header.0,
            dmarc: route.dmarc,
            learned: route.learned,
            impersonation: route.impersonation,
            protected_names: protected.protected_names.clone(),
            partner_domains: protected.partner_domains.clone(),
            protect_own_domains: route.protect_own_domains,
            banned_extensions: route.banned_extensions.clone(),
            bulk: route.bulk,
            digest_hours: people.digest_hours.clone(),
            digest_zone: people.digest_zone.clone(),
            share_reports: people.share_reports,
            users: people.rights(claim.mailbox_login),
        }
    }

    pub(in crate::customers) fn with(&self, view: &View<'_>, update: &FilterUpdate) -> ServiceResult<Stored> {
        let start = match (update.on, update.recommended) {
            (Some(true), _) if !self.route.filter => self.route.before_filter_is_on(view.queue().tags()),
            (_, Some(true)) => self.route.with_protection(),
            _ => self.route.clone(),
        };
        let new = Stored { route: start, ..self.clone() }.shown().with(update);
        let mut people = self.people.clone();
        let mut route = DomainSettings {
            filter: new.on,
            filter_profile: new.profile,
            quarantine: UsuallyOn(new.quarantine),
            quarantine_days: new.quarantine_days,
            quarantine_at: new.quarantine_at,
            refuse_at: new.refuse_at,
            viruses: new.viruses,
            if_away: new.if_away,
            unchecked_header: UsuallyOn(new.unchecked_header),
            dmarc: new.dmarc,
            learned: new.learned,
            impersonation: new.impersonation,
            protect_own_domains: new.protect_own_domains,
            banned_extensions: new.banned_extensions.clone(),
            bulk: new.bulk,
            ..self.route.clone()
        };
        route.follow_filter_switch(&self.route);
        let unknown = || {
            ServiceError::invalid("digest_zone", "Name a zone by region and city, such as America/Chicago.")
        };
        people.digest_zone = Zone::named(&new.digest_zone).ok_or_else(unknown)?.name().into();
        people.digest_hours = digest_hours(&new.digest_hours)?;
        people.share_reports = new.share_reports;
        if new.users != people.rights(new.users.log_in) {
            people.set_rights(new.users);
        }
        let is_settled = self.claim.proven_at.is_some() && self.route.alias_of.is_none();
        people.is_declined |= update.on == Some(false) && is_settled && knows_protection(view);
        let protected = Protected::checked(&new.protected_names, &new.partner_domains)?;
        Ok(Stored {
            route,
            people,
            protected,
            claim: Domain { mailbox_login: new.users.log_in, ..self.claim.clone() },
        })
    }

    fn versioned(&self, view: &View<'_>) -> ServiceResult<Versioned<Filter>> {
        match require_level(view) {
            Ok(()) if knows_protection(view) => view.versioned(self.shown()),
            Ok(()) => Ok(Versioned {
                version: view.version(&self.shown().before_protection())?,
                value: self.shown(),
            }),
            // Nodes that know only `dmarc` must compute the same version.
            Err(_) => Ok(Versioned {
                version: view.version(&json!({"dmarc": self.route.dmarc}))?,
                value: self.shown(),
            }),
        }
    }
}

impl Filter {
    /// Returns the fields that nodes below [`feature_level::PROTECTION`] know, whose version must be the same.
    fn before_protection(&self) -> Value {
        let mut all = json!(self);
        let newer = "learned impersonation protected_names partner_domains protect_own_domains banned_extensions bulk";
        newer.split(' ').for_each(|name| drop(all.as_object_mut().map(|it| it.remove(name))));
        all
    }
}

fn knows_protection(view: &View<'_>) -> bool {
    view.queue().level() >= feature_level::PROTECTION
}

/// Refuses while an older node would ignore the filter's records.
pub(super) fn require_level(view: &View<'_>) -> ServiceResult<()> {
    crate::customers::context::require_level(view, feature_level::FILTER)
}

/// Words each field in which two objects differ, for the activity.
pub(in crate::customers) fn differences(was: &Value, now: &Value) -> Vec<String> {
    let text = |value: &Value| if value.is_null() { "the domain's".into() } else { text_of(value) };
    let fields = now.as_object().into_iter().flatten().filter(|(name, value)| was[name] != **value);
    let words = fields.flat_map(|(name, value)| match value.is_object() {
        true => differences(&was[name], value).into_iter().map(|it| format!("right {it}")).collect(),
        // Such a list would fill the entry.
        false if value.to_string().len().max(was[name].to_string().len()) > 60 => {
            let only_in = |a: &Value, b: &Value| {
                let all = a
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|it| b.as_array().is_none_or(|b| !b.contains(it)));
                let names = Vec::from_iter(all.map(|it| text_of(it.get("name").unwrap_or(it))));
                if (1..=3).contains(&names.len()) { names.join(", ") } else { names.len().to_string() }
            };
            vec![format!(
                "{name}: added {}, removed {}",
                only_in(value, &was[name]),
                only_in(&was[name], value)
            )]
        }
        false => vec![format!("{name} from {} to {}", text(&was[name]), text(value))],
    });
    words.collect()
}

/// What the service's scanners can do for a customer.
pub struct FilterOffer {
    /// The profiles to choose from; empty if the service has no filter.
    pub profiles: Vec<Profile>,
    /// True if mail is scored.
    pub finds_spam: bool,
    /// True if mail is searched for viruses.
    pub finds_viruses: bool,
    /// True if the service takes reported mail from this customer.
    pub takes_reports: bool,
}

impl Caller {
    /// Returns what the scanners can do for a customer.
    pub fn filter_offer(&self, is_restricted: bool) -> FilterOffer {
        let section = self.service.filter_section();
        let [local, full, finds_viruses] = Scanner::ALL.map(|scanner| section.socket(scanner).is_some());
        let profiles =
            [(Profile::Local, section.serves(Profile::Local)), (Profile::Full, full && !is_restricted)];
        FilterOffer {
            profiles: profiles
                .into_iter()
                .filter_map(|(profile, is_offered)| is_offered.then_some(profile))
                .collect(),
            finds_spam: local || full,
            finds_viruses,
            takes_reports: section.corpus().is_some() && !is_restricted,
        }
    }

    /// True once all nodes know the learned model and the other protections.
    pub fn knows_protection(&self) -> bool {
        self.read(|view| Ok(knows_protection(view))) == Ok(true)
    }

    /// True if DNS shows that a domain's own DMARC policy lets anybody write in its name.
    pub async fn lacks_enforcing_policy(&self, domain: &str) -> bool {
        let config = self.service.operations.delivery.config();
        let records = async {
            let zone = self.service.zone(config.resolver.dns_and_tls().0, domain).await;
            zone.texts(&format!("_dmarc.{domain}")).await
        };
        match tokio::time::timeout(POLICY_TIMEOUT, Box::pin(records)).await {
            Ok(Ok(texts)) => !texts.iter().any(|it| dmarc::is_enforcing(it.as_bytes())),
            // A subdomain has the policy of the domain above it.
            Ok(Err(LookupFailure::NoName | LookupFailure::NoRecords)) => {
                organizational_domain(domain) == domain
            }
            Ok(Err(LookupFailure::Failed(_))) | Err(_) => false,
        }
    }

    /// Returns a domain's filter and its version, if the caller is still to choose between it and pass-through.
    pub fn open_filter_choice(
        &self,
        customer: &str,
        domain: &str,
    ) -> ServiceResult<Option<Versioned<Filter>>> {
        self.read(|view| {
            let Ok(access) = self.principal.domain(view, customer, domain, Permission::FilterChange) else {
                return Ok(None);
            };
            let it = Stored::of(view, &access.domain)?;
            let is_open = knows_protection(view)
                && !(it.route.filter
                    || it.people.is_declined
                    || it.route.hosts.is_empty()
                    || it.route.alias_of.is_some())
                && self.filter_offer(access.customer.restricted).profiles.contains(&it.route.filter_profile);
            is_open.then(|| it.versioned(view)).transpose()
        })
    }

    /// Reads the filter settings of a claim. Checks no permission.
    pub(super) fn filter_of(view: &View<'_>, claim: &Domain) -> ServiceResult<Filter> {
        Ok(Stored::of(view, claim)?.shown())
    }

    /// Reads a domain's filter settings.
    pub async fn filter(&self, customer: &str, domain: &str) -> ServiceResult<Versioned<Filter>> {
        let access =
            self.look_at_domain(customer, domain, Permission::FilterView, "the filter settings").await?;
        self.read(|view| Stored::of(view, &access.domain)?.versioned(view))
    }

    /// Changes a domain's filter settings.
    pub async fn update_filter(
        &self,
        customer: &str,
        domain: &str,
        update: &FilterUpdate,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<Filter>> {
        let authorise =
            |view: &View<'_>| self.principal.domain(view, customer, domain, Permission::FilterChange);
        let access = self.read(authorise)?;
        if access.is_owner()
            && !access.domain.mailbox_login
            && update.users.is_some_and(|it| it.log_in == Some(true))
        {
            self.service.end_lapsed_logins(&access.domain.name).await?;
        }
        let updated = self.commit(|tx| {
            let access = authorise(tx)?;
            let was = Stored::of(tx, &access.domain)?;
            let mut now = was.with(tx, update)?;
            if !now.people.inheritance.is_empty() {
                let shown = json!(now.shown());
                now.people.inheritance.choose(&json!(was.shown()), &shown);
            }
            was.versioned(tx)?.version.check(expected)?;
            self.check_filter_change(&access, &was.shown(), &now.shown())?;
            if now.route != was.route {
                write_route(tx, &access, &now.route)?;
            }
            if now.people != was.people {
                access.require_owner().and(require_level(tx))?;
                alias::require_own(tx.queue(), &now.claim.name)?;
                tx.put(&DomainFilter::key(&quarantine_owner_of(&now.claim)), &now.people)?;
            }
            if now.protected != was.protected {
                access
                    .require_owner()
                    .and(crate::customers::context::require_level(tx, feature_level::PROTECTION))?;
                alias::require_own(tx.queue(), &now.claim.name)?;
                tx.put(&Protected::key(&quarantine_owner_of(&now.claim)), &now.protected)?;
            }
            if now.people.is_declined && !was.people.is_declined && !was.route.filter {
                let event = access.event("Chose to pass mail through without the filter");
                self.record(tx, ActivityKind::Change, event.under(Topic::Domains));
            }
            if now.claim != was.claim {
                now.claim.save(tx)?;
            }
            // Who may do what, and a consent, are matters of people.
            let is_routine = (was.shown().users, was.people.share_reports)
                == (now.shown().users, now.people.share_reports);
            for changes in differences(&json!(was.shown()), &json!(now.shown())).chunks(5) {
                let event = access.event(format!("Changed the filter: {}", changes.join("; ")));
                self.record(
                    tx,
                    ActivityKind::Change,
                    event.under(if is_routine { Topic::Domains } else { Topic::Access }),
                );
            }
            now.versioned(tx)
        });
        Ok(updated.await?.0)
    }

    fn check_filter_change(&self, access: &DomainAccess, was: &Filter, now: &Filter) -> ServiceResult<()> {
        let offer = self.filter_offer(access.customer.restricted);
        if (now.profile != was.profile || now.on && !was.on) && !offer.profiles.contains(&now.profile) {
            return Err(match offer.profiles.first() {
                None => ServiceError::Refused(
                    "This service has no scanners for you, so it cannot filter. Ask support.".into(),
                ),
                Some(only) => ServiceError::invalid(
                    "profile",
                    format!("Only the profile `{}` is available to you.", text_of(&json!(only))),
                ),
            });
        }
        if now.share_reports && !was.share_reports {
            if !offer.takes_reports {
                return Err(ServiceError::invalid(
                    "share_reports",
                    "This service keeps no reported mail of yours.",
                ));
            }
            if !self.may_consent() {
                return Err(ServiceError::Forbidden(
                    "Only the customer's own administrator can consent to reports.".into(),
                ));
            }
        }
        if now.users.log_in == was.users.log_in {
            Ok(())
        } else {
            self.principal.require(Permission::DomainChange)
        }
    }

    /// True if the caller speaks for the customer, which staff never do.
    pub fn may_consent(&self) -> bool {
        self.speaks_for_customer() && self.principal.has(Permission::SettingsChange)
    }

    /// Has a domain's digests sent within seconds. They name only mail that none has named yet.
    pub async fn order_digests(&self, customer: &str, domain: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::FilterChange)?;
            access.require_owner()?;
            let owner = place::followed(tx, &quarantine_owner_of(&access.domain));
            // An order without mail would wait for the next message.
            if place::family(tx, &owner).iter().any(|it| tx.queue().may_have_quarantined(it)) {
                let cursor = Cursor::of_domain(tx, &owner)?;
                Cursor { orders: cursor.orders + 1, ..cursor }.save(tx, &owner)?;
            }
            Ok(((), access.event("Had the digests sent at once").under(Topic::Quarantine)))
        })
        .await
    }
}

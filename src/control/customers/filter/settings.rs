//! A domain's filter: its switch, thresholds, quarantine, digests, and its users' rights.

use holdfast_core::queue::named_setting::text_of;
use holdfast_core::queue::quarantine::options::{
    Days, IfAway, Profile, QuarantineAt, RefuseAt, UsuallyOn, VirusAction,
};
use holdfast_core::queue::settings::DmarcAction;
use holdfast_core::queue::{DomainSettings, feature_level};
use holdfast_relay::config::filter::Scanner;
use holdfast_relay::tenancy::activity::{ActivityKind, Topic};
use holdfast_relay::tenancy::alias;
use holdfast_relay::tenancy::domain::Domain;
use holdfast_relay::tenancy::filter::digest::Cursor;
use holdfast_relay::tenancy::filter::place::{self, holder_of};
use holdfast_relay::tenancy::filter::settings::{DomainFilter, SomeRights, UserRights, digest_hours};
use holdfast_relay::tenancy::zone::Zone;
use holdfast_relay::tenancy::{
    DomainAccess, Permission, ServiceError, ServiceResult, Version, Versioned, View,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::customers::caller::Caller;
use crate::customers::domain_settings::{ShownSettings, write_route};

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
    /// Keeps suspicious mail back. Without it such mail is delivered with its class in a header field.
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
    /// The hours at which digests are sent, from 0 to 23. Empty for no digests.
    digest_hours: Vec<u8>,
    /// The time zone of those hours, such as `America/Chicago`.
    digest_zone: String,
    /// Consents that reported mail is kept and read to improve the rules.
    share_reports: bool,
}

/// The three places in which those settings are stored.
#[derive(Clone)]
struct Stored {
    route: DomainSettings,
    people: DomainFilter,
    claim: Domain,
}

impl Stored {
    fn of(view: &View<'_>, claim: &Domain) -> ServiceResult<Stored> {
        let people = DomainFilter::load(view, &holder_of(claim))?;
        Ok(Stored { route: ShownSettings::of(view, claim).0, people, claim: claim.clone() })
    }

    fn shown(&self) -> Filter {
        let Stored { route, people, claim } = self;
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
            digest_hours: people.digest_hours.clone(),
            digest_zone: people.digest_zone.clone(),
            share_reports: people.share_reports,
            users: people.rights(claim.mailbox_login),
        }
    }

    fn with(&self, update: &FilterUpdate) -> ServiceResult<Stored> {
        let (new, mut people) = (self.shown().with(update), self.people.clone());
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
            ..self.route.clone()
        };
        route.follow_filter_switch(&self.route);
        let unknown = || {
            ServiceError::invalid("digest_zone", "Name a zone by region and city, such as America/Chicago.")
        };
        people.digest_zone = Zone::named(&new.digest_zone).ok_or_else(unknown)?.name().into();
        (people.digest_hours, people.share_reports) = (digest_hours(&new.digest_hours)?, new.share_reports);
        if new.users != people.rights(new.users.log_in) {
            people.set_rights(new.users);
        }
        Ok(Stored { route, people, claim: Domain { mailbox_login: new.users.log_in, ..self.claim.clone() } })
    }

    fn versioned(&self, view: &View<'_>) -> ServiceResult<Versioned<Filter>> {
        match require_level(view) {
            Ok(()) => view.versioned(self.shown()),
            // Nodes that know only `dmarc` must compute the same version.
            Err(_) => Ok(Versioned {
                version: view.version(&json!({"dmarc": self.route.dmarc}))?,
                value: self.shown(),
            }),
        }
    }
}

/// Refuses while an older node would ignore the filter's records.
pub(super) fn require_level(view: &View<'_>) -> ServiceResult<()> {
    crate::customers::context::require_level(view, feature_level::FILTER)
}

/// Words each field in which two objects differ, for the activity.
pub(super) fn differences(was: &Value, now: &Value) -> Vec<String> {
    let text = |value: &Value| if value.is_null() { "the domain's".into() } else { text_of(value) };
    let fields = now.as_object().into_iter().flatten().filter(|(name, value)| was[name] != **value);
    let words = fields.flat_map(|(name, value)| match value.is_object() {
        true => differences(&was[name], value).into_iter().map(|it| format!("right {it}")).collect(),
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
            let now = was.with(update)?;
            was.versioned(tx)?.version.check(expected)?;
            self.check_filter_change(&access, &was.shown(), &now.shown())?;
            if now.route != was.route {
                write_route(tx, &access, &now.route)?;
            }
            if now.people != was.people {
                access.require_owner().and(require_level(tx))?;
                alias::require_own(tx.queue(), &now.claim.name)?;
                tx.put(&DomainFilter::key(&holder_of(&now.claim)), &now.people)?;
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
            let holder = place::followed(tx, &holder_of(&access.domain));
            // An order without mail would wait for the next message.
            if place::family(tx, &holder).iter().any(|it| tx.queue().quarantine_usage(Some(it)).items > 0) {
                let cursor = Cursor::of_domain(tx, &holder)?;
                Cursor { orders: cursor.orders + 1, ..cursor }.save(tx, &holder)?;
            }
            Ok(((), access.event("Had the digests sent at once").under(Topic::Quarantine)))
        })
        .await
    }
}

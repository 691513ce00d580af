//! Pure. The filter's settings that concern people: a domain's, and the exceptions of one mailbox.
//!
//! Those that decide about all of a domain's mail are part of its `DomainSettings`.

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::quarantine::options::{QuarantineAt, RefuseAt};
use holdfast_core::queue::quarantine::protection::Treatment;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::defaults::Inheritance;
use super::place::{self, segment};
use crate::customer::Customer;
use crate::error::{ServiceError, ServiceResult};
use crate::ids::CustomerId;
use crate::kind::Kind;
use crate::permission::{Permission, Permissions};
use crate::record::{Key, Prefix};
use crate::transaction::Transaction;
use crate::view::View;

/// Most mailboxes with exceptions that one customer has.
pub(super) const EXCEPTIONS_MAX: usize = 10_000;

/// A mailbox user's right to release mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecoverRight {
    /// None.
    No,
    /// The user can ask the quarantine managers.
    Ask,
    /// The user releases mail.
    Yes,
}

/// What a mailbox user may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserRights {
    /// Log in by a mailed link.
    pub log_in: bool,
    /// See sender and subject of quarantined mail, in digests too.
    pub view: bool,
    /// Read its text.
    pub read: bool,
    /// Release and delete it.
    pub recover: RecoverRight,
    /// Allow and block senders.
    pub senders: bool,
    /// Set the mailbox's own thresholds.
    pub thresholds: bool,
}

/// Some of a mailbox user's rights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SomeRights {
    /// Log in by a mailed link.
    pub log_in: Option<bool>,
    /// See sender and subject of quarantined mail, in digests too.
    pub view: Option<bool>,
    /// Read its text.
    pub read: Option<bool>,
    /// Release and delete it.
    pub recover: Option<RecoverRight>,
    /// Allow and block senders.
    pub senders: Option<bool>,
    /// Set the mailbox's own thresholds.
    pub thresholds: Option<bool>,
}

impl SomeRights {
    /// Returns these rights, except where `limit` withdraws one.
    pub fn within(self, limit: SomeRights) -> SomeRights {
        let narrow = |own: Option<bool>, limit: Option<bool>| limit.filter(|is_given| !is_given).or(own);
        SomeRights {
            log_in: narrow(self.log_in, limit.log_in),
            view: narrow(self.view, limit.view),
            read: narrow(self.read, limit.read),
            recover: limit
                .recover
                .filter(|it| *it < self.recover.unwrap_or(RecoverRight::Yes))
                .or(self.recover),
            senders: narrow(self.senders, limit.senders),
            thresholds: narrow(self.thresholds, limit.thresholds),
        }
    }
}

impl UserRights {
    /// True if these rights have all that `other` has.
    pub fn includes(self, other: UserRights) -> bool {
        let flags = |it: UserRights| [it.log_in, it.view, it.read, it.senders, it.thresholds];
        self.recover >= other.recover
            && flags(self).into_iter().zip(flags(other)).all(|(own, its)| own || !its)
    }

    /// Returns these rights with those that `some` names.
    pub fn with(self, some: SomeRights) -> UserRights {
        UserRights {
            log_in: some.log_in.unwrap_or(self.log_in),
            view: some.view.unwrap_or(self.view),
            read: some.read.unwrap_or(self.read),
            recover: some.recover.unwrap_or(self.recover),
            senders: some.senders.unwrap_or(self.senders),
            thresholds: some.thresholds.unwrap_or(self.thresholds),
        }
    }

    /// Reads the rights of a mailbox. `log_in` is its domain's `mailbox_login`.
    pub fn of(
        view: &View<'_>,
        owner: &QuarantineOwner,
        log_in: bool,
        mailbox: &str,
    ) -> ServiceResult<UserRights> {
        let usual = DomainFilter::load(view, owner)?.rights(log_in);
        let own = Exceptions::load(view, owner, mailbox)?.rights;
        // An alias keeps what was withdrawn from a mailbox before it was one.
        let earlier =
            view.get(&Exceptions::key(owner, mailbox))?.map(|it| it.filter.rights).unwrap_or_default();
        let own = SomeRights { recover: own.recover.or(Some(usual.recover)), ..own };
        Ok(usual.with(own.within(earlier)))
    }

    /// Takes from `permissions` what these rights do not grant.
    pub fn narrow(self, permissions: &mut Permissions) {
        permissions.retain(|permission| match permission {
            Permission::QuarantineView | Permission::LogsView => self.view,
            Permission::QuarantineRead => self.view && self.read,
            Permission::QuarantineRecover => self.view && self.recover != RecoverRight::No,
            Permission::SendersChange => self.senders,
            Permission::MailboxFilterChange => self.thresholds,
            _ => true,
        });
    }
}

/// A domain's digests, its users' rights, and its consent to reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DomainFilter {
    /// The hours at which digests are sent, in rising order.
    pub digest_hours: Vec<u8>,
    /// The name of their time zone.
    pub digest_zone: String,
    /// True if reported mail may be kept for improving the rules.
    pub share_reports: bool,
    /// True once somebody has chosen to leave the filter off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_declined: bool,
    /// The settings that follow a reseller's defaults.
    #[serde(skip_serializing_if = "Inheritance::is_empty")]
    pub inheritance: Inheritance,
    users: SomeRights,
}

impl Default for DomainFilter {
    fn default() -> DomainFilter {
        DomainFilter {
            digest_hours: vec![8],
            digest_zone: "UTC".into(),
            share_reports: false,
            is_declined: false,
            inheritance: Inheritance::default(),
            users: SomeRights::default(),
        }
    }
}

impl DomainFilter {
    /// Returns the key.
    pub fn key(owner: &QuarantineOwner) -> Key<DomainFilter> {
        place::prefix(Kind::Filter, owner).key(&segment(None))
    }

    /// Reads it.
    pub fn load(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<DomainFilter> {
        Ok(view.get(&Self::key(&place::followed(view, owner)))?.unwrap_or_default())
    }

    /// Returns the rights of a mailbox without exceptions. The domain's claim holds `log_in`.
    pub fn rights(&self, log_in: bool) -> UserRights {
        UserRights {
            log_in,
            view: true,
            read: true,
            recover: RecoverRight::Yes,
            senders: true,
            thresholds: true,
        }
        .with(self.users)
    }

    /// Returns these settings without the consent to reports, and to unfiltered mail.
    pub(super) fn without_consent(self) -> DomainFilter {
        DomainFilter { share_reports: false, is_declined: false, ..self }
    }

    /// Sets those rights, except `log_in`.
    pub fn set_rights(&mut self, rights: UserRights) {
        let [view, read, senders, thresholds] =
            [rights.view, rights.read, rights.senders, rights.thresholds].map(Some);
        self.users =
            SomeRights { log_in: None, view, read, recover: Some(rights.recover), senders, thresholds };
    }

    /// True if the owner's reported mail may lie in a corpus now.
    pub fn consents(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<bool> {
        let Some(customer) = CustomerId::parse(&owner.customer) else { return Ok(false) };
        let is_open = Customer::find(view, &customer, false)?.is_some();
        Ok(is_open && place::is_owned(view, owner)? && Self::load(view, owner)?.share_reports)
    }
}

/// The settings in which a mailbox differs from its domain. Null stands for the domain's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "MailboxFilter")]
pub struct Exceptions {
    /// What its user may do.
    #[serde(default)]
    pub rights: SomeRights,
    /// The score from which its mail is quarantined.
    pub quarantine_at: Option<QuarantineAt>,
    /// The score from which its mail is refused.
    pub refuse_at: Option<RefuseAt>,
    /// The hours of its digests, from 0 to 23, in the domain's zone. Empty for no digests.
    pub digest_hours: Option<Vec<u8>>,
    /// The treatment of its bulk mail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bulk: Option<Treatment>,
}

/// A mailbox that has exceptions.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MailboxWithExceptions {
    /// The part of its address before the @.
    pub name: String,
    /// The exceptions.
    pub filter: Exceptions,
    /// For `quarantine_at` and `refuse_at`, true if its user chose it. It then counts only while they have that right.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scores_by_user: Option<[bool; 2]>,
}

impl Exceptions {
    /// Returns the list of a domain's mailboxes that have any.
    pub fn prefix(owner: &QuarantineOwner) -> Prefix<MailboxWithExceptions> {
        place::prefix(Kind::Mailbox, owner)
    }

    /// Returns the key of a mailbox's record in just this domain.
    pub fn key(owner: &QuarantineOwner, mailbox: &str) -> Key<MailboxWithExceptions> {
        Self::prefix(owner).key(&segment(Some(mailbox)))
    }

    /// Reads those of a mailbox.
    pub fn load(view: &View<'_>, owner: &QuarantineOwner, mailbox: &str) -> ServiceResult<Exceptions> {
        Ok(view
            .get(&Self::key(&place::followed(view, owner), mailbox))?
            .map(|it| it.filter)
            .unwrap_or_default())
    }

    /// Reads them without the scores of a user who may not set any now.
    pub fn in_effect(view: &View<'_>, owner: &QuarantineOwner, mailbox: &str) -> ServiceResult<Exceptions> {
        let Some(own) = view.get(&Self::key(&place::followed(view, owner), mailbox))? else {
            return Ok(Exceptions::default());
        };
        let by_user = own.scores_by_user.unwrap_or_default();
        if by_user == [false; 2] || UserRights::of(view, owner, false, mailbox)?.thresholds {
            return Ok(own.filter);
        }
        Ok(Exceptions {
            quarantine_at: own.filter.quarantine_at.filter(|_| !by_user[0]),
            refuse_at: own.filter.refuse_at.filter(|_| !by_user[1]),
            ..own.filter
        })
    }

    /// Writes them, or deletes the record if there are none. `by_user` tells who has set any new score.
    pub fn save(
        &self,
        tx: &mut Transaction<'_>,
        owner: &QuarantineOwner,
        mailbox: &str,
        by_user: bool,
    ) -> ServiceResult<()> {
        crate::alias::require_own(tx.queue(), &owner.domain)?;
        let key = Self::key(owner, mailbox);
        let old = tx.get(&key)?;
        if old.as_ref().map(|it| it.filter.rights).unwrap_or_default() != self.rights {
            for alias in place::family(tx, owner).iter().skip(1) {
                tx.delete(&Self::key(alias, mailbox));
            }
        }
        if *self == Exceptions::default() {
            tx.delete(&key);
            return Ok(());
        }
        let more = usize::from(old.is_none());
        place::check_addition(
            tx,
            Kind::Mailbox,
            owner,
            (more, EXCEPTIONS_MAX),
            "mailboxes with their own settings",
        )?;
        let (old, flags) = old.map(|it| (it.filter, it.scores_by_user)).unwrap_or_default();
        let is_same = [old.quarantine_at == self.quarantine_at, old.refuse_at == self.refuse_at];
        // The authors of an earlier version's scores are left to `authors`.
        let is_kept = is_same[0] && old.quarantine_at.is_some() || is_same[1] && old.refuse_at.is_some();
        let flags = flags.or((!is_kept).then_some([false; 2]));
        let scores_by_user = flags.map(|it| [0, 1].map(|n| if is_same[n] { it[n] } else { by_user }));
        tx.put(&key, &MailboxWithExceptions { name: mailbox.into(), filter: self.clone(), scores_by_user })
    }
}

/// Checks and sorts the hours of digests.
pub fn digest_hours(hours: &[u8]) -> ServiceResult<Vec<u8>> {
    if hours.iter().all(|hour| *hour < 24) {
        Ok((0..24).filter(|hour| hours.contains(hour)).collect())
    } else {
        Err(ServiceError::invalid("digest_hours", "Enter whole hours from 0 to 23, such as 8, 12, 16."))
    }
}

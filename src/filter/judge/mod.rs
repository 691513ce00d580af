//! Pure. Decides each recipient's class, and what happens to the message.
//!
//! The first matching row decides.
//!
//! | finding | class | wish |
//! | --- | --- | --- |
//! | a virus | `virus` | as the domain's `viruses` says |
//! | the recipient is a trap | `spam` | quarantine |
//! | a blocked sender | `blocked` | refuse |
//! | a file that the domain bans | `banned` | quarantine |
//! | the message breaks a scanner | `unscannable` | quarantine |
//! | an allowed sender | `allowed` | deliver |
//! | DMARC fails under an enforcing policy | `spoofed` | as the domain's `dmarc` says |
//! | From claims our domain, or a protected one, without proof | `spoofed` | quarantine |
//! | impersonation, if the domain quarantines it | `impersonation` | quarantine |
//! | a score from `refuse_at`, without learned points | `spam`, or that of the highest rule | refuse |
//! | a score from `quarantine_at` | the same | quarantine |
//! | beyond clamd's limits | `bad-mime` | quarantine |
//! | impersonation | `impersonation` | deliver |
//! | bulk mail | `bulk` | as the domain or the mailbox says |
//! | otherwise | `clean` | deliver |
//!
//! Mail that the scanners have not wholly seen is `unchecked` instead of `allowed` or `clean`.
//!
//! One reply answers for all recipients, so a refusal needs them all. Otherwise a wish to refuse
//! becomes quarantine. Without a quarantine all but a virus or a banned file is delivered, with its
//! class. A full quarantine refuses nothing for learned points, or for being bulk mail.
//!
//! Bulk mail has `List-Unsubscribe` but no `List-Post`, and a sender that SPF or DKIM verifies. A
//! high score gets the class `banned`, `bad-header` or `bad-mime` if its highest rule is of that
//! kind. A refusal is 550 5.7.1 with the reason. A blocked envelope sender already gets it at RCPT.
//!
//! Mail to `postmaster` is quarantined instead of refused, unless it has a virus that the domain
//! refuses, or the quarantine is off or full. With a full quarantine, a message that one recipient
//! gets is delivered to all. Other suspicious mail gets 550, or 451 while a datacenter is
//! unreachable.

use std::collections::BTreeSet;

use holdfast_authentication::dmarc::Policy;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::options::VirusAction;
use holdfast_core::queue::quarantine::protection::Treatment;
use holdfast_core::queue::quarantine::{Cause, Class, RULES_MAX, Score, Unchecked};
use holdfast_core::queue::settings::DmarcAction;

use super::clamd::Finding;
use super::rspamd::{RULES_ON_POSES, Rule, Scored};

/// The beginnings of the names of rspamd's rules that stand for another class than `spam`.
const CLASSES_OF_RULES: [(Class, &[&str]); 3] = [
    (
        Class::Banned,
        &[
            "HOLDFAST_BANNED_ATTACHMENT",
            "MIME_BAD_EXTENSION",
            "MIME_DOUBLE_BAD_EXTENSION",
            "MIME_BAD_ATTACHMENT",
            "MIME_EXE_",
            "MIME_OBFUSCATED_ARCHIVE",
            "MIME_ARCHIVE_IN_ARCHIVE",
            "MIME_BAD_UNICODE",
        ],
    ),
    (
        Class::BadMime,
        &[
            "MIME_BAD",
            "BROKEN_CONTENT_TYPE",
            "CTYPE_",
            "R_BAD_CTE",
            "MIME_HEADER_CTYPE_ONLY",
            "MIME_BASE64_TEXT_BOGUS",
            "MIME_MA_MISSING_",
            "MISSING_MIME_VERSION",
            "BOGUS_ENCRYPTED_AND_TEXT",
        ],
    ),
    (
        Class::BadHeader,
        &[
            "BROKEN_HEADERS",
            "FROM_INVALID",
            "MULTIPLE_FROM",
            "MULTIPLE_UNIQUE_HEADERS",
            "INVALID_",
            "MISSING_",
            "HEADER_",
        ],
    ),
];
/// rspamd's rule for an archive with a password.
const ENCRYPTED_RULE: &str = "MIME_ENCRYPTED_ARCHIVE";

/// One scanner's part of the findings.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer<T> {
    /// Its result.
    Result(T),
    /// The node has no such scanner.
    NotAsked,
    /// It is down, silent or talks nonsense.
    Away,
    /// It works, but breaks off on this message.
    Unscannable,
}

/// What the scans of a message found.
#[derive(Clone, Debug, PartialEq)]
pub struct Scans {
    /// rspamd's part.
    pub spam: Answer<Scored>,
    /// clamd's part.
    pub virus: Answer<Finding>,
    /// True for S/MIME and PGP.
    pub is_encrypted: bool,
    /// True for a part that clamd or the search for banned files passes over without a word.
    pub has_unopened_part: bool,
    /// The part of the score that the learned model gave.
    pub learned: f64,
    /// True if it has a file that the domain bans.
    pub has_banned_file: bool,
}

impl Scans {
    /// Returns the score.
    pub fn score(&self) -> Option<Score> {
        if let Answer::Result(scored) = &self.spam { Some(Score::of(scored.points)) } else { None }
    }

    /// Takes out the points for a pose, whose treatment the domain has chosen.
    pub fn discount_pose(&mut self) {
        if let Answer::Result(scored) = &mut self.spam {
            scored.remove(&RULES_ON_POSES);
        }
    }

    /// Returns the score without learned points.
    fn score_by_rules(&self) -> Option<Score> {
        if let Answer::Result(scored) = &self.spam {
            Some(Score::of(scored.points - self.learned))
        } else {
            None
        }
    }

    fn matched(&self) -> &[Rule] {
        if let Answer::Result(scored) = &self.spam { &scored.rules } else { &[] }
    }

    /// Returns the name of the virus.
    pub fn virus(&self) -> Option<&String> {
        if let Answer::Result(Finding::Virus(name)) = &self.virus { Some(name) } else { None }
    }

    /// Returns the names to store: the virus, `causes`, then the rules that added most.
    pub fn rules(&self, causes: impl Iterator<Item = Cause>) -> Vec<String> {
        let only = self.matched().len() == 1;
        let adding = self.matched().iter().filter(|rule| rule.points > 0.0 || only).map(|rule| &*rule.name);
        let causes = BTreeSet::from_iter(causes.chain(self.has_banned_file.then_some(Cause::BannedFile)));
        let names =
            self.virus().map(String::as_str).into_iter().chain(causes.into_iter().map(|it| it.rule()));
        names.chain(adding).take(RULES_MAX).map(String::from).collect()
    }

    /// True if a scanner gave no result.
    pub fn is_away(&self) -> bool {
        self.spam == Answer::Away || self.virus == Answer::Away
    }

    /// True if a working scanner fails on the message.
    pub fn is_unscannable(&self) -> bool {
        self.spam == Answer::Unscannable
            || matches!(self.virus, Answer::Unscannable | Answer::Result(Finding::Unparsable))
    }

    fn is_beyond_limits(&self) -> bool {
        self.virus == Answer::Result(Finding::BeyondLimits)
    }

    /// Returns why the scanners have not seen all of the message.
    pub fn unchecked(&self) -> Option<Unchecked> {
        let has_password = self.virus == Answer::Result(Finding::Encrypted)
            || self.matched().iter().any(|rule| rule.name == ENCRYPTED_RULE);
        let reasons = [
            (self.is_away(), Unchecked::FilterAway),
            (
                self.is_unscannable() || self.is_beyond_limits() || self.has_unopened_part,
                Unchecked::Unscannable,
            ),
            (self.is_encrypted || has_password, Unchecked::Encrypted),
        ];
        reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
    }

    fn class_of_score(&self) -> Class {
        let highest = self.matched().first().map_or("", |rule| &rule.name);
        let found =
            CLASSES_OF_RULES.iter().find(|(_, starts)| starts.iter().any(|it| highest.starts_with(it)));
        found.map_or(Class::Spam, |(class, _)| *class)
    }

    fn or_unchecked(&self, class: Class) -> Class {
        self.unchecked().map_or(class, |_| Class::Unchecked)
    }
}

/// What happens for a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It becomes pending.
    Deliver,
    /// It is quarantined.
    Quarantine,
    /// The client gets 550.
    Refuse,
}

impl Action {
    /// Returns its word in the log and the metrics.
    pub fn word(self) -> &'static str {
        ["deliver", "quarantine", "refuse"][self as usize]
    }
}

/// One recipient's settings, as they apply to this message.
#[derive(Clone, Debug)]
pub struct Wishes {
    /// The name of its mailbox.
    pub mailbox: String,
    /// True if it is a trap, so that all its mail is spam.
    pub is_trap: bool,
    /// True if an entry blocks the sender.
    pub is_blocked: bool,
    /// True if an entry allows the sender, and the message has shown that it is theirs.
    pub is_allowed: bool,
    /// The score from which mail is quarantined.
    pub quarantine_at: Score,
    /// The score from which mail is refused.
    pub refuse_at: Score,
    /// The way in which the sender poses as somebody whom its domain knows.
    pub pose: Option<Cause>,
    /// The treatment of impersonation.
    pub impersonation: Treatment,
    /// The treatment of this message as bulk mail; off if it is none.
    pub bulk: Treatment,
}

/// All that is the same for the recipients of a message.
pub struct Case<'a> {
    /// The findings.
    pub scans: &'a Scans,
    /// The domain's settings.
    pub settings: &'a DomainSettings,
    /// The author's policy, if the message fails DMARC.
    pub failed_policy: Option<Policy>,
    /// True if the quarantine can take the message.
    pub has_room: bool,
}

impl Case<'_> {
    /// Returns the row of the table that matches.
    pub fn wish(&self, wishes: &Wishes) -> (Class, Action) {
        let Case { scans, settings, .. } = self;
        let score = self.scans.score();
        // A sender that is refused by mistake must be able to report it (RFC 5321 §4.5.1).
        let refuse = if wishes.mailbox == "postmaster" { Action::Quarantine } else { Action::Refuse };
        let by_rules = scans.score_by_rules();
        let if_room = if self.has_room { Action::Quarantine } else { Action::Deliver };
        match (settings.dmarc, self.failed_policy) {
            _ if scans.virus().is_some() => match settings.viruses {
                VirusAction::Refuse => (Class::Virus, Action::Refuse),
                VirusAction::Quarantine => (Class::Virus, Action::Quarantine),
            },
            _ if wishes.is_trap => (Class::Spam, Action::Quarantine),
            _ if wishes.is_blocked => (Class::Blocked, refuse),
            _ if scans.has_banned_file => (Class::Banned, Action::Quarantine),
            _ if scans.is_unscannable() => (Class::Unscannable, Action::Quarantine),
            _ if wishes.is_allowed => (scans.or_unchecked(Class::Allowed), Action::Deliver),
            (DmarcAction::Follow, Some(Policy::Reject)) => (Class::Spoofed, refuse),
            (DmarcAction::Follow | DmarcAction::Quarantine, Some(Policy::Reject | Policy::Quarantine)) => {
                (Class::Spoofed, Action::Quarantine)
            }
            _ if wishes.pose.is_some_and(Cause::is_forgery) => (Class::Spoofed, Action::Quarantine),
            _ if wishes.pose.is_some() && wishes.impersonation == Treatment::Quarantine => {
                (Class::Impersonation, Action::Quarantine)
            }
            _ if by_rules >= Some(wishes.refuse_at) => (scans.class_of_score(), refuse),
            _ if score.min(by_rules) >= Some(wishes.quarantine_at) => {
                (scans.class_of_score(), Action::Quarantine)
            }
            _ if score >= Some(wishes.quarantine_at) && self.has_room => (Class::Spam, Action::Quarantine),
            _ if scans.is_beyond_limits() => (Class::BadMime, Action::Quarantine),
            _ if score >= Some(wishes.quarantine_at) => (Class::Spam, Action::Deliver),
            _ if wishes.pose.is_some() => (Class::Impersonation, Action::Deliver),
            _ if wishes.bulk == Treatment::Quarantine => (Class::Bulk, if_room),
            _ if wishes.bulk == Treatment::Mark => (Class::Bulk, Action::Deliver),
            _ => (scans.or_unchecked(Class::Clean), Action::Deliver),
        }
    }

    /// Returns class and action for each recipient. Either all are refused, or none.
    pub fn judge(&self, recipients: &[Wishes]) -> Vec<(Class, Action)> {
        let wished = Vec::from_iter(recipients.iter().map(|wishes| self.wish(wishes)));
        let is_on = self.settings.quarantine.0;
        let count = |action| wished.iter().filter(|it| it.1 == action).count();
        let keeps = is_on && self.has_room;
        let is_refused = count(Action::Refuse) == wished.len()
            || !keeps && (self.scans.virus().is_some() || self.scans.has_banned_file)
            || is_on && !self.has_room && count(Action::Deliver) == 0;
        let granted = wished.iter().map(|(class, wish)| match (class, wish) {
            _ if is_refused => (*class, Action::Refuse),
            (_, Action::Quarantine | Action::Refuse) if keeps => (*class, Action::Quarantine),
            (Class::Unscannable, _) => (Class::Unchecked, Action::Deliver),
            _ => (*class, Action::Deliver),
        });
        granted.collect()
    }

    /// Judges mail that the domain sends. It has no quarantine, and no header tells the result.
    ///
    /// A bounce quotes the mail that we may just have refused, so only a virus stops it.
    pub fn judge_outgoing(&self, is_bounce: bool) -> (Class, Action) {
        match self.scans {
            scans if scans.virus().is_some() => (Class::Virus, Action::Refuse),
            scans if !is_bounce && scans.score() >= Some(self.settings.refuse_at.0) => {
                (scans.class_of_score(), Action::Refuse)
            }
            scans => (scans.or_unchecked(Class::Clean), Action::Deliver),
        }
    }
}

#[cfg(test)]
mod tests;

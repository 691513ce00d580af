//! Pure. A domain's settings, declared once for the log, the command line, the API and the panel.
//!
//! A new setting is a line at the end of [`DomainSettings`], with the next tag. Its doc comment is
//! its help text, and the doc comments of its type's variants are the panel's choices.

use bincode::{Decode, Encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::keeping::Keeping;
use super::named_setting::{NamedSetting, NamedValues, quoted, settings};
use super::quarantine::options::{Days, IfAway, Profile, QuarantineAt, RefuseAt, UsuallyOn, VirusAction};
use super::quarantine::protection::{BannedExtensions, Treatment};
use super::route_options::{AddressFamily, Protocol, RouteLimits, TlsMin, TlsPolicy};
use super::tagged::{Tag, Tags};
use super::tls_partners::TlsPartners;

/// The tag of `filter`. Members that know it also know [`DmarcAction::Quarantine`].
pub const FILTER_TAG: Tag = Tag(16);
/// The last tag of the settings that [`DomainSettings::with_protection`] changes, or that came with them.
pub const PROTECTION_TAG: Tag = Tag(32);
/// The tag of an envelope's `bounces`. Members that know it also know those up to 1017, and keep by default.
pub const BOUNCES_TAG: Tag = Tag(1014);
/// The tag of `tls_partners`.
pub const PARTNERS_TAG: Tag = Tag(35);

settings! {
    /// A domain's route, and all other settings that decide about its mail.
    pub struct DomainSettings {
        /// Hosts with ports, tried in order; empty for the domain's MX.
        1 hosts: Vec<(String, u16)>,
        /// TLS policy towards the hosts.
        2 tls: TlsPolicy,
        /// The oldest TLS version that is used.
        3 tls_min: TlsMin,
        /// Queue lifetime in milliseconds, overriding the node file.
        4 lifetime_ms: Option<u64>,
        /// SHA-256 digests of accepted host keys (SubjectPublicKeyInfo), replacing WebPKI under
        /// [`TlsPolicy::Verify`].
        5 pins: Vec<[u8; 32]>,
        /// Protocol of the hosts.
        6 protocol: Protocol,
        /// Greylists untrusted clients (RFC 6647).
        7 greylist: bool,
        /// Limits on delivery.
        8 limits: RouteLimits,
        /// True if a customer named the hosts, which must then pass the guard on addresses and ports.
        9 guarded: bool;
        /// The character that begins a subaddress. Mail to a subaddress is accepted if the mailbox
        /// before that character is listed. Choose what the domain's mail server uses.
        10 subaddress_delimiter: Delimiter => Some("Subaddress delimiter"),
        /// Lets mail wait while the hosts refuse even addresses that they took before, and doubts
        /// their "unknown user" until they take other mail. The panel's domains always wait.
        11 wait_if_refused: Keeping => None,
        /// The IP versions by which the hosts are reached. With auto, the configuration file decides.
        12 address_family: AddressFamily => None,
        /// Presents the configured client certificate to the hosts. Needs named hosts and
        /// mandatory TLS.
        13 client_certificate: bool => None,
        /// The checks of SPF, DKIM and DMARC for incoming mail, whose results go into the field
        /// Authentication-Results. Google's servers rely on their gateway to stop forged mail.
        14 dmarc: DmarcAction => Some("Forged senders"),
        /// Refuses senders that do not encrypt. Their mail is returned to them, and you never see
        /// it. Some printers, scanners and old laboratory systems cannot encrypt.
        15 require_sender_tls: bool => Some("Require TLS of senders"),
        /// Scans incoming and outgoing mail for spam and viruses. Turning it on also turns on the
        /// recommended protections. Turning it off also ends greylisting.
        16 filter: bool => None,
        /// The instance of rspamd that scores the mail.
        17 filter_profile: Profile => None,
        /// Quarantines suspicious mail. Without it such mail is delivered with its class in a
        /// header field, and viruses are refused.
        18 quarantine: UsuallyOn => None,
        /// The days after which quarantined mail is erased, from 1 to 90. A shorter time applies
        /// only to new mail.
        19 quarantine_days: Days => None,
        /// The score from which mail is quarantined.
        20 quarantine_at: QuarantineAt => None,
        /// The score from which mail is refused.
        21 refuse_at: RefuseAt => None,
        /// The treatment of mail with a virus.
        22 viruses: VirusAction => None,
        /// The treatment of mail while a scanner gives no answer.
        23 if_away: IfAway => None,
        /// Marks encrypted mail as UNCHECKED in a header field.
        24 unchecked_header: UsuallyOn => None,
        /// The way in which we find out whether a recipient exists.
        25 recipient_check: RecipientCheck => Some("Recipient check"),
        /// An address of the domain that always exists, other than postmaster. The server's refusals
        /// count only while it accepts this one.
        26 control_address: Option<String> => Some("Control address"),
        /// The domain whose destination server, recipient list and settings this one follows.
        /// Addresses are not rewritten, so the mail server must know both. An empty value ends that.
        27 alias_of: Option<String> => Some("Alias of"),
        /// Adds the points of the learned model to the score. They never refuse mail.
        28 learned: bool => None,
        /// The treatment of mail with a protected name, or from a look-alike of a known domain.
        /// Unless this is off, mail that poses as the service's own is quarantined.
        29 impersonation: Treatment => None,
        /// The files whose mail is quarantined for administrators, whatever its sender and score.
        /// Besides extensions it takes `macros` and `encrypted-archive`. With `null`, a program adds 9 points.
        30 banned_extensions: Option<BannedExtensions> => None,
        /// The treatment of newsletters and advertising from proven senders.
        31 bulk: Treatment => None,
        /// Quarantines mail from outside that claims one of your own domains without
        /// SPF or DKIM, whatever their DMARC policy says.
        32 protect_own_domains: bool => None,
        /// Keeps the mail that the domain's server rejects, except for unknown recipients, until
        /// somebody has it delivered again. It is returned at the end of its lifetime.
        33 keep_rejected: Keeping => Some("Keep rejected mail"),
        /// Lets the domain's own people read its waiting mail in the panel. Nobody else can.
        34 read_waiting: bool => Some("Read waiting mail"),
        /// The domains whose mail is always encrypted, with their subdomains. Their plaintext is deferred,
        /// as are all plaintext bounces. This domain's mail to them waits for TLS with a valid certificate.
        35 tls_partners: TlsPartners => Some("TLS partners"),
    }
}

/// The way to find out whether a recipient exists. The order of variants is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecipientCheck {
    /// Look in the list of mailboxes
    #[default]
    List,
    /// Ask the mail server, and accept the mail if it gives no answer
    Ask,
    /// Look in the list, and ask the mail server about addresses that are not in it
    ListThenAsk,
}

/// The characters that begin a subaddress (RFC 5233). The order of variants is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
pub enum Delimiter {
    /// Plus, as in ann+news
    #[default]
    #[serde(rename = "+")]
    Plus,
    /// Hyphen, as in ann-news
    #[serde(rename = "-")]
    Hyphen,
    /// Both
    #[serde(rename = "+-", alias = "-+", alias = "both")]
    Both,
}

/// The treatment of mail that fails DMARC. The order of variants is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DmarcAction {
    /// Automatic: record the results
    #[default]
    Auto,
    /// Check nothing
    Off,
    /// Record the results, and pass all mail on
    Record,
    /// Refuse or quarantine forged mail, as its author's domain asks; this also refuses some mailing lists
    Follow,
    /// Quarantine forged mail, and never refuse it; recommended, and needs the filter
    Quarantine,
}

impl Delimiter {
    /// Returns the characters.
    pub fn characters(self) -> &'static [char] {
        match self {
            Delimiter::Plus => &['+'],
            Delimiter::Hyphen => &['-'],
            Delimiter::Both => &['+', '-'],
        }
    }
}

impl DomainSettings {
    /// Finds a named setting.
    ///
    /// # Errors
    /// If this version has none of that name.
    pub fn named(name: &str) -> Result<&'static NamedSetting<DomainSettings>, String> {
        let found = Self::NAMED.iter().find(|setting| setting.name == name);
        found.ok_or_else(|| format!("{} is no setting of this version", quoted(name)))
    }

    /// Lists the named settings that differ from their defaults.
    pub fn changed(&self) -> impl Iterator<Item = &'static NamedSetting<DomainSettings>> {
        Self::NAMED.iter().filter(|setting| self.tags().any(|tag| tag == setting.tag))
    }

    /// Returns their values.
    pub fn named_values(&self) -> NamedValues {
        self.changed().map(|setting| (setting.name.into(), setting.get(self))).collect()
    }

    /// Returns their tags, which all members must know. Feature levels cover the other fields.
    pub fn required_tags(&self) -> Tags {
        let of_variant = (self.dmarc == DmarcAction::Quarantine).then_some(FILTER_TAG);
        // Earlier versions would drop a stored `false`, which was their default.
        let of_refusal =
            (!self.keep_rejected.is_on() || !self.wait_if_refused.is_on()).then_some(BOUNCES_TAG);
        self.changed().map(|setting| setting.tag).chain(of_variant).chain(of_refusal).collect()
    }

    /// True if the route called `name` keeps rejected mail. Under `*`, an MX is a stranger's server.
    pub fn keeps_rejected(&self, name: &str) -> bool {
        self.keep_rejected.0.unwrap_or(name != "*" || !self.hosts.is_empty())
    }

    /// True if a setting that only the filter reads differs from `before`, and from its default.
    pub fn changes_filter_option(&self, before: Option<&DomainSettings>) -> bool {
        let is_of_filter = |tag: Tag| matches!(tag.0, 17..=24 | 28..=32);
        let is_new = |it: &NamedSetting<Self>| before.is_none_or(|before| it.get(before) != it.get(self));
        self.changed().any(|it| is_of_filter(it.tag) && is_new(it))
    }

    /// Makes a domain whose filter was just turned off a pass-through: nothing delays its mail or keeps it back.
    pub fn follow_filter_switch(&mut self, before: &DomainSettings) {
        if before.filter && !self.filter {
            self.greylist = false;
            if self.dmarc == DmarcAction::Quarantine {
                self.dmarc = DmarcAction::Record;
            }
        }
    }

    /// Returns these settings with the recommended protection wherever they have none.
    pub fn with_protection(&self) -> DomainSettings {
        let marked = |own| if own == Treatment::Off { Treatment::Mark } else { own };
        DomainSettings {
            dmarc: if self.dmarc == DmarcAction::Follow { self.dmarc } else { DmarcAction::Quarantine },
            learned: true,
            impersonation: marked(self.impersonation),
            banned_extensions: self
                .banned_extensions
                .clone()
                .or_else(|| Some(BannedExtensions::recommended())),
            bulk: marked(self.bulk),
            ..self.clone()
        }
    }

    /// True if a protection is on that goes by the results of SPF and DKIM.
    pub fn needs_sender_checks(&self) -> bool {
        self.filter && (self.protect_own_domains || [self.impersonation, self.bulk] != [Treatment::Off; 2])
    }

    /// Returns the settings from which a request that turns the filter on begins.
    pub fn before_filter_is_on(&self, known: &Tags) -> DomainSettings {
        if self.filter || !known.contains(&PROTECTION_TAG) {
            return self.clone();
        }
        let protected = self.with_protection();
        DomainSettings {
            dmarc: if self.dmarc == DmarcAction::Off { self.dmarc } else { protected.dmarc },
            ..protected
        }
    }

    /// Returns the name of a setting of the filter that contradicts another, with the remedy.
    pub fn filter_contradiction(&self) -> Option<(&'static str, &'static str)> {
        if self.quarantine_at.0 > self.refuse_at.0 {
            return Some(("quarantine_at", "must not be above the score from which mail is refused"));
        }
        let is_idle = self.dmarc == DmarcAction::Quarantine && !self.filter;
        is_idle.then_some(("dmarc", "can quarantine only while the filter is on"))
    }

    /// Returns the settings of an alias of `main`, which has these.
    pub fn for_alias_of(&self, main: &str) -> DomainSettings {
        DomainSettings { alias_of: Some(main.into()), ..self.clone() }
    }

    /// Changes the named settings that `values` has.
    ///
    /// # Errors
    /// If a name is unknown or a value does not fit. The text names the setting.
    pub fn set_named(&mut self, values: &NamedValues) -> Result<(), String> {
        values.iter().try_for_each(|(name, value)| {
            Self::named(name)?.set(self, value).map_err(|why| format!("{name} {why}"))
        })
    }
}

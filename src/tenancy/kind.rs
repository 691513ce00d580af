//! Pure. The kinds of records, and whether each is backed up. A kind is the first segment of a key.
//!
//! Limits' counters, sessions and whatever describes queued mail are left out. A restored session
//! or login link could be one that has ended since.

/// Defines `Kind` from lines of `Variant "segment" saved`, or `unsaved`. No other word compiles.
macro_rules! kinds {
    (@saved) => { true };
    (@unsaved) => { false };
    ($($variant:ident $segment:literal $backup:ident,)+) => {
        /// A kind of record.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $(#[doc = concat!("The records under `", $segment, "/`.")] $variant,)+
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$variant),+];

            /// Returns the kind of the record `key`; `None` for one of a newer version.
            pub fn of(key: &str) -> Option<Kind> {
                match key.split('/').next()? {
                    $($segment => Some(Kind::$variant),)+
                    _ => None,
                }
            }

            /// Returns the key, or the beginning of keys, that continues with `rest`.
            pub fn key(self, rest: &str) -> String {
                match self {
                    $(Kind::$variant => format!("{}/{rest}", $segment),)+
                }
            }
        }

        /// True if the record `key` is backed up. One of a newer version's kind always is.
        pub fn is_backed_up(key: &str) -> bool {
            match key.split('/').next() {
                $(Some($segment) => kinds!(@$backup),)+
                _ => true,
            }
        }
    };
}

kinds! {
    Activity "activity" saved,
    ActivityBlock "activity-block" saved,
    Address "address" saved,
    Addresses "addresses" saved,
    Allowance "allowance" unsaved,
    ApiKey "key" saved,
    Archiving "archiving" unsaved,
    Awaited "awaited" unsaved,
    Backup "backup" unsaved,
    Beginning "beginning" saved,
    Conflict "conflict" unsaved,
    Contacts "contacts" saved,
    Counts "counts" saved,
    CountsSerial "counts-serial" unsaved,
    Credential "credential" saved,
    CredentialIndex "credential-index" saved,
    Customer "customer" saved,
    CustomerIndex "customer-index" saved,
    Decision "decision" unsaved,
    DecisionBell "decision-bell" unsaved,
    Delivery "delivery" unsaved,
    DeliveryAlarm "delivery-alarm" unsaved,
    DeliveryRetry "delivery-retry" unsaved,
    Digest "digest" unsaved,
    Directory "directory" saved,
    DirectoryRuns "directory-runs" unsaved,
    Dkim "dkim" saved,
    Domain "domain" saved,
    Drill "drill" saved,
    Egress "egress" saved,
    Feed "feed" saved,
    FeedResult "feed-result" unsaved,
    Filter "filter" saved,
    FilterRemoval "filter-removal" saved,
    FormerDomain "former-domain" saved,
    FormerHolder "former-holder" saved,
    Guard "guard" unsaved,
    Heard "heard" unsaved,
    Invitation "invitation" saved,
    InvitationBounce "invitation-bounce" saved,
    KeyRealm "key-realm" saved,
    KeyUse "key-use" saved,
    ListChange "list-change" unsaved,
    LogStore "log-store" saved,
    LoginLink "login-link" unsaved,
    Mailbox "mailbox" saved,
    Model "model" saved,
    Notification "notification" unsaved,
    Outage "outage" unsaved,
    Outbox "outbox" unsaved,
    Owner "owner" saved,
    PasswordLink "password-link" unsaved,
    Pause "pause" saved,
    Person "person" saved,
    PlansTold "plans-told" saved,
    Postmaster "postmaster" unsaved,
    Protected "protected" saved,
    RejectionsTold "rejections-told" unsaved,
    RelayAllowance "relay-allowance" unsaved,
    RelayCheck "relay-check" saved,
    Request "request" unsaved,
    Reseller "reseller" saved,
    ResellerLogo "reseller-logo" saved,
    Retention "retention" saved,
    Secret "secret" saved,
    Sender "sender" saved,
    Sending "sending" saved,
    SendingCheck "sending-check" unsaved,
    SendingLimits "sending-limits" saved,
    SendingRemoval "sending-removal" unsaved,
    SentForms "sent-forms" unsaved,
    Session "session" unsaved,
    Sso "sso" saved,
    SsoAttempt "sso-attempt" unsaved,
    SsoLogin "sso-login" saved,
    Statements "statements" saved,
    Suspended "suspended" saved,
    Suspension "suspension" saved,
    TestMail "test-mail" unsaved,
    TestMailWay "test-mail-way" unsaved,
    TlsHeld "tls-held" saved,
    TlsHost "tls-host" unsaved,
    Undelivered "undelivered" unsaved,
    UpgradeHold "upgrade-hold" unsaved,
    Webhook "webhook" unsaved,
    WebhookResult "webhook-result" unsaved,
}

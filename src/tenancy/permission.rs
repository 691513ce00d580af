//! Pure. Permissions, roles, and the matrix that joins them.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A set of permissions.
pub type Permissions = BTreeSet<Permission>;

/// How much of a customer's mail something shows. Each shows all that those before it do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Detail {
    /// Who writes to whom.
    Envelope,
    /// The subject.
    Subject,
    /// The text.
    Content,
}

/// A cell of the matrix.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cell {
    /// Yes.
    Y,
    /// No.
    N,
    /// With the customer's consent.
    C,
}

macro_rules! matrix {
    ($($name:ident $word:literal [$($cell:ident)*] $label:literal,)*) => {
        /// One right. It counts only within the holder's customer and domains.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        pub enum Permission {
            $(#[doc = $label] #[serde(rename = $word)] $name,)*
        }

        impl Permission {
            /// All permissions.
            pub const ALL: &[Permission] = &[$(Permission::$name),*];
        }

        const MATRIX: &[(&str, &str, [Cell; 8])] = &[$(($word, $label, [$(Cell::$cell),*])),*];
    };
}

// Columns: mailbox user, quarantine manager, domain admin, customer admin, support, superuser,
// technician, reseller admin.
matrix! {
    QuarantineView       "quarantine_view"        [Y Y Y Y C Y Y Y] "View quarantined mail",
    QuarantineRead       "quarantine_read"        [Y Y Y Y C C C C] "Read quarantined mail",
    QuarantineRecover    "quarantine_recover"     [Y Y Y Y N Y Y Y] "Release quarantined mail",
    VirusRecover         "virus_recover"          [N N Y Y N Y Y Y] "Release mail with viruses",
    SendersChange        "senders_change"         [Y Y Y Y N Y Y Y] "Allow and block senders",
    MailboxFilterChange  "mailbox_filter_change"  [Y N Y Y N Y Y Y] "Change a mailbox's filter settings",
    FilterView           "filter_view"            [N N Y Y Y Y Y Y] "View a domain's filter settings",
    FilterChange         "filter_change"          [N N Y Y N Y Y Y] "Change a domain's filter settings",
    LogsView             "logs_view"              [Y N Y Y C Y Y Y] "Search the log, and list waiting mail",
    DomainView           "domain_view"            [N N Y Y Y Y Y Y] "View domains and their checks",
    DomainChange         "domain_change"          [N N Y Y N Y Y Y] "Verify domains and change their settings",
    DomainsManage        "domains_manage"         [N N N Y N Y Y Y] "Add and remove domains",
    RouteView            "route_view"             [N N Y Y Y Y Y Y] "View the destination server",
    RouteChange          "route_change"           [N N Y Y N Y Y Y] "Change and test the destination server",
    MailboxesView        "mailboxes_view"         [N N Y Y Y Y Y Y] "View mailboxes",
    MailboxesChange      "mailboxes_change"       [N N Y Y N Y Y Y] "Change mailboxes",
    SendingView          "sending_view"           [N N Y Y Y Y Y Y] "View outgoing mail's setup and usage",
    SendingChange        "sending_change"         [N N Y Y N Y Y Y] "Manage credentials, DKIM keys and senders",
    ActivityView         "activity_view"          [N N Y Y C Y Y Y] "View the activity",
    PeopleManage         "people_manage"          [N N N Y N Y Y Y] "Manage people",
    KeysManage           "keys_manage"            [N N N Y N Y Y Y] "Manage API keys",
    SettingsView         "settings_view"          [N N N Y Y Y Y Y] "View the customer's settings",
    SettingsChange       "settings_change"        [N N N Y N Y Y Y] "Change the customer's settings",
    CustomersView        "customers_view"         [N N N N Y Y Y Y] "List customers",
    CustomersManage      "customers_manage"       [N N N N N Y N N] "Create, restrict and remove customers",
    ClusterView          "cluster_view"           [N N N N Y Y N N] "View the cluster",
    EgressPlan           "egress_plan"            [N N N N N Y N N] "Announce and withdraw planned addresses",
    CustomersCreate      "customers_create"       [N N N N N N Y Y] "Create customers for a reseller",
}

impl Permission {
    /// Returns the name in the API and in forms.
    pub fn word(self) -> &'static str {
        MATRIX[self as usize].0
    }

    /// Returns the name for people.
    pub fn label(self) -> &'static str {
        MATRIX[self as usize].1
    }

    /// Reads a [`Permission::word`].
    pub fn parse(word: &str) -> Option<Permission> {
        Self::ALL.iter().copied().find(|permission| permission.word() == word)
    }

    /// Returns what it shows of mail.
    pub fn detail(self) -> Option<Detail> {
        match self {
            Permission::LogsView | Permission::SendersChange => Some(Detail::Envelope),
            Permission::QuarantineView | Permission::QuarantineRecover | Permission::VirusRecover => {
                Some(Detail::Subject)
            }
            Permission::QuarantineRead => Some(Detail::Content),
            _ => None,
        }
    }

    /// True for the permissions of sending, which a node below that feature level cannot read.
    pub fn is_of_sending(self) -> bool {
        matches!(self, Permission::SendingView | Permission::SendingChange)
    }

    /// True if a key needs the permission to handle people whose role has it.
    ///
    /// The set is fixed, so that a new permission takes no right from an existing key.
    pub fn guards_roles(self) -> bool {
        (Permission::DomainView..=Permission::EgressPlan).contains(&self) && !self.is_of_sending()
    }

    /// True for the permissions with which a key could give its holder new access.
    pub fn grants_access(self) -> bool {
        matches!(self, Permission::PeopleManage | Permission::KeysManage)
    }

    /// True if the permission reaches beyond single domains. A limit to some domains removes it.
    pub fn needs_all_domains(self) -> bool {
        self == Permission::DomainsManage || self >= Permission::PeopleManage
    }
}

/// A named set of permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The owner of one mailbox, who logs in by a link.
    MailboxUser,
    /// Looks after the quarantine of some domains.
    QuarantineManager,
    /// Runs some domains of a customer.
    DomainAdmin,
    /// Runs a customer.
    CustomerAdmin,
    /// Staff who can view, but change nothing.
    Support,
    /// Staff who run the service.
    Superuser,
    /// Runs all or some of a reseller's customers.
    Technician,
    /// Runs a reseller and all its customers.
    ResellerAdmin,
}

impl Role {
    /// All roles, in the order of the matrix's columns.
    pub const ALL: [Role; 8] = [
        Role::MailboxUser,
        Role::QuarantineManager,
        Role::DomainAdmin,
        Role::CustomerAdmin,
        Role::Support,
        Role::Superuser,
        Role::Technician,
        Role::ResellerAdmin,
    ];

    fn names(self) -> (&'static str, &'static str) {
        match self {
            Role::MailboxUser => ("mailbox_user", "Mailbox user"),
            Role::QuarantineManager => ("quarantine_manager", "Quarantine manager"),
            Role::DomainAdmin => ("domain_admin", "Domain administrator"),
            Role::CustomerAdmin => ("customer_admin", "Administrator"),
            Role::Support => ("support", "Support"),
            Role::Superuser => ("superuser", "Superuser"),
            Role::Technician => ("technician", "Technician"),
            Role::ResellerAdmin => ("reseller_admin", "Reseller administrator"),
        }
    }

    /// Returns the name in the API and in forms.
    pub fn word(self) -> &'static str {
        self.names().0
    }

    /// Returns the name for people.
    pub fn label(self) -> &'static str {
        self.names().1
    }

    /// Reads a [`Role::word`].
    pub fn parse(word: &str) -> Option<Role> {
        Self::ALL.into_iter().find(|role| role.word() == word)
    }

    /// True for the roles of staff.
    pub fn is_staff(self) -> bool {
        matches!(self, Role::Support | Role::Superuser)
    }

    /// True for the roles of a reseller's people.
    pub fn is_of_reseller(self) -> bool {
        matches!(self, Role::Technician | Role::ResellerAdmin)
    }

    /// True for the role that runs its own realm, which always keeps one holder.
    pub fn runs_realm(self) -> bool {
        matches!(self, Role::CustomerAdmin | Role::Superuser | Role::ResellerAdmin)
    }

    /// True if the role counts only in the domains that are named with it.
    pub fn is_per_domain(self) -> bool {
        matches!(self, Role::MailboxUser | Role::QuarantineManager | Role::DomainAdmin)
    }

    fn cell(self, permission: Permission) -> Cell {
        MATRIX[permission as usize].2[self as usize]
    }

    /// Returns the role's permissions, including those that need a customer's consent.
    pub fn permissions(self) -> Permissions {
        Permission::ALL.iter().copied().filter(|permission| self.cell(*permission) != Cell::N).collect()
    }

    /// True if the role has `permission` only while the customer allows it.
    pub fn needs_consent(self, permission: Permission) -> bool {
        self.cell(permission) == Cell::C
    }
}

//! Pure. A directory and its source. The types have no `Debug`, because they hold secrets.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::import::attributes::ADDRESS_ATTRIBUTES;
use crate::kind::Kind;
use crate::maker::Maker;
use crate::{CustomerId, DirectoryId, Key, Prefix, Timestamp, Transaction};

/// Most directories of one customer.
pub const DIRECTORIES_MAX: usize = 20;

/// A directory of a customer.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Directory {
    /// The customer.
    pub customer: CustomerId,
    /// The id.
    pub id: DirectoryId,
    /// The name for people.
    pub name: String,
    /// Rises with each change of the settings, which discards a run that is under way.
    pub revision: u64,
    /// The time of that change.
    pub changed_at: Timestamp,
    /// The one who has made that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maker: Option<Maker>,
    /// Scheduled runs in a day, from 1 to 24.
    pub runs_per_day: u8,
    /// The source.
    pub source: Source,
}

/// The kind of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryKind {
    /// Active Directory, or Samba.
    ActiveDirectory,
    /// Another LDAP server.
    Ldap,
    /// Microsoft 365, by Microsoft Graph.
    #[serde(rename = "microsoft_365")]
    Microsoft365,
}

impl DirectoryKind {
    /// Returns the name for people.
    pub fn label(self) -> &'static str {
        match self {
            DirectoryKind::ActiveDirectory => "Active Directory",
            DirectoryKind::Ldap => "LDAP",
            DirectoryKind::Microsoft365 => "Microsoft 365",
        }
    }
}

/// The place from which addresses are read.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// An LDAP server.
    Ldap(Ldap),
    /// Microsoft Graph.
    Graph(Graph),
}

/// An LDAP server and the search on it.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Ldap {
    /// True for Active Directory.
    pub is_active_directory: bool,
    /// The server's name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// True for StartTLS, false for TLS from the first byte.
    pub starts_tls: bool,
    /// The SHA-256 of the server's key in hexadecimal; empty to check its certificate.
    pub pin: String,
    /// The customer's own authorities in PEM, or nothing.
    pub authority: String,
    /// The name in the server's certificate; empty if that is `host`.
    #[serde(default)]
    pub certificate_name: String,
    /// The account.
    pub bind_dn: String,
    /// Its password, never empty.
    pub password: String,
    /// The root of the search.
    pub base_dn: String,
    /// The filter; empty for all entries with one of the attributes.
    pub filter: String,
    /// The attributes that hold addresses.
    pub attributes: Vec<String>,
}

impl Ldap {
    /// Returns the stored list that stands for the usual attributes. Older versions read just these.
    pub fn usual_attributes(&self) -> &'static [&'static str] {
        if self.is_active_directory {
            &["mail", "proxyAddresses"]
        } else {
            &["mail", "mailLocalAddress", "mailAlternateAddress"]
        }
    }

    /// Returns the attributes to read.
    pub fn attributes_to_read(&self) -> Vec<String> {
        if self.attributes == self.usual_attributes() {
            ADDRESS_ATTRIBUTES.map(String::from).into()
        } else {
            self.attributes.clone()
        }
    }

    /// Returns the server's URL.
    pub fn url(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        format!("{}://{host}:{}", if self.starts_tls { "ldap" } else { "ldaps" }, self.port)
    }
}

/// An application in a customer's tenant.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Graph {
    /// The cloud.
    pub cloud: GraphCloud,
    /// The tenant's id or domain.
    pub tenant: String,
    /// The application's id.
    pub client_id: String,
    /// Our key; during a renewal, the new one and then the old one.
    pub keys: Vec<GraphKey>,
    /// True once contacts were read. A run without them would then remove them.
    #[serde(default)]
    pub reads_contacts: bool,
}

/// A key with which we prove to be the application.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct GraphKey {
    /// The RSA key in PEM.
    pub private: String,
    /// Its certificate in PEM.
    pub certificate: String,
    /// The certificate's end.
    pub expires_at: Timestamp,
}

/// One of Microsoft's clouds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GraphCloud {
    /// The global cloud, which also has GCC.
    #[default]
    Global,
    /// GCC High.
    GccHigh,
    /// DoD.
    Dod,
}

impl GraphCloud {
    /// Returns the host that issues tokens, and that of Graph.
    pub fn hosts(self) -> [&'static str; 2] {
        match self {
            GraphCloud::Global => ["login.microsoftonline.com", "graph.microsoft.com"],
            GraphCloud::GccHigh => ["login.microsoftonline.us", "graph.microsoft.us"],
            GraphCloud::Dod => ["login.microsoftonline.us", "dod-graph.microsoft.us"],
        }
    }
}

impl Source {
    /// Returns its kind.
    pub fn kind(&self) -> DirectoryKind {
        match self {
            Source::Ldap(ldap) if ldap.is_active_directory => DirectoryKind::ActiveDirectory,
            Source::Ldap(_) => DirectoryKind::Ldap,
            Source::Graph(_) => DirectoryKind::Microsoft365,
        }
    }

    /// Names the server or tenant.
    pub fn place(&self) -> String {
        match self {
            Source::Ldap(ldap) => ldap.url(),
            Source::Graph(graph) => graph.tenant.clone(),
        }
    }
}

impl Directory {
    /// Returns the list of all directories, by `CUSTOMER/ID`.
    pub fn all() -> Prefix<Directory> {
        Prefix::new(Kind::Directory, "")
    }

    /// Returns the list of a customer's directories, by id.
    pub fn prefix(customer: &CustomerId) -> Prefix<Directory> {
        Prefix::new(Kind::Directory, &format!("{customer}/"))
    }

    /// Returns its key.
    pub fn key(&self) -> Key<Directory> {
        Self::prefix(&self.customer).key(self.id.as_str())
    }

    /// Returns the path of its page.
    pub fn path(&self) -> String {
        format!("/customers/{}/directories/{}", self.customer, self.id)
    }

    /// Deletes all directories of a customer that has no domains left.
    pub fn erase(tx: &mut Transaction<'_>, customer: &CustomerId) {
        tx.guard(&Self::prefix(customer));
        for kind in [Kind::Directory, Kind::DirectoryRuns] {
            tx.delete_under(&kind.key(&format!("{customer}/")));
        }
    }
}

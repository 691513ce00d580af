//! Pure. Browser sessions. They are records, so every node serves them and an end counts at once.
//!
//! A cookie is `HOLDER.SECRET`, and its record is `session/HOLDER/HASH`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::error::ServiceResult;
use super::ids::CustomerId;
use super::kind::Kind;
use super::person::PersonRef;
use super::record::{Key, Prefix};
use super::secret;
use super::timestamp::Timestamp;
use super::transaction::Transaction;

/// Lifetime of a session.
pub const SESSION_S: u64 = 12 * 3600;
/// Most sessions of one subject. A further login ends the oldest.
pub const SESSIONS_MAX: usize = 20;

/// The one who is logged in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// A person with an account.
    Person(PersonRef),
    /// The user of a mailbox.
    Mailbox {
        /// The owner of the domain.
        customer: CustomerId,
        /// The mailbox's whole address.
        address: String,
    },
}

impl Subject {
    fn holder(&self) -> String {
        match self {
            Subject::Person(person) => person.id.to_string(),
            Subject::Mailbox { customer, address } => {
                secret::hash(&format!("{customer}/{address}"))[..32].into()
            }
        }
    }

    /// Returns the list of the subject's sessions, by id.
    pub fn sessions(&self) -> Prefix<Session> {
        Prefix::new(Kind::Session, &format!("{}/", self.holder()))
    }
}

/// A session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The hash of the cookie's secret.
    pub id: String,
    /// The one who is logged in.
    pub subject: Subject,
    /// The address from which they logged in.
    pub client: IpAddr,
    /// The time of the login.
    pub created_at: Timestamp,
    /// The end of the session.
    pub expires_at: Timestamp,
}

impl Session {
    /// Returns the key of the session.
    pub fn key(&self) -> Key<Session> {
        self.subject.sessions().key(&self.id)
    }

    /// Returns the key to which a cookie leads.
    pub fn key_of_cookie(cookie: &str) -> Key<Session> {
        let (holder, secret) = cookie.split_once('.').unwrap_or_default();
        Key::new(Kind::Session, &format!("{holder}/{}", secret::hash(secret)))
    }
}

/// Begins a session. Returns the value of its cookie.
pub fn begin(tx: &mut Transaction<'_>, subject: &Subject, client: IpAddr) -> ServiceResult<String> {
    tx.guard(&subject.sessions());
    let open = tx.all(&subject.sessions())?;
    if let Some(oldest) =
        open.iter().min_by_key(|open| open.created_at).filter(|_| open.len() >= SESSIONS_MAX)
    {
        tx.delete(&oldest.key());
    }
    let token = tx.new_token();
    let session = Session {
        id: secret::hash(&token),
        subject: subject.clone(),
        client,
        created_at: tx.now(),
        expires_at: tx.now().plus(SESSION_S),
    };
    tx.put_until(&session.key(), &session, session.expires_at)?;
    Ok(format!("{}.{token}", subject.holder()))
}

/// Ends all sessions of `subject`, except the one with the id `keep`.
pub fn end_all(tx: &mut Transaction<'_>, subject: &Subject, keep: Option<&str>) {
    let sessions = subject.sessions();
    tx.guard(&sessions);
    for id in tx.names(&sessions).iter().filter(|id| Some(id.as_str()) != keep) {
        tx.delete(&sessions.key(id));
    }
}

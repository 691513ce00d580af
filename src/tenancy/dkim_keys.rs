//! Pure. The DKIM keys of one domain, and the states through which each passes.
//!
//! | state | next | when |
//! | --- | --- | --- |
//! | pending | active | its record is found, and no key is active |
//! | pending | active | its record has been found for an hour |
//! | active | retired | its successor becomes active |
//! | pending, active, retired | revoked | an operator or administrator says so |
//! | retired, revoked | forgotten | 37 days have passed |
//!
//! At most one key is pending and one active. Only these two keep their private halves.

use holdfast_core::queue::Queue;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::error::ServiceResult;
use super::ids::CustomerId;
use super::kind::Kind;
use super::record::Key;
use super::timestamp::Timestamp;
use super::view::View;

/// Time for which a successor's record is visible first, because resolvers remember its absence.
const SUCCESSION_S: u64 = 3600;
/// Time for which a retired key's record is needed, because signed mail may still wait.
pub const RETIRED_S: u64 = 37 * 86_400;
/// Time for which a customer's mail is still signed and sent after its key's record has gone.
const MISSING_S: u64 = 3 * 86_400;
/// Most keys of a domain in all states.
pub const KEYS_MAX: usize = 12;
/// Most domains of the operator that have keys.
pub const OPERATOR_DOMAINS_MAX: usize = 1000;
/// The beginning of the records of those domains.
const OPERATOR_PREFIX: &str = "dkim/operator/";

/// The state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DkimState")]
#[serde(rename_all = "snake_case")]
pub enum KeyState {
    /// It waits for its record in DNS.
    Pending,
    /// It signs.
    Active,
    /// It signs no more, and its record must stay.
    Retired,
    /// It signs no more, and its record must go.
    Revoked,
}

/// A private key, encrypted by a key of `[authentication] key_file`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The id of the wrapping key.
    pub key_id: u32,
    /// The encrypted PKCS #8, in base64.
    pub encrypted: String,
}

/// One key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DkimKey {
    /// The first label of its record's name.
    pub selector: String,
    /// The public half, as `p=` holds it.
    pub public_key: String,
    /// The private half, while the key is pending or active.
    pub private_key: Option<WrappedKey>,
    /// The state.
    pub state: KeyState,
    /// The time at which it entered that state.
    pub since: Timestamp,
    /// The time from which a pending key's record was found without a break.
    pub found_since: Option<Timestamp>,
    /// The time from which an active key's record was missing without a break.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_since: Option<Timestamp>,
}

impl DkimKey {
    /// Returns the name of its TXT record.
    pub fn record_name(&self, domain: &str) -> String {
        format!("{}._domainkey.{domain}", self.selector)
    }

    /// Returns the time from which a pending key replaces the active one.
    pub fn succeeds_at(&self) -> Option<Timestamp> {
        self.found_since.map(|since| since.plus(SUCCESSION_S))
    }

    /// Returns the time from which mail is refused, because the key's record is missing.
    pub fn lapses_at(&self) -> Option<Timestamp> {
        self.missing_since.map(|since| since.plus(MISSING_S))
    }

    fn end(&mut self, state: KeyState, now: Timestamp) {
        self.state = state;
        self.since = now;
        self.private_key = None;
        self.found_since = None;
    }
}

/// The keys of a domain, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DkimKeys {
    /// The keys.
    pub keys: Vec<DkimKey>,
}

impl DkimKeys {
    /// Returns the key of the record for the service's own domain.
    pub fn of_service(domain: &str) -> Key<DkimKeys> {
        Key::new(Kind::Dkim, &format!("service/{domain}"))
    }

    /// Returns the key of the record for a domain of the operator.
    pub fn of_operator(domain: &str) -> Key<DkimKeys> {
        Key::new(Kind::Dkim, &format!("operator/{domain}"))
    }

    /// Lists the operator's domains that have keys, each with the log index of its last change.
    pub fn operator_domains(queue: &Queue) -> impl Iterator<Item = (&str, u64)> {
        let records = queue.records().range(OPERATOR_PREFIX, None);
        records.map(|(key, record)| (&key[OPERATOR_PREFIX.len()..], record.changed_by.0))
    }

    /// Returns the operator's active key for `domain` or for its nearest parent, with that domain.
    ///
    /// # Errors
    /// If a newer version has written the keys.
    pub fn operator_key_for<'a>(
        view: &View<'_>,
        domain: &'a str,
    ) -> ServiceResult<Option<(&'a str, DkimKey)>> {
        for domain in std::iter::successors(Some(domain), |name| Some(name.split_once('.')?.1)) {
            let keys = view.peek(&DkimKeys::of_operator(domain))?.unwrap_or_default();
            if let Some(active) = keys.find(KeyState::Active) {
                return Ok(Some((domain, active.clone())));
            }
        }
        Ok(None)
    }

    /// Returns the key of the record for a customer's domain.
    pub fn of_customer(customer: &CustomerId, domain: &str) -> Key<DkimKeys> {
        Key::new(Kind::Dkim, &format!("{customer}/{domain}"))
    }

    /// Adds a pending key, unless one is pending already. At [`KEYS_MAX`] it displaces a revoked one.
    ///
    /// # Errors
    /// If there is no room.
    pub fn add(&mut self, key: DkimKey) -> Result<(), String> {
        if self.find(KeyState::Pending).is_some() {
            return Ok(());
        }
        if self.keys.iter().any(|known| known.selector == key.selector) {
            return Err("the new key drew a selector that is taken: try again".into());
        }
        if self.keys.len() >= KEYS_MAX {
            let oldest = self.keys.iter().position(|key| key.state == KeyState::Revoked);
            self.keys
                .remove(oldest.ok_or(format!("the limit is {KEYS_MAX} keys: revoke a retired one first"))?);
        }
        self.keys.push(key);
        Ok(())
    }

    /// Adds a pending key whose selector the operator chose. A repetition changes nothing.
    ///
    /// # Errors
    /// If another key has the selector or is pending, or there is no room.
    pub fn import(&mut self, key: DkimKey) -> Result<(), String> {
        let selector = &key.selector;
        // The first import may have had the wrong file.
        self.keys.retain(|known| known.selector != *selector || known.state != KeyState::Revoked);
        let in_the_way = self.keys.iter().find(|known| known.selector == *selector);
        match in_the_way.or(self.find(KeyState::Pending)) {
            None => self.add(key),
            Some(known) if known.selector != *selector => {
                Err(format!("the key {} still waits for its record; revoke it first", known.selector))
            }
            Some(known) if known.public_key == key.public_key && known.private_key.is_some() => Ok(()),
            Some(_) => Err(format!("the selector {selector} is taken; revoke its key first")),
        }
    }

    /// Returns the key in `state`.
    pub fn find(&self, state: KeyState) -> Option<&DkimKey> {
        self.keys.iter().find(|key| key.state == state)
    }

    /// Lists the id of the wrapping key of each private half.
    pub fn wrapping_keys(&self) -> Vec<u32> {
        self.keys.iter().filter_map(|key| Some(key.private_key.as_ref()?.key_id)).collect()
    }

    /// Returns the active key, if DNS lacked its record at the last look.
    pub fn unpublished(&self) -> Option<&DkimKey> {
        self.find(KeyState::Active).filter(|key| key.missing_since.is_some())
    }

    /// Notes whether DNS has the record of the key `selector`. A pending one may then become active.
    pub fn note_record(&mut self, selector: &str, is_found: bool, now: Timestamp) {
        for key in
            self.keys.iter_mut().filter(|key| key.selector == selector && key.state == KeyState::Active)
        {
            key.missing_since = (!is_found).then(|| key.missing_since.unwrap_or(now));
        }
        let has_active = self.find(KeyState::Active).is_some();
        let is_it = |key: &DkimKey| key.selector == selector && key.state == KeyState::Pending;
        let Some(at) = self.keys.iter().position(is_it) else { return };
        let key = &mut self.keys[at];
        key.found_since = is_found.then(|| key.found_since.unwrap_or(now));
        if key.succeeds_at().is_some_and(|due| !has_active || now >= due) {
            let active = self.keys.iter_mut().filter(|key| key.state == KeyState::Active);
            active.for_each(|key| key.end(KeyState::Retired, now));
            let key = &mut self.keys[at];
            key.state = KeyState::Active;
            key.since = now;
            key.found_since = None;
        }
    }

    /// Ends all use of the key `selector`; a published successor signs at once. Returns false if there is none.
    pub fn revoke(&mut self, selector: &str, now: Timestamp) -> bool {
        let Some(key) = self.keys.iter_mut().find(|key| key.selector == selector) else { return false };
        if key.state != KeyState::Revoked {
            key.end(KeyState::Revoked, now);
        }
        let successor = self.find(KeyState::Pending).filter(|key| key.found_since.is_some());
        if let (Some(successor), None) =
            (successor.map(|key| key.selector.clone()), self.find(KeyState::Active))
        {
            self.note_record(&successor, true, now);
        }
        true
    }

    /// Drops the keys on which no waiting mail can depend.
    pub fn forget_old(&mut self, now: Timestamp) {
        self.keys.retain(|key| key.private_key.is_some() || now < key.since.plus(RETIRED_S));
    }
}

#[cfg(test)]
mod tests {
    use super::KeyState::{Active, Pending, Retired, Revoked};
    use super::*;

    fn add(keys: &mut DkimKeys, selector: &str) {
        keys.keys.push(DkimKey {
            selector: selector.into(),
            public_key: String::new(),
            private_key: Some(WrappedKey { key_id: 1, encrypted: String::new() }),
            state: Pending,
            since: Timestamp(0),
            found_since: None,
            missing_since: None,
        });
    }

    fn after(keys: &mut DkimKeys, selector: &str, is_found: bool, now_s: u64) -> Vec<KeyState> {
        keys.note_record(selector, is_found, Timestamp(now_s));
        keys.forget_old(Timestamp(now_s));
        assert!(keys.keys.iter().all(|it| it.private_key.is_some() == matches!(it.state, Pending | Active)));
        keys.keys.iter().map(|key| key.state).collect()
    }

    #[test]
    fn a_successor_signs_after_its_record_was_visible_for_an_unbroken_hour() {
        let mut keys = DkimKeys::default();
        add(&mut keys, "a");
        assert_eq!(after(&mut keys, "a", false, 5), [Pending]);
        assert_eq!(after(&mut keys, "a", true, 10), [Active]);
        add(&mut keys, "b");
        assert_eq!(after(&mut keys, "b", true, 100), [Active, Pending]);
        assert_eq!(after(&mut keys, "b", false, 3000), [Active, Pending]);
        assert_eq!(after(&mut keys, "b", true, 4000), [Active, Pending]);
        assert_eq!(after(&mut keys, "b", true, 7599), [Active, Pending]);
        assert_eq!(after(&mut keys, "b", true, 7600), [Retired, Active]);
        assert_eq!(after(&mut keys, "a", true, 7599 + RETIRED_S), [Retired, Active]);
        assert_eq!(after(&mut keys, "a", true, 7600 + RETIRED_S), [Active]);
    }

    #[test]
    fn an_import_replaces_only_a_revoked_key() {
        let key = |selector: &str, public_key: &str| {
            let mut one = DkimKeys::default();
            add(&mut one, selector);
            DkimKey { public_key: public_key.into(), ..one.keys.remove(0) }
        };
        let mut keys = DkimKeys::default();
        assert_eq!(keys.import(key("mail", "wrong")), Ok(()));
        assert_eq!(keys.import(key("mail", "wrong")), Ok(()));
        assert!(keys.import(key("mail", "right")).unwrap_err().contains("is taken"));
        assert!(keys.import(key("other", "right")).unwrap_err().contains("still waits"));
        keys.revoke("mail", Timestamp(1));
        assert_eq!(keys.import(key("mail", "right")), Ok(()));
        assert_eq!(keys.keys, [key("mail", "right")]);
        assert!(DkimKeys::of_operator("a.example").as_str().starts_with(OPERATOR_PREFIX));
    }

    #[test]
    fn an_active_key_lapses_after_three_days_without_its_record() {
        let mut keys = DkimKeys::default();
        add(&mut keys, "a");
        let lapses = [(true, 1), (false, 10), (false, 20), (true, 30)].map(|(is_found, now_s)| {
            after(&mut keys, "a", is_found, now_s);
            keys.keys[0].lapses_at().map(|time| time.0 - MISSING_S)
        });
        assert_eq!(lapses, [None, Some(10), Some(10), None]);
    }

    #[test]
    fn a_revoked_key_never_returns_and_its_successor_does_not_wait() {
        let mut keys = DkimKeys::default();
        add(&mut keys, "a");
        after(&mut keys, "a", true, 1);
        add(&mut keys, "b");
        assert!(keys.revoke("a", Timestamp(2)) && !keys.revoke("c", Timestamp(2)));
        assert_eq!(after(&mut keys, "a", true, 3), [Revoked, Pending]);
        assert_eq!(after(&mut keys, "b", true, 4), [Revoked, Active]);
        add(&mut keys, "c");
        after(&mut keys, "c", true, 5);
        assert!(keys.revoke("b", Timestamp(6)));
        assert_eq!(keys.find(Active).map(|key| &*key.selector), Some("c"));
    }
}

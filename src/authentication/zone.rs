//! Pure. A resolver in memory, for tests. Its lookups are ready at once.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};

use crate::resolver::{Lookup, LookupFailed, Resolver};

/// Records by name, in lower case.
#[derive(Debug, Default)]
pub struct Zone {
    /// TXT records.
    pub texts: BTreeMap<String, Vec<Vec<u8>>>,
    /// A and AAAA records.
    pub addresses: BTreeMap<String, Vec<IpAddr>>,
    /// Hosts of MX records.
    pub mail_hosts: BTreeMap<String, Vec<String>>,
    /// PTR records, by the address as text.
    pub names: BTreeMap<String, Vec<String>>,
    /// Names whose lookups fail.
    pub silent: BTreeSet<String>,
    lookups: AtomicUsize,
}

impl Zone {
    /// Adds a TXT record.
    #[must_use]
    pub fn with_text(mut self, name: &str, text: &str) -> Zone {
        self.texts.entry(name.into()).or_default().push(text.into());
        self
    }

    /// Number of lookups so far.
    pub fn lookups(&self) -> usize {
        self.lookups.load(Ordering::Relaxed)
    }

    fn find<T: Clone>(&self, records: &BTreeMap<String, Vec<T>>, name: &str) -> Result<Vec<T>, LookupFailed> {
        self.lookups.fetch_add(1, Ordering::Relaxed);
        let name = name.to_ascii_lowercase();
        if self.silent.contains(&name) {
            Err(LookupFailed)
        } else {
            Ok(records.get(&name).cloned().unwrap_or_default())
        }
    }
}

impl Resolver for Zone {
    fn texts<'a>(&'a self, name: &'a str) -> Lookup<'a, Vec<u8>> {
        ready(self.find(&self.texts, name)).boxed()
    }

    fn addresses<'a>(&'a self, name: &'a str, ipv6: bool) -> Lookup<'a, IpAddr> {
        let of_family = |all: Vec<IpAddr>| all.into_iter().filter(|it| it.is_ipv6() == ipv6).collect();
        ready(self.find(&self.addresses, name).map(of_family)).boxed()
    }

    fn mail_hosts<'a>(&'a self, name: &'a str) -> Lookup<'a, String> {
        ready(self.find(&self.mail_hosts, name)).boxed()
    }

    fn names_of(&self, address: IpAddr) -> Lookup<'_, String> {
        ready(self.find(&self.names, &address.to_string())).boxed()
    }

    fn exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, LookupFailed>> {
        let name = name.to_ascii_lowercase();
        let below = format!(".{name}");
        let mut known = self.texts.keys().chain(self.addresses.keys()).chain(self.mail_hosts.keys());
        let exists = known.any(|known| *known == name || known.ends_with(&below));
        ready(self.find(&self.texts, &name).map(|_| exists)).boxed()
    }
}

/// Returns the result of a check that asks only a [`Zone`].
///
/// # Panics
/// If the check waits for anything else.
pub fn finish<T>(check: impl Future<Output = T>) -> T {
    check.now_or_never().expect("a zone answers at once")
}

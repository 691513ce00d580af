//! A log store for each cluster that the fleet has had, all with one superuser's key.

use std::path::Path;

use crate::fleet::Fleet;
use crate::run::log_store::LogStore;

pub(super) struct Stores(pub(super) Vec<LogStore>);

impl Stores {
    /// Returns `None` if a program is missing.
    pub(super) fn start(fleet: &Fleet) -> Option<Stores> {
        let mut stores = Stores(Vec::new());
        fleet.names().iter().try_for_each(|name| stores.add(fleet, name))?;
        Some(stores)
    }

    fn add(&mut self, fleet: &Fleet, own: &str) -> Option<()> {
        let mut names = fleet.names();
        names.sort_by_key(|name| name != own);
        let clusters = Vec::from_iter(names.iter().map(|name| fleet.nodes(name)));
        let mut store = LogStore::prepare(&format!("{own}{}", self.0.len() + 1), &clusters, "")?;
        let key = self.0.first().unwrap_or(&store).path("superuser.key");
        store.shell(&format!("sed -i \"s/age1[a-z0-9]*/$(age-keygen -y {})/\" logs.toml", key.display()));
        store.start();
        store.wait_working(clusters[0]);
        self.0.push(store);
        Some(())
    }

    /// Tells all stores of a rebuilt datacenter, whose files were in `old`, and gives it a store.
    pub(super) fn follow_rebuild(&mut self, fleet: &Fleet, name: &str, old: &Path) {
        for store in &mut self.0 {
            store.replace_other(old, fleet.nodes(name));
            store.start();
        }
        self.add(fleet, name);
    }
}

//! The scanners and the key that all nodes share, and a fleet that uses them.

use crate::fleet::{Fleet, Setup};
use crate::panel::DIRECTORIES_LEVEL;
use crate::panel::filter::{section, without_rate_limit};
use crate::panel::smarthost::{self, KEY_FILE, WRAPPING_KEY};
use crate::peers::scanners::{Clamd, Rspamd};
use crate::peers::tls_server::with_port;
use crate::tools::secret;

/// Running scanners.
pub(crate) struct Site {
    pub(super) rspamd: Rspamd,
    clamd: Clamd,
    dir: tempfile::TempDir,
}

impl Site {
    /// Returns `None` if a scanner is missing.
    pub(crate) fn start() -> Option<Site> {
        let dir = tempfile::tempdir().expect("a directory");
        secret(&dir.path().join(KEY_FILE), WRAPPING_KEY);
        Some(Site { rspamd: Rspamd::start(dir.path())?, clamd: Clamd::start(dir.path())?, dir })
    }

    pub(crate) fn scanner_pids(&self) -> Vec<u32> {
        [self.rspamd.pid(), self.clamd.pid()].into_iter().flatten().collect()
    }

    /// Starts a fleet whose customers may name `port`. Mail of `far.example` passes SPF and DMARC.
    pub(crate) fn fleet(
        &self,
        setup: Setup,
        port: u16,
        edit: impl Fn(u64, String) -> String + Send + 'static,
    ) -> Fleet {
        let filter = section(self.rspamd.socket(), self.clamd.socket());
        let key = self.dir.path().join(KEY_FILE);
        let fleet = Fleet::unformed(setup.with_panel().with_edit(move |_, id, text| {
            let text = smarthost::node_file(&with_port(&without_rate_limit(&edit(id, text)), port));
            text.replace(KEY_FILE, &key.to_string_lossy()) + &filter
        }));
        let panel = fleet.panel();
        panel.nodes.wait_level(DIRECTORIES_LEVEL);
        panel.sign_own_mail();
        fleet.form();
        fleet.route(crate::panel::PEOPLE, panel.server.address());
        panel.dns.set("far.example", "TXT", &["v=spf1 ip4:127.0.0.0/8 -all"]);
        panel.dns.set("_dmarc.far.example", "TXT", &["v=DMARC1; p=reject"]);
        fleet
    }
}

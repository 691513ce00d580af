//! A cluster with real scanners, and messages for them.

use jepsen_style_tests::panel::filter::{FEATURE_LEVEL, STRANGER, letter_of, section};
use jepsen_style_tests::panel::{Panel, Response, Tenant};
use jepsen_style_tests::peers::odd_scanner::OddScanner;
use jepsen_style_tests::peers::scanners::{Clamd, Rspamd};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const ANN: &str = "ann@acme.example";
pub(crate) const BOB: &str = "bob@acme.example";
pub(crate) const BOTH: &str = "ann@acme.example, bob@acme.example";

/// A cluster with scanners, and a customer whose mailboxes are Ann's and Bob's.
pub(crate) struct Site {
    pub(crate) panel: Panel,
    pub(crate) acme: Tenant,
    pub(crate) rspamd: Rspamd,
    pub(crate) clamd: Clamd,
    /// The sockets in front of those two, which node 2 uses.
    pub(crate) taps: [OddScanner; 2],
    pub(crate) dir: TempDir,
}

impl Site {
    pub(crate) fn start() -> Option<Site> {
        Site::unfiltered("").inspect(|site| site.panel.turn_filter_on(&site.acme))
    }

    /// Starts it with `more` at the end of each node file, and leaves the filter off.
    pub(crate) fn unfiltered(more: &str) -> Option<Site> {
        Site::with_rspamd(Rspamd::start, more)
    }

    pub(crate) fn with_rspamd(start: fn(&std::path::Path) -> Option<Rspamd>, more: &str) -> Option<Site> {
        let dir = tempfile::tempdir().unwrap();
        let rspamd = start(dir.path())?;
        let clamd = Clamd::start(dir.path())?;
        let real = [rspamd.socket(), clamd.socket()];
        let tapped = ["a", "b"].map(|it| dir.path().join(it));
        let taps = [0, 1].map(|n| OddScanner::start(&tapped[n], Some(real[n])));
        let sections = [section(&tapped[0], &tapped[1]), section(real[0], real[1])];
        let panel = Panel::start_smarthost_with(&|id, text| text + &sections[id as usize % 2] + more);
        panel.nodes.wait_level(FEATURE_LEVEL);
        let acme = panel.customer("Acme", "acme.example");
        panel.relay_mailboxes(&acme, &["ann", "bob"]);
        Some(Site { panel, acme, rspamd, clamd, taps, dir })
    }

    pub(crate) fn set(&self, settings: Value) {
        self.panel.set_filter(&self.acme, settings);
    }

    /// Sends to a node that has all changes so far.
    pub(crate) fn send_at(&self, node: u64, to: &str, message: &str) -> Result<String, String> {
        self.panel.api().on(node).get("/customers").assert_ok();
        self.panel.stranger(node).send(STRANGER, to, message)
    }

    /// Sends a message to Ann. Returns its refusal, its class in the quarantine, or the field with which it arrived whole.
    pub(crate) fn fate_at(&self, node: u64, message: &str) -> String {
        let first = self.panel.mails(ANN).len();
        let id = match self.send_at(node, ANN, message) {
            Ok(id) => id,
            Err(refusal) => return refusal,
        };
        if let Some(class) = self.quarantine(&format!("/{id}-0")).json()["class"].as_str() {
            return format!("quarantined as {class}");
        }
        let mail = (first..first + 9)
            .map(|n| self.panel.wait_mail(ANN, n))
            .find(|it| it.header.contains(&id))
            .unwrap();
        let rest = message.split_once("\r\nSubject:").unwrap().1;
        assert!(
            self.panel.server.taken().iter().any(|it| it.octets.ends_with(rest.as_bytes())),
            "{id} was altered"
        );
        match Vec::from_iter(mail.header.lines().filter_map(|line| line.strip_prefix("X-Holdfast-Filter: ")))
            [..]
        {
            [] => "unmarked".into(),
            [field] => field.strip_suffix(&format!("; id={id}")).unwrap().into(),
            _ => panic!("{}", mail.header),
        }
    }

    #[track_caller]
    pub(crate) fn expect(&self, message: &str, start: &str) {
        let fate = self.fate_at(1, message);
        assert!(fate.starts_with(start), "{fate} instead of {start}");
    }

    pub(crate) fn quarantine(&self, rest: &str) -> Response {
        self.panel.api().get(&format!("{}/quarantine{rest}", self.acme.path))
    }

    pub(crate) fn act(&self, item: &str, act: &str) -> Response {
        self.panel.api().post(&format!("{}/quarantine/{item}/{act}", self.acme.path), Value::Null)
    }
}

/// Returns a message to Ann with `text` and an attachment.
pub(crate) fn with_file(text: &str, name: &str, content: &[u8]) -> String {
    let body = format!(
        "--p\r\nContent-Type: text/plain\r\n\r\n{text}\r\n--p\r\nContent-Type: application/octet-stream\r\n\
         Content-Disposition: attachment; filename={name}\r\nContent-Transfer-Encoding: base64\r\n\r\n{}--p--",
        data_encoding::BASE64_MIME.encode(content)
    );
    letter_of(ANN, "Your file", "multipart/mixed; boundary=p", &body)
}

pub(crate) fn virus() -> String {
    with_file("Here it is.", "scan.dat", &Clamd::virus())
}

/// Returns text that fills three pieces.
pub(crate) fn long_text() -> String {
    "The values of this sample lie within their usual range.\r\n".repeat(12_000)
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}

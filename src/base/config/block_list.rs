//! Pure. An entry of `[smtp] block_lists`: a zone, and the name under which others see it.

use holdfast_authentication::author::registered_domain;

/// Shortest label that is taken for an account's key. Project Honey Pot's have this length.
const KEY_CHARS_MIN: usize = 12;

/// A DNS block list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockList {
    /// The zone, which may begin with the operator's key.
    pub zone: String,
    /// The name in replies, logs and problems.
    pub name: String,
}

impl BlockList {
    /// Reads `ZONE` or `ZONE as NAME`. The default name is the zone after its last key-like label.
    pub fn parse(entry: &str) -> BlockList {
        if let Some((zone, name)) = entry.split_once(" as ") {
            return BlockList { zone: zone.trim().into(), name: name.trim().into() };
        }
        let lower = entry.trim_end_matches('.').to_ascii_lowercase();
        let own_labels = lower.strip_suffix(registered_domain(&lower)).unwrap_or_default();
        let mut hidden = 0;
        let mut end = 0;
        for label in own_labels.split_inclusive('.') {
            end += label.len();
            if label.len() > KEY_CHARS_MIN {
                hidden = end;
            }
        }
        BlockList { zone: entry.into(), name: entry[hidden..].into() }
    }

    /// Returns a list's own `text` without the labels of the zone that its name hides.
    pub fn without_key(&self, text: &str) -> String {
        let zone = self.zone.trim_end_matches('.').to_ascii_lowercase();
        let own_labels = zone.strip_suffix(registered_domain(&zone)).unwrap_or_default().split('.');
        let name = self.name.to_ascii_lowercase();
        let mut text = text.to_owned();
        for key in own_labels.filter(|it| it.len() > 3 && !name.contains(it)) {
            while let Some(at) = text.to_ascii_lowercase().find(key) {
                text.replace_range(at..at + key.len(), "*");
            }
        }
        text
    }
}

#[test]
fn no_key_is_shown() {
    for (entry, name) in [
        ("zen.spamhaus.org", "zen.spamhaus.org"),
        ("b.barracudacentral.org.", "b.barracudacentral.org."),
        ("abcdefghijklmnopqrstuvwxyz.zen.dq.spamhaus.net", "zen.dq.spamhaus.net"),
        ("abcdefghijkl.dnsbl.httpbl.org", "dnsbl.httpbl.org"),
        ("v2.0123456789abcdef0123456789abcdef.list.example", "list.example"),
        ("k3y9.list.example as Our list", "Our list"),
    ] {
        assert_eq!(BlockList::parse(entry).name, name);
    }
    let list = BlockList::parse("Abcdefghijklm.list.example");
    assert_eq!(list.without_key("see list.example/?key=ABCDEFGHIJKLM"), "see list.example/?key=*");
}

//! Pure. The first exchange on a connection, and refusals. Both are JSON, so fields can be added.
//!
//! The calling cluster shows a refusal as the cause of the silence. The refusing node logs it once
//! a minute, and `fleet status` lists it for a minute.
//!
//! | the link fails with | cause |
//! | --- | --- |
//! | `foreign authority` | another cluster runs at that address, or the cluster was rebuilt |
//! | `is in no fleet` | the cluster at that address has empty disks |
//! | `belongs to another fleet` | its address is wrong, or it has founded its own fleet |
//! | `was removed from the fleet` | the cluster still runs after `fleet remove` |
//! | `is no member of` | the node was removed from its cluster, and still runs |
//! | `is at feature level` | the named cluster runs an older version |
//! | `a frame was cut off`, `repeated` | the connection broke, and the node reconnects |

use bytes::Bytes;
use holdfast_core::queue::fleet::ClusterNumber;
use serde::{Deserialize, Serialize};

use super::frame::{Frame, Kind};
use super::vocabulary::{LinkError, Service};

/// Longest first frame.
pub(super) const HELLO_BYTES_MAX: usize = 4096;
/// The reason of a node without a roster. Earlier versions know it only by these words.
const IN_NO_FLEET: &str = "the cluster at this address is in no fleet; it is new, or has lost its data";
/// Most characters of the other side's words that reach a log or an operator.
const REASON_CHARS_MAX: usize = 300;

/// The claims of one side. The other side checks them against the certificate and the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    /// The roster's id.
    pub(super) fleet: u64,
    pub(super) cluster: ClusterNumber,
    pub(super) node: u64,
    /// The feature level in effect in the sender's cluster.
    pub(super) level: u8,
    /// The cluster that the sender means to reach.
    pub(super) to: ClusterNumber,
    pub(super) service: Service,
}

impl Hello {
    pub(super) fn frame(&self) -> Frame {
        Frame { kind: Kind::Hello, call: 0, payload: json(self) }
    }

    pub(super) fn of(frame: &Frame) -> Result<Hello, Refusal> {
        let hello = serde_json::from_slice(&frame.payload).ok().filter(|_| frame.kind == Kind::Hello);
        hello.ok_or_else(|| Refusal::new("the first frame is no hello that this version can read"))
    }
}

/// The reason why one side ends a connection. Its words make sense on both sides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Refusal {
    pub(super) reason: String,
    /// True if the refused cluster was removed from the fleet.
    pub(super) is_removed: bool,
    /// True if the refusing node has no roster.
    #[serde(default)]
    pub(super) is_in_no_fleet: bool,
}

impl Refusal {
    pub(super) fn new(reason: impl ToString) -> Refusal {
        Refusal { reason: reason.to_string(), is_removed: false, is_in_no_fleet: false }
    }

    pub(super) fn in_no_fleet() -> Refusal {
        Refusal { is_in_no_fleet: true, ..Refusal::new(IN_NO_FLEET) }
    }

    pub(super) fn frame(&self) -> Frame {
        Frame { kind: Kind::Refusal, call: 0, payload: json(self) }
    }

    pub(super) fn of(frame: &Frame) -> Refusal {
        match serde_json::from_slice::<Refusal>(&frame.payload) {
            // Earlier versions send no flag.
            Ok(refusal) if refusal.reason == IN_NO_FLEET => Refusal::in_no_fleet(),
            Ok(refusal) => Refusal { reason: printable(refusal.reason.as_bytes()), ..refusal },
            Err(_) => Refusal::new("no reason was given"),
        }
    }

    /// Returns the error for a caller that got this refusal.
    pub(super) fn received(self) -> LinkError {
        if self.is_removed {
            LinkError::Removed
        } else if self.is_in_no_fleet {
            LinkError::NoFleet(self.reason)
        } else {
            LinkError::Refused(self.reason)
        }
    }
}

/// Returns the other side's words as one short line.
pub(super) fn printable(words: &[u8]) -> String {
    let words = String::from_utf8_lossy(&words[..words.len().min(4 * REASON_CHARS_MAX)]);
    words.chars().take(REASON_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

fn json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("numbers and text have a form in JSON").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_in_no_fleet_is_known_in_either_version() {
        let earlier = serde_json::json!({ "reason": IN_NO_FLEET, "is_removed": false });
        let earlier = Frame { kind: Kind::Refusal, call: 0, payload: json(&earlier) };
        let reworded = Refusal { reason: "other words".into(), ..Refusal::in_no_fleet() };
        for frame in [earlier, reworded.frame()] {
            std::assert_matches!(Refusal::of(&frame).received(), LinkError::NoFleet(_));
        }
        assert_eq!(Refusal::of(&Refusal::new("no").frame()).received(), LinkError::Refused("no".into()));
    }
}

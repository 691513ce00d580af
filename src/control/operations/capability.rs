//! Pure. The closed list of what a node can do now. `problems` lists what is wrong with it.
//!
//! It follows from the status that a node publishes, so it also covers nodes of earlier versions.
//!
//! `upgrade plan` and drills wait while any node lacks a capability. `node drain` and `fleet drain`
//! refuse the last node or datacenter that has one. `fleet status` and the cluster page name a
//! datacenter that has lost one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::node_status::NodeStatus;

/// Something that a node does for customers. Scripts depend on the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Capability {
    /// It takes mail.
    Accept,
    /// Its scanners give results.
    Filter,
    /// It signs customers' outgoing mail.
    Sign,
    /// It delivers mail if it leads.
    Deliver,
    /// It serves the panel and the API.
    Panel,
}

/// The state of a capability on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ability {
    /// The node has it.
    Able,
    /// The node should have it, and lacks it for this reason.
    Unable(String),
    /// The node is not set up for it, or no mail needs it.
    Unused,
}

/// The capabilities that a node lacks, each with the reason.
pub type Inabilities = BTreeMap<Capability, String>;

impl Capability {
    /// All of them.
    pub const ALL: [Capability; 5] = [Self::Accept, Self::Filter, Self::Sign, Self::Deliver, Self::Panel];

    /// Returns the words that follow "can" or "cannot".
    pub fn words(self) -> &'static str {
        match self {
            Self::Accept => "accept mail",
            Self::Filter => "filter mail",
            Self::Sign => "sign mail",
            Self::Deliver => "deliver mail",
            Self::Panel => "serve the panel",
        }
    }

    /// True if mail from the internet needs it on the node that it reaches.
    pub fn is_for_incoming_mail(self) -> bool {
        match self {
            Self::Accept | Self::Filter => true,
            Self::Sign | Self::Deliver | Self::Panel => false,
        }
    }

    /// True if only some SMTP clients need it. A load balancer prefers the nodes that have it.
    fn is_for_some_clients(self) -> bool {
        match self {
            Self::Filter | Self::Sign => true,
            Self::Accept | Self::Deliver | Self::Panel => false,
        }
    }
}

impl NodeStatus {
    /// Returns the state of `capability`.
    pub fn ability(&self, capability: Capability) -> Ability {
        let (is_used, why_not) = match capability {
            Capability::Accept => (true, self.why_not.clone().map(String::from)),
            Capability::Filter => {
                let scanners = || self.filter.iter().flat_map(|it| &it.scanners);
                let fault = scanners().find_map(|(name, it)| {
                    Some(format!("its scanner `{}` {}", name.word(), it.why_avoided()?))
                });
                (scanners().next().is_some(), fault)
            }
            Capability::Sign => (self.is_set("authentication.key_file"), self.signing_failure.clone()),
            Capability::Deliver => (true, self.stalled_s.map(|_| "it makes no progress".into())),
            Capability::Panel => (self.is_set("panel.listen"), self.why_no_panel()),
        };
        why_not.map_or(if is_used { Ability::Able } else { Ability::Unused }, Ability::Unable)
    }

    /// Returns the capabilities that the node lacks.
    pub fn inabilities(&self) -> Inabilities {
        let lacking = Capability::ALL.into_iter().filter_map(|it| match self.ability(it) {
            Ability::Unable(why) => Some((it, why)),
            Ability::Able | Ability::Unused => None,
        });
        lacking.collect()
    }

    /// True if it lacks a capability that mail from the internet needs. Steering goes by that.
    pub fn is_impaired(&self) -> bool {
        self.inabilities().keys().any(|it| it.is_for_incoming_mail())
    }

    /// Returns a capability that this node has, and all `others` in service have lost.
    pub(super) fn only_one_able(&self, others: &[NodeStatus]) -> Option<Capability> {
        // Quorum and placement decide whether the others can accept mail.
        let mut all = lost_by_all(&Vec::from_iter(others)).into_iter().filter(|it| *it != Capability::Accept);
        all.find(|it| self.ability(*it) == Ability::Able)
    }

    /// Returns why a load balancer should prefer one of `others`. If none is better, it must keep this one.
    pub fn handicap(&self, others: &[NodeStatus]) -> Option<String> {
        let lacking = |node: &NodeStatus| node.inabilities().into_keys().find(|it| it.is_for_some_clients());
        let is_better =
            |other: &NodeStatus| !other.drained && other.why_not.is_none() && lacking(other).is_none();
        lacking(self).filter(|_| others.iter().any(is_better)).map(|it| format!("it cannot {}", it.words()))
    }
}

/// Returns the capabilities that some of the `nodes` in service need, and none has.
pub(crate) fn lost_by_all(nodes: &[&NodeStatus]) -> Vec<Capability> {
    let is_lost = |it: &Capability| {
        let all = Vec::from_iter(nodes.iter().filter(|node| !node.drained).map(|node| node.ability(*it)));
        !all.contains(&Ability::Able) && all.iter().any(|ability| *ability != Ability::Unused)
    };
    Capability::ALL.into_iter().filter(is_lost).collect()
}

#[test]
fn each_capability_can_be_lost_and_every_reader_sees_it() {
    use serde_json::json;
    let node = |fault: serde_json::Value| {
        let settings = "authentication.key_file = set\npanel.listen = set\n";
        let mut status =
            json!({ "egress": [], "settings": settings, "filter": { "scanners": { "local": {} } } });
        status.as_object_mut().unwrap().extend(fault.as_object().cloned().unwrap());
        serde_json::from_value::<NodeStatus>(status).unwrap()
    };
    let well = [node(json!({}))];
    assert!(well[0].inabilities().is_empty() && well[0].only_one_able(&well).is_none());
    for lost in Capability::ALL {
        let ill = [node(match lost {
            Capability::Accept => json!({ "why_not": "no quorum" }),
            Capability::Filter => {
                json!({ "filter": { "scanners": { "local": { "why_down": "is silent" } } } })
            }
            Capability::Sign => json!({ "signing_failure": "no wrapping key" }),
            Capability::Deliver => json!({ "stalled_s": 20 }),
            Capability::Panel => {
                json!({ "certificates": [{ "setting": "[panel] tls_cert", "path": "", "expires_unix_s": 0 }] })
            }
        })];
        assert_eq!(Vec::from_iter(ill[0].inabilities().into_keys()), [lost]);
        assert_eq!([lost_by_all(&[&ill[0]]), lost_by_all(&[&ill[0], &well[0]])], [vec![lost], vec![]]);
        assert_eq!(
            (ill[0].handicap(&well).is_some(), ill[0].handicap(&ill)),
            (lost.is_for_some_clients(), None)
        );
        if lost != Capability::Accept {
            assert_eq!((well[0].only_one_able(&ill), ill[0].problems().len()), (Some(lost), 1));
        }
    }
}

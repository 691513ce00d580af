//! The wording that `store export` and `cluster recover` share.

use holdfast_node::stopped_log::inventory::Finding;
use holdfast_node::stopped_log::survivor::Extent;
use serde_json::{Value, json};

/// Prints what a survivor knows, and what it cannot know.
pub(super) fn print_extent(extent: &Extent) {
    let Extent { cluster, node, committed_index, last_index, last_term, .. } = extent;
    let role = if extent.was_leader { "the leader" } else { "a follower" };
    println!("Node {node} of cluster {cluster} was last {role}.");
    let state = if extent.damaged_places == 0 { "complete" } else { "DAMAGED. It is committed" };
    println!(
        "Its log is {state} up to entry {committed_index}, and ends with entry {last_index} of term {last_term}."
    );
    println!("May be missing: {}", may_be_missing(extent).join("\n  "));
}

/// Describes the mail that a survivor may lack, in lines.
pub(super) fn may_be_missing(extent: &Extent) -> Vec<String> {
    let Extent { node, committed_index, .. } = extent;
    let mut lines = vec![
        format!("mail that only the other nodes stored and acknowledged after entry {committed_index}."),
        format!(
            "Node {node} cannot know of it. Look for `durable` lines with a higher index= in the mail logs."
        ),
    ];
    if extent.lost_own_writes {
        lines.push(format!(
            "Damage may also have taken the last entries that node {node} acknowledged itself."
        ));
    }
    lines
}

/// Explains the messages of the log's uncommitted tail.
pub(super) fn print_uncommitted(count: usize) {
    if count > 0 {
        println!(
            "  Not known to be committed: {count} of them. A sender that got no 250 will send a duplicate."
        );
    }
}

/// Describes a finding that is a loss, as a line and as JSON.
pub(super) fn loss(finding: &Finding<'_>) -> Option<(String, Value)> {
    Some(match finding {
        Finding::Whole(_) | Finding::Settled(_) => return None,
        Finding::Damaged(message, why) => {
            let id = message.id.to_string();
            let sender = message.envelope.sender.to_string();
            let address = |number: u16| message.envelope.recipients[usize::from(number)].address.to_string();
            let recipients: Vec<String> = message.unsettled().map(address).collect();
            (
                format!("damaged: {id} from <{sender}> to <{}>: {why}", recipients.join(">, <")),
                json!({"type": "damaged", "id": id, "sender": sender, "recipients": recipients, "why": why}),
            )
        }
        Finding::Unreadable(id) => {
            let why = "its record and envelope are unreadable";
            (format!("damaged: {id}: {why}"), json!({"type": "damaged", "id": id.to_string(), "why": why}))
        }
        Finding::Fragment(index, id) => {
            let id = id.map(|id| id.to_string());
            let owner = id.as_deref().unwrap_or("a damaged or unfinished message");
            (
                format!("fragment: entry {index} holds content of {owner}"),
                json!({"type": "fragment", "id": id, "index": index.0}),
            )
        }
    })
}

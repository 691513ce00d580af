//! The page of limits, with each value read from its constant.
//!
//! List a constant here if no setting changes it, and a sender, operator or customer who reaches it
//! in ordinary use sees a refusal, a delay or a cut. Bounds on caches and batches do not belong.

use std::path::Path;

use super::markdown::{head, section};
use super::source::{code, constant};

const INTRODUCTION: &str = "\
No setting changes these limits. Those that you can change, such as the size of a message and the number of
sessions, are in [Settings](settings.md) and [Route options](route-options.md).";

// Each row has a file below `src/`, a constant in it, what it limits, and what happens beyond it.
const RECEIVING: &str = "
core/smtp/command LINE_BYTES_MAX | Command line | 500 5.5.2
core/smtp/address PATH_BYTES_MAX | Address, with its local part | 501
core/queue/command RECIPIENTS_MAX | Recipients of a message | 452 4.5.3
relay/receive/session/mod MANY_RECIPIENTS_BYTES_MAX | Room for the recipients of a client that may not relay, \
    once it has 100 | 452 4.5.3
relay/receive/session/mod ERRORS_MAX | Errors since the last message | 421 4.7.0
relay/receive/session/mod IDLE_COMMANDS_MAX | Commands that carry no mail | Each counts as an error
relay/receive/limits/pace TIMEOUTS_PER_MESSAGE | Time without a message, as a multiple of `idle_timeout` | 421
relay/receive/limits/pace MESSAGE_TIME_MAX | Time for one message | 421
relay/receive/limits/pace BYTES_PER_SECOND_MIN | Slowest data rate, per second | 421, after `idle_timeout`
relay/receive/limits/pace BYTES_PER_SECOND_MIN_UNDER_LOAD | Slowest data rate of untrusted clients under load | 421
relay/receive/limits/pace IDLE_MAX_UNDER_LOAD | Idle time of untrusted clients under load | 421
relay/receive/message_reader CHUNKS_FREE | BDAT chunks, besides one per KiB | 552 5.3.4
relay/receive/message_reader HOPS_MAX | `Received` fields | 554 5.4.6
relay/receive/message_reader MEMORY_TIMEOUT | Wait for `receive_memory` | 452 4.3.1
core/queue/pieces PIECE_BYTES_MAX | Unfinished large mail in the cluster; untrusted clients get an eighth of \
    it at each node | 452 4.3.1
relay/receive/sender_checks HEADER_BYTES_MAX | Header of a message whose sender is checked | 552 5.3.4
relay/receive/sender_checks CHECKS_MAX | Messages that wait for SPF, DKIM or DMARC lookups | 451 4.4.3
relay/receive/policy/greylist NEW_TRIPLETS_MAX | New greylist triplets per network in 10 minutes | 450, and the \
    triplet is not recorded
authentication/dkim/verifier SIGNATURES_MAX | DKIM signatures of a message | The rest is not checked
authentication/spf/evaluation LOOKUPS_MAX | DNS lookups of an SPF check | The result is `permerror`
relay/deliver/callout/callouts ANSWER_TIMEOUT | Wait for the server's answer in a recipient check | 451 4.4.3";
const PER_NODE: &str = "\
These apply per node. A header above 240 KiB is refused, unless nothing in it is checked or removed. A client
that sends four times `max_message_bytes` is disconnected.";
const DELIVERING: &str = "
relay/deliver/job_board RECIPIENTS_PER_TRANSACTION | Recipients per transaction | The rest goes separately
relay/deliver/job_board RECIPIENTS_PER_LMTP_TRANSACTION | Recipients per LMTP transaction | The rest goes separately
relay/deliver/host/resolve HOSTS_MAX | Hosts tried for one connection | The rest is not tried
relay/deliver/host/resolve ADDRESSES_MAX | Addresses tried per host | The rest is not tried
relay/deliver/worker/claims KEEPALIVE | Time that an idle connection stays open | It closes; at once if other \
    mail waits for a connection
relay/schedule/scheduler/mod FURTHER_MIN | Connections besides each destination's first | Mail waits, \
    unless half of `max_connections` is more
core/queue/settlement REPLY_BYTES_MAX | Stored length of a host's reply | It is cut
core/queue/dsn WHOLE_BYTES_MAX | Message that a bounce returns whole | Only its header is returned
core/queue/dsn HEADER_BYTES_MAX | Header that a bounce returns | It is cut
relay/deliver/results/delay_notices MESSAGES_MAX | Messages that await a delay DSN | Further senders get none";
const CONNECTIONS: &str = "\
Of `[delivery] max_connections`, domains that seem dead get at most a quarter, and bounces that may be
backscatter at most an eighth.";
const OPERATING: &str = "
core/queue/tables/mailboxes MAILBOXES_MAX | Addresses in one recipient list | More may be refused
core/queue/tables/mailboxes ALL_MAILBOXES_MAX | Addresses in all recipient lists | Refused
core/queue/tables/mailboxes NAME_BYTES_MAX | Local part of a listed address | Refused
tenancy/import/mailbox_list FILE_BYTES_MAX | A list's file on the command line, also when unpacked | Refused
core/queue/tables/pauses PAUSES_MAX | Names that are paused, or were just resumed | Refused
core/queue/tables/revocations REVOCATIONS_MAX | Revoked names | Refused
core/queue/tables/audit RECORDS_MAX | Records of the audit log | The oldest are dropped
core/queue/fleet/roster CLUSTERS_MAX | Clusters of a cell | Refused";
const FILTERING: &str = "
filter/scanners SCAN_TIMEOUT | Time for all scans of a message | It counts as not scanned
filter/slots SCANS_MAX | Concurrent scans of a node | The message waits
filter/slots PARTY_SCANS_MAX | Concurrent scans for one client network, or one domain | The message waits
core/queue/quarantine/protection EXTENSIONS_MAX | Banned extensions of a domain | Refused
tenancy/filter/senders LIST_MAX | Entries of one list of senders | Refused
tenancy/filter/senders CUSTOMER_MAX | Entries of all of a customer's lists of senders | Refused
tenancy/filter/protected ENTRIES_MAX | Protected names, and likewise partners | Refused";
const CUSTOMERS: &str = "
tenancy/domain DOMAINS_MAX | Domains of a customer | Refused
tenancy/person PEOPLE_MAX | People of a customer or reseller | Refused
tenancy/api_key KEYS_MAX | API keys of a customer or reseller | Refused
tenancy/session SESSIONS_MAX | Sessions of a person | The oldest ends
tenancy/directory/settings DIRECTORIES_MAX | Directories of a customer | Refused
tenancy/sending/credential CREDENTIALS_MAX | Credentials for outgoing mail of a customer | Refused
tenancy/mailboxes CUSTOMER_MAILBOXES_MAX | Mailboxes of a customer | Refused
tenancy/mailboxes CROWDED_MAILBOXES_MAX | The same while all lists together are nearly full | Only small \
    additions are taken
tenancy/import/mailbox_list CUSTOMER_LINES_MAX | Lines of an imported file | Refused
tenancy/import/mailbox_list CUSTOMER_WORKBOOK_BYTES_MAX | An imported workbook, unpacked | Refused
tenancy/import/mailbox_list CUSTOMER_CELLS_MAX | Cells of an imported file | Refused
tenancy/reseller RESELLERS_MAX | Resellers | Refused
tenancy/reseller CUSTOMERS_MAX | Customers of a reseller | Refused
tenancy/paging LIMIT_MAX | Items on a page of the API | 422
panel/body BODY_BYTES_MAX | Body of a request | 413
panel/body UPLOAD_BYTES_MAX | An uploaded file | 413";
const SECTIONS: [(&str, &str, &str); 5] = [
    ("Receiving mail", PER_NODE, RECEIVING),
    ("Delivering mail", CONNECTIONS, DELIVERING),
    ("Lists and records", "", OPERATING),
    ("Filter", "", FILTERING),
    ("Customers and the API", "", CUSTOMERS),
];

/// Returns the text of `docs/reference/limits.md`.
pub(super) fn page(root: &Path) -> String {
    let mut page = head("Limits", "the constants that the generator lists", INTRODUCTION);
    for (heading, introduction, table) in SECTIONS {
        let rows = Vec::from_iter(table.trim().lines().map(|line| row(root, line)));
        page += &section(heading, introduction, &["Limit", "Value", "Beyond it"], &rows);
    }
    page
}

fn row(root: &Path, line: &str) -> Vec<String> {
    let [place, subject, effect] = Vec::from_iter(line.split(" | "))[..] else { panic!("no row: {line}") };
    let (file, name) = place.split_once(' ').expect(line);
    vec![subject.into(), value(&code(root, &format!("src/{file}.rs")), name), effect.into()]
}

/// Returns the value of the constant `name`, with its unit.
fn value(code: &str, name: &str) -> String {
    let expression = constant(code, name);
    if let Some(seconds) = expression.strip_prefix("Duration::from_secs(") {
        scaled(evaluate(code, seconds.trim_end_matches(')')), &[(3600, " h"), (60, " min"), (1, " s")])
    } else if name.contains("BYTES") {
        let units = [(1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB"), (1, " bytes")];
        scaled(evaluate(code, expression), &units)
    } else {
        scaled(evaluate(code, expression), &[(1, "")])
    }
}

/// Evaluates numbers and constants of the same file, joined by `<<` and `*`.
fn evaluate(code: &str, expression: &str) -> u64 {
    if let Some((number, bits)) = expression.split_once(" << ") {
        return evaluate(code, number) << evaluate(code, bits);
    }
    let factor =
        |it: &str| it.replace('_', "").parse().unwrap_or_else(|_| evaluate(code, constant(code, it)));
    expression.split(" * ").map(factor).product()
}

/// Writes `amount` in the first unit that divides it, with commas between thousands.
fn scaled(amount: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().find(|(size, _)| amount.is_multiple_of(*size)).expect("a unit of 1");
    let mut digits = (amount / size).to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits + unit
}

#[test]
fn values_get_their_units() {
    let code = "/// A.\nconst A: u32 = 400_000;\n/// B.\nconst B: u32 = 16 * A;\n\
                /// C.\nconst C_BYTES: u32 = 24 << 10;\n/// D.\nconst D: Duration = Duration::from_secs(2 * 3600);\n";
    assert_eq!(
        ["A", "B", "C_BYTES", "D"].map(|it| value(code, it)),
        ["400,000", "6,400,000", "24 KiB", "2 h"]
    );
}

//! Pure. The calls that wait for a customer's webhook, and their signature (Standard Webhooks 1.0).
//!
//! A customer's calls go one at a time, oldest first, so an all-clear never overtakes its outage.

use aws_lc_rs::hmac;
use data_encoding::BASE64;
use holdfast_core::queue::Queue;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kind::Kind;
use crate::{CustomerId, Key, Prefix, ServiceResult, Timestamp, Transaction, View};

const SECRET_PREFIX: &str = "whsec_";
/// Time for which a call is repeated.
const TRIED_FOR_S: u64 = 86_400;
/// The first pause after a failure, and the longest.
const PAUSES_S: (u64, u64) = (5, 3600);
/// Most calls that wait for one customer. A further one displaces the oldest.
const CALLS_MAX: usize = 100;
/// Most characters of a failure's reason.
const REASON_CHARS_MAX: usize = 300;

/// A call that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    /// Its name in the list, which is also its `webhook-id`.
    pub id: String,
    /// The JSON that is posted.
    pub body: String,
    failures: u32,
    due_at: Timestamp,
    ends_at: Timestamp,
}

/// The result of the last call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WebhookResult")]
pub struct LastCall {
    /// The time.
    pub at: Timestamp,
    /// The reason why it failed; null if it got a 2xx.
    pub failure: Option<String>,
}

impl LastCall {
    /// Returns the key.
    pub fn key(customer: &CustomerId) -> Key<LastCall> {
        Key::new(Kind::WebhookResult, customer.as_str())
    }
}

fn calls(customer: &CustomerId) -> Prefix<Call> {
    Prefix::new(Kind::Webhook, &format!("{customer}/"))
}

/// Returns a new secret.
pub fn new_secret(tx: &mut Transaction<'_>) -> String {
    format!("{SECRET_PREFIX}{}", BASE64.encode(&tx.random()))
}

/// Returns the value of `webhook-signature`.
pub fn signature(secret: &str, id: &str, unix_s: u64, body: &str) -> String {
    let key = BASE64.decode(secret.trim_start_matches(SECRET_PREFIX).as_bytes()).unwrap_or_default();
    let tag =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), format!("{id}.{unix_s}.{body}").as_bytes());
    format!("v1,{}", BASE64.encode(tag.as_ref()))
}

/// Adds a call.
pub(super) fn add(tx: &mut Transaction<'_>, customer: &CustomerId, body: String) -> ServiceResult<()> {
    let calls = calls(customer);
    let now = tx.now();
    let names = tx.names(&calls);
    names.iter().rev().skip(CALLS_MAX - 1).for_each(|name| tx.delete(&calls.key(name)));
    let id = format!("msg_{:012}{:03}{:.16}", now.0, names.len(), tx.new_token());
    let call = Call { id, body, failures: 0, due_at: now, ends_at: now.plus(TRIED_FOR_S) };
    tx.put_until(&calls.key(&call.id), &call, call.ends_at)
}

/// Lists the customers for which calls wait, one item for each call.
pub fn waiting(queue: &Queue) -> impl Iterator<Item = &str> {
    queue.records().range(&Kind::Webhook.key(""), None).filter_map(|(key, _)| key.split('/').nth(1))
}

/// Returns a customer's oldest call, if it is due.
pub fn due(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<Call>> {
    let calls = calls(customer);
    let oldest = view.names(&calls).first().map(|name| view.peek(&calls.key(name))).transpose()?;
    Ok(oldest.flatten().filter(|call| call.due_at <= view.now()))
}

/// Notes the result of the call `id`, and deletes it or sets its next try.
pub fn note_result(
    tx: &mut Transaction<'_>,
    customer: &CustomerId,
    id: &str,
    failure: Option<&str>,
) -> ServiceResult<()> {
    let key = calls(customer).key(id);
    let now = tx.now();
    let Some(call) = tx.get(&key)? else { return Ok(()) };
    let due_at = now.plus((PAUSES_S.0 << call.failures.min(16)).min(PAUSES_S.1));
    if failure.is_some() && due_at < call.ends_at {
        tx.put_until(&key, &Call { failures: call.failures + 1, due_at, ..call.clone() }, call.ends_at)?
    } else {
        tx.delete(&key)
    }
    let failure = failure.map(|why| why.chars().take(REASON_CHARS_MAX).collect());
    tx.put(&LastCall::key(customer), &LastCall { at: now, failure })
}

/// Deletes the calls and the result of a webhook that is removed or replaced.
pub fn forget(tx: &mut Transaction<'_>, customer: &CustomerId) {
    tx.delete_under(calls(customer).as_str());
    tx.delete(&LastCall::key(customer));
}

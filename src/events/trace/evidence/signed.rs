//! Signs each file of the evidence at its end, so that any later version can verify it.
//!
//! A node signs `DOMAIN`, the JSON of its statement and certificates, and all octets before them.

use anyhow::Context;
use data_encoding::BASE64;

use super::document::{Evidence, FORMAT};
use super::page;
use crate::trace::receipt::Answer;
use crate::trace::signature::{Fingerprint, Signer, check_bytes};
use crate::trace::statement::Statement;
use crate::trace::verify::Trust;

const DOMAIN: &[u8] = b"Holdfast evidence, version 1\0";
/// The text before and after the signature, in HTML and in JSON.
const HTML: (&str, &str) = ("\n<!-- holdfast-evidence-1 ", " -->\n");
const JSON: (&str, &str) = (",\n  \"signature\": \"", "\"\n}\n");

fn signed_bytes(answer: &Answer, before: &str) -> Vec<u8> {
    let head = serde_json::to_vec(&(&answer.statement, &answer.certificates))
        .expect("a statement has a form in JSON");
    [DOMAIN, &head, before.as_bytes()].concat()
}

fn encode(answer: &Answer) -> String {
    BASE64.encode(&serde_json::to_vec(answer).expect("an answer has a form in JSON"))
}

/// Returns `evidence.html` and `evidence.json`. `statement` names the node. Blocks.
pub fn files(evidence: &Evidence, signer: &Signer, statement: &Statement) -> anyhow::Result<[String; 2]> {
    let sign = |text: &str, (opening, closing): (&str, &str)| {
        let before = [text, opening].concat();
        let answer = signer.sign_as(statement.clone(), &|answer| signed_bytes(answer, &before))?;
        anyhow::Ok(before + &encode(&answer) + closing)
    };
    let json = serde_json::to_string_pretty(evidence)?;
    Ok([sign(&page::render(evidence, statement), HTML)?, sign(json.trim_end_matches(['\n', '}']), JSON)?])
}

/// True if `file` claims to be evidence. No text within a receipt can make it so.
pub fn is_evidence(file: &[u8]) -> bool {
    let has = |text: &str| memchr::memmem::find(file, text.as_bytes()).is_some();
    has(HTML.0) || has(&format!("\n  \"format\": \"{FORMAT}\""))
}

/// Verifies one of the two files. Returns the signer's statement and authority.
pub fn verify(file: &[u8], trust: &Trust) -> anyhow::Result<(Statement, Fingerprint)> {
    let (opening, closing) = if file.starts_with(b"<") { HTML } else { JSON };
    let read = || {
        let text = str::from_utf8(file).ok()?.strip_suffix(closing)?;
        let (before, signature) = text.split_at(text.rfind(opening)? + opening.len());
        let answer = serde_json::from_slice(&BASE64.decode(signature.as_bytes()).ok()?).ok()?;
        (encode(&answer) == signature).then_some((before, answer))
    };
    let (before, answer) = read().context("it does not end with its signature: the evidence was changed")?;
    let authority =
        check_bytes(&signed_bytes(&answer, before), "evidence", &answer, &trust.for_answer(&answer))?;
    Ok((answer.statement, authority))
}

//! Signs the mail of clients that may relay, with the DKIM key of the operator's domain in From.
//!
//! A subdomain without a key gets the signature of its nearest parent that has one, which passes
//! DMARC's relaxed alignment. Mail of other domains, or without one clear author, stays unsigned.
//! A node that cannot open the key defers the message, because receivers may refuse it unsigned.

use std::sync::Arc;

use holdfast_authentication::author::{self, Author};
use holdfast_authentication::dkim::{BodyHasher, Signer};
use holdfast_authentication::header::Header;
use holdfast_base::clock;
use holdfast_core::queue::message::PREFIX_TAG;
use holdfast_core::smtp::reply::Reply;
use holdfast_tenancy::View;
use holdfast_tenancy::dkim_keys::{DkimKey, DkimKeys};
use holdfast_tenancy::sending::denial::Denial;

use super::client::Client;
use super::context::ListenerContext;
use super::transaction::Transaction;

/// The signature of a message while it arrives.
pub(super) struct DomainSignature {
    domain: String,
    key: DkimKey,
    /// The header without our `Received`.
    fields: Vec<u8>,
    body: BodyHasher,
}

/// A finished signature.
pub(super) struct Signed {
    /// The `DKIM-Signature` field.
    pub(super) field: Vec<u8>,
    /// The DNS name of its key.
    pub(super) key_name: String,
}

/// True if some From would get this message signed. Otherwise its header need not be read.
pub(super) fn is_possible(context: &ListenerContext, client: &Client, transaction: &Transaction) -> bool {
    client.is_author(context, transaction) && {
        let queue = context.intake.queue();
        DkimKeys::operator_domains(&queue).next().is_some() && queue.tags().contains(&PREFIX_TAG)
    }
}

impl DomainSignature {
    /// Returns `None` if no key signs for the author of these `fields`.
    ///
    /// # Errors
    /// The deferral, if a newer version has written the keys.
    pub(super) fn begin(
        context: &ListenerContext,
        client: &Client,
        transaction: &Transaction,
        fields: &[u8],
    ) -> Result<Option<DomainSignature>, Reply> {
        if !is_possible(context, client, transaction) {
            return Ok(None);
        }
        let Author::One { domain, .. } = author::find(Header::parse(fields).values("From")) else {
            return Ok(None);
        };
        let found = DkimKeys::operator_key_for(&View::new(&context.intake.queue(), clock::wall()), &domain);
        let found = found.map_err(|why| defer(context, why.to_string()))?;
        Ok(found.map(|(domain, key)| DomainSignature {
            domain: domain.into(),
            key,
            fields: fields.into(),
            body: BodyHasher::new(),
        }))
    }

    /// Takes the next bytes of the body.
    pub(super) fn absorb(&mut self, body: &[u8]) {
        self.body.update(body);
    }

    /// Signs on a thread of its own.
    ///
    /// # Errors
    /// The deferral.
    pub(super) async fn finish(self, context: &ListenerContext) -> Result<Signed, Reply> {
        let DomainSignature { domain, key, fields, body } = self;
        let signing = Arc::clone(&context.signing);
        let sign = move || {
            let opened = signing.open(&DkimKeys::of_operator(&domain), &key)?;
            let signer = Signer { key: &opened, domain: &domain, selector: &key.selector };
            let field = signer.sign(&Header::parse(&fields), &body.finish(), clock::unix_s());
            Ok(Signed { field: field.map_err(|why| why.to_string())?, key_name: key.record_name(&domain) })
        };
        let signed = holdfast_cluster::blocking(sign).await.map_err(|_| Denial::CannotSign.reply())?;
        signed.map_err(|why| defer(context, why))
    }
}

fn defer(context: &ListenerContext, why: String) -> Reply {
    context.intake.note_signing_failure(why);
    Denial::CannotSign.reply()
}

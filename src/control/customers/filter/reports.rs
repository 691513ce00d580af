//! Mail that people report as spam or as not spam. It reaches the corpus only with consent.
//!
//! The node that takes a report writes `LABEL/customer-ID/DOMAIN/HASH.eml` in `[filter] corpus`.
//! Each node overwrites and deletes the files of a domain whose consent has ended.
//!
//! It keeps up to 64 MiB for each domain and label. The files are sealed with its at-rest key, and
//! not replicated.
#![expect(clippy::disallowed_methods, reason = "writes the directory that the operator named")]

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_filter::reading;
use holdfast_filter::sealed;
use holdfast_storage::encryption::Keyring;
use holdfast_tenancy::filter::settings::DomainFilter;
use holdfast_tenancy::{Permission, ServiceError, ServiceResult, View, secret};
use schemars::JsonSchema;
use serde::Deserialize;

use super::mailbox::Place;
use crate::customers::caller::Caller;
use crate::customers::context::Service;

/// Largest reported message.
pub(in crate::customers) const REPORT_BYTES_MAX: usize = 2 << 20;
/// Most bytes of one domain and label on a node. Each file counts at least [`FILE_BYTES_MIN`].
const FOLDER_BYTES_MAX: u64 = 64 << 20;
const FILE_BYTES_MIN: u64 = 16 << 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const CONSENT_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// What a person says of a message.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ReportLabel")]
pub enum Label {
    /// It is spam.
    Spam,
    /// It is not spam.
    Ham,
}

impl Label {
    fn folder(self) -> &'static str {
        if self == Label::Spam { "spam" } else { "ham" }
    }

    pub(in crate::customers) fn words(self) -> &'static str {
        if self == Label::Spam { "spam" } else { "not spam" }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn write(folder: &Path, keys: &Keyring, message: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let sizes = entries(folder).map(|file| file.metadata().map_or(0, |it| it.len()).max(FILE_BYTES_MIN));
    if sizes.sum::<u64>() + message.len() as u64 > FOLDER_BYTES_MAX {
        return Err(io::Error::other("the domain's part of the corpus is full"));
    }
    let path = folder.join(format!("{}.eml", &secret::hash(&String::from_utf8_lossy(message))[..32]));
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?
        .write_all(&sealed::seal(keys, message))
}

/// Lists the folders of reports, each with its owner. Folders that name no customer are the operator's own.
fn folders(corpus: &Path) -> Vec<(QuarantineOwner, PathBuf)> {
    let name = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
    let owner = |folder: &Path| {
        let customer = name(folder.parent()?)?.strip_prefix("customer-")?.into();
        Some(QuarantineOwner { customer, domain: name(folder)? })
    };
    let customers =
        [Label::Spam, Label::Ham].into_iter().flat_map(|label| entries(&corpus.join(label.folder())));
    customers.flat_map(|it| entries(&it)).filter_map(|folder| Some((owner(&folder)?, folder))).collect()
}

fn erase(folder: &Path) -> io::Result<()> {
    for path in entries(folder).filter(|path| !path.is_symlink()) {
        let mut file = OpenOptions::new().write(true).open(path)?;
        io::copy(&mut io::repeat(0).take(file.metadata()?.len()), &mut file)?;
        file.sync_data()?;
    }
    fs::remove_dir_all(folder)
}

impl Service {
    /// True if reports of this owner reach a corpus.
    pub(in crate::customers) fn takes_reports(
        &self,
        view: &View<'_>,
        owner: &QuarantineOwner,
    ) -> ServiceResult<bool> {
        Ok(self.filter_section().corpus().is_some() && DomainFilter::consents(view, owner)?)
    }

    /// Adds a message to the corpus. Returns false without consent, or if it cannot be written.
    pub(in crate::customers) async fn keep_report(
        &self,
        owner: &QuarantineOwner,
        label: Label,
        message: Vec<u8>,
    ) -> bool {
        // The corpus may share its disk with the queue.
        let has_room = self.operations.readiness.intake.quarantine_room(0).spare_bytes > FOLDER_BYTES_MAX;
        if !has_room || self.read(|view| self.takes_reports(view, owner)) != Ok(true) {
            return false;
        }
        let customer =
            self.filter_section().corpus.join(label.folder()).join(format!("customer-{}", owner.customer));
        let folder = customer.join(&owner.domain);
        let keys = self.operations.handles.scanners.keys.get();
        let written = tokio::time::timeout(
            WRITE_TIMEOUT,
            holdfast_cluster::blocking(move || write(&folder, &keys, &message)),
        )
        .await;
        let written = written.map_err(io::Error::from).flatten().flatten();
        written.inspect_err(|why| tracing::warn!("a report is not in [filter] corpus: {why}")).is_ok()
    }

    /// Erases the reports of domains that no longer consent. Never ends.
    pub(crate) async fn watch_corpus(self: Arc<Self>, job: BackgroundJob) {
        loop {
            job.rest(CONSENT_POLL_INTERVAL).await;
            let section = self.filter_section();
            let intake = &self.operations.readiness.intake;
            if section.corpus().is_none()
                || !intake.is_current()
                || intake.awaits_restore()
                || !intake.handles.shared_settings.is_complete()
            {
                continue;
            }
            for (owner, folder) in
                holdfast_cluster::blocking(move || folders(&section.corpus)).await.unwrap_or_default()
            {
                if self.read(|view| DomainFilter::consents(view, &owner)) == Ok(false)
                    && let Err(why) = holdfast_cluster::blocking(move || erase(&folder)).await.flatten()
                {
                    tracing::warn!("reports without consent stay in [filter] corpus: {why}");
                    job.fail(&why);
                }
            }
        }
    }
}

impl Caller {
    /// Reports a message that is not in the quarantine, such as spam that was delivered.
    pub async fn report_message(&self, place: Place<'_>, label: Label, message: &[u8]) -> ServiceResult<()> {
        let message = message.strip_prefix(b"\xef\xbb\xbf").unwrap_or(message);
        let is_mail = message.len() <= REPORT_BYTES_MAX && reading::is_mail(message);
        let owner = self.change(|tx| {
            let scope = self.scope(tx, place, Permission::FilterChange)?;
            if !self.service.takes_reports(tx, &scope.owner)? {
                return Err(ServiceError::Refused(
                    "This domain does not share reports, so nothing was kept.".into(),
                ));
            }
            if !is_mail {
                return Err(ServiceError::invalid(
                    "message",
                    "Send a whole message of up to 2 MiB, saved as .eml. Outlook's .msg is not read.",
                ));
            }
            let event = scope.event(&format!("Reported a message as {} for", label.words()));
            Ok((scope.owner, event))
        });
        let is_kept = self.service.keep_report(&owner.await?, label, message.into()).await;
        is_kept
            .ok_or_else(|| ServiceError::Refused("We cannot keep further reports now. Tell support.".into()))
    }
}

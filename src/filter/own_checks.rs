//! Runs the learned model and the search for banned files, off the threads that serve SMTP.

use std::sync::Arc;

use holdfast_core::queue::quarantine::protection::BannedExtensions;
use tokio::sync::Semaphore;

use super::attachments::{Searched, find_banned, find_banned_quickly};
use super::model::features::Features;
use super::model::weights::Model;
use super::reading::Reading;
use super::source::Source;

/// Most large checks at once. Each may hold a whole message and an unpacked archive in memory.
const LARGE_MAX: usize = 3;
/// Largest message that is checked without waiting for those, unless it has much to unpack.
const SMALL_BYTES_MAX: u64 = 1 << 20;
/// Bytes of readable text that encrypted mail may have, such as a note on how to open it.
const NOTE_BYTES_MAX: usize = 100;

/// Their findings.
#[derive(Default)]
pub(super) struct Found {
    pub(super) points: Option<f64>,
    pub(super) files: Searched,
}

/// The checks of one message.
#[derive(Clone, Default)]
pub(super) struct Wanted {
    pub(super) model: Option<Arc<Model>>,
    pub(super) banned: Option<BannedExtensions>,
    /// True if a part is encrypted.
    pub(super) is_encrypted: bool,
}

/// True if there is text beside an encrypted part. Otherwise feigning one would silence the model.
fn has_readable_text(text: &str) -> bool {
    let is_armor = |line: &&str| {
        line.starts_with("-----") || line.bytes().all(|it| it.is_ascii_alphanumeric() || b"+/=".contains(&it))
    };
    text.lines().filter(|it| !is_armor(it)).map(str::len).sum::<usize>() > NOTE_BYTES_MAX
}

impl Wanted {
    /// Returns `None` if the message cannot be read, or `search` gives up.
    fn check(
        self,
        source: &Source,
        search: impl FnOnce(&[u8], &BannedExtensions) -> Option<Searched>,
    ) -> Option<Found> {
        let mut message = Vec::with_capacity(source.size() as usize);
        for part in source.parts() {
            message.extend_from_slice(&part.ok()?);
        }
        let files = self.banned.map_or(Some(Searched::default()), |it| search(&message, &it))?;
        let points = self.model.and_then(|model| {
            (!self.is_encrypted || has_readable_text(&Reading::of(&message).text))
                .then(|| model.points(&Features::of(&message)))
        });
        Some(Found { points, files })
    }
}

/// The bound on large checks. The slots of the scans bound the others.
pub(super) struct OwnChecks(Arc<Semaphore>);

impl Default for OwnChecks {
    fn default() -> OwnChecks {
        OwnChecks(Arc::new(Semaphore::new(LARGE_MAX)))
    }
}

impl OwnChecks {
    /// Runs them. Returns `None` if the message cannot be read.
    pub(super) async fn run(&self, source: &Source, wanted: Wanted) -> Option<Found> {
        if wanted.model.is_none() && wanted.banned.is_none() {
            return Some(Found::default());
        }
        if source.size() <= SMALL_BYTES_MAX {
            let source = source.clone();
            let wanted = wanted.clone();
            let found = holdfast_cluster::blocking(move || wanted.check(&source, find_banned_quickly));
            if let Some(found) = found.await.ok()? {
                return Some(found);
            }
        }
        let permit = self.0.clone().acquire_owned().await.ok()?;
        let source = source.clone();
        let check = move || {
            // The work goes on if its caller gives up.
            let _permit = permit;
            wanted.check(&source, |message, banned| Some(find_banned(message, banned)))
        };
        holdfast_cluster::blocking(check).await.ok()?
    }
}

#[tokio::test]
async fn neither_padding_nor_a_feigned_encryption_hides_the_text() {
    let model = Arc::new(Model::of(&vec![0.1; super::model::features::SLOTS]));
    let checks = OwnChecks::default();
    let points = async |parts: &[&str]| {
        let parts = String::from_iter(parts.iter().map(|it| format!("--a\r\n{it}\r\n")));
        let message = format!("Content-Type: multipart/mixed; boundary=a\r\n\r\n{parts}--a--\r\n");
        let wanted = Wanted { model: Some(model.clone()), banned: None, is_encrypted: parts.contains("PGP") };
        checks.run(&Source::Whole(message.into()), wanted).await.unwrap().points
    };
    let text = &format!("\r\n{}", "Claim your prize today. ".repeat(5));
    let picture = &format!("Content-Type: image/png\r\n\r\n{}", "AAAA\r\n".repeat(400_000));
    let armor = "\r\n-----BEGIN PGP MESSAGE-----\r\n\r\nhQEMA5x=";
    assert_eq!(points(&[picture, text]).await, points(&[text]).await);
    assert!(points(&[armor]).await.is_none() && points(&[text, armor]).await.is_some());
}

//! Pure. Stores the end of a directory's run, and tells people what needs them.
//!
//! Administrators get a mail at once if removals wait (it names ten), if a domain has no addresses,
//! or if a run that nobody started has moved addresses to other mailboxes. They hear of failures at
//! the third in a row, though the domain's overview warns of the first.

use holdfast_core::text::thousands;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::directory::reading::ReadingCounts;
use holdfast_tenancy::directory::result::{FeedResult, ListOutcome, ListResult};
use holdfast_tenancy::directory::runs::{DirectoryState, FAILURES_TOLD, Run, Runs};
use holdfast_tenancy::directory::settings::{Directory, Source};
use holdfast_tenancy::notices::contacts::Contacts;
use holdfast_tenancy::notices::notice::Notice;
use holdfast_tenancy::site::Site;
use holdfast_tenancy::{Actor, ServiceError, ServiceResult, Transaction, View, outbox};

/// Bytes for the added addresses that all results of a run name, and likewise for the removed ones.
const NAMED_BYTES_MAX: usize = 16 << 10;
/// Addresses of one domain, and domains, that a mail names.
const MAILED_MAX: (usize, usize) = (10, 3);
/// Most moved addresses that a mail names. Each administrator's copy is a record.
const REGROUPED_MAX: usize = 20;

/// A run to be made: the directory and its record at the start.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) directory: Directory,
    pub(super) runs: Runs,
}

/// A run that has read the whole directory.
pub(super) struct Finished {
    pub(super) counts: ReadingCounts,
    pub(super) used_old_key: bool,
    pub(super) results: Vec<FeedResult>,
}

fn paragraph(result: &ListResult) -> String {
    let Some(why) = &result.needs_force else {
        return format!("The directory has no address of {}, so that list stays as it is.\n", result.domain);
    };
    let names = Vec::from_iter(result.removed.iter().take(MAILED_MAX.0).map(|it| format!("  {it}\n")));
    let more = Some(result.removed_count - names.len()).filter(|more| *more > 0);
    format!(
        "{}: {why} We have added any new addresses, and removed none. These would go:\n\n{}{}",
        result.domain,
        names.concat(),
        more.map(|more| format!("  and {} more\n", thousands(more as u64))).unwrap_or_default(),
    )
}

impl Job {
    /// Refuses if the settings have changed, or another run was asked for or has ended.
    pub(super) fn require_current(&self, view: &View<'_>) -> ServiceResult<()> {
        let is_same = view.get(&self.directory.key())?.as_ref() == Some(&self.directory)
            && Runs::load(view, &self.directory)? == self.runs;
        is_same.ok_or(ServiceError::Changed)
    }

    /// Returns the directory as the activity names it.
    pub(super) fn actor(&self) -> Actor {
        Actor { name: format!("directory \"{}\"", self.directory.name), ..Actor::service() }
    }

    /// Mails which addresses a scheduled run has given to other mailboxes. Nobody has seen a preview of that.
    fn tell_of_regrouping(
        &self,
        tx: &mut Transaction<'_>,
        finished: &Finished,
        site: &Site,
    ) -> ServiceResult<()> {
        let all = finished.results.iter().map(|it| &it.shown).filter(|it| it.outcome != ListOutcome::Preview);
        let count: usize = all.clone().map(|it| it.regrouped_count).sum();
        if count == 0 || self.runs.request.is_some() {
            return Ok(());
        }
        let lines = Vec::from_iter(
            all.flat_map(|it| &it.regrouped).take(REGROUPED_MAX).map(|it| format!("  {it}\n")),
        );
        let more = Some(count - lines.len()).filter(|more| *more > 0);
        let text = format!(
            "Your directory says that these addresses belong to other mailboxes:\n\n{}{}\n\
             An address that was a mailbox by itself may bring its earlier mail along. If it was somebody else's, open it \
             under Mailboxes and hide its earlier mail.\n\nThe directory:\n{}{}\n",
            lines.concat(),
            more.map(|more| format!("  and {} more\n", thousands(more as u64))).unwrap_or_default(),
            site.url,
            self.directory.path(),
        );
        let customer = Customer::load(tx, &self.directory.customer)?.ok_or(ServiceError::Changed)?;
        let subject = format!("The sync of \"{}\" has moved addresses", self.directory.name);
        outbox::tell_administrators(tx, &customer, "", &subject, &text)
    }

    /// True if the stored results are on display, and come from the present settings.
    pub(super) fn shows_results(&self) -> bool {
        self.runs.revision == self.directory.revision
            && self.runs.last.as_ref().is_some_and(|last| last.failure.is_none())
    }

    /// Stores the run's `end`: what it did, or why it failed.
    pub(super) fn finish(
        &self,
        tx: &mut Transaction<'_>,
        end: &Result<Finished, String>,
        seconds: u64,
        site: &Site,
    ) -> ServiceResult<()> {
        self.require_current(tx)?;
        let name = &self.directory.name;
        let mut runs = self.runs.clone();
        let is_dry = runs.request.take().is_some_and(|request| request.dry_run);
        let (outcome, news) = match end {
            Ok(finished) => {
                self.tell_of_regrouping(tx, finished, site)?;
                self.store_results(tx, finished)?
            }
            Err(_) => (DirectoryState::Failed, Vec::new()),
        };
        if !is_dry && Feed::of(tx, &self.directory)?.iter().any(|feed| feed.is_confirmed) {
            runs.tried_at = Some(tx.now());
            runs.failures = if end.is_ok() { 0 } else { runs.failures.saturating_add(1) };
            match end {
                Err(why) if runs.failures == FAILURES_TOLD => {
                    let text = format!(
                        "We could not read your directory {FAILURES_TOLD} times in a row.\n\n{}\n\nYour recipient list \
                         stays as it is, so mail to new addresses may be refused. We keep trying.\n\nCheck the settings:",
                        why.replace('`', "")
                    );
                    self.tell(tx, &format!("The sync of \"{name}\" is failing"), &text, site)?;
                }
                Ok(_) if !news.is_empty() => {
                    let text = format!(
                        "{}\nFix the directory, or review and confirm the change:",
                        news[..news.len().min(MAILED_MAX.1)].join("\n")
                    );
                    self.tell(tx, &format!("The sync of \"{name}\" needs your decision"), &text, site)?;
                }
                _ => {}
            }
        }
        runs.synced_at = (outcome == DirectoryState::Ok).then(|| tx.now()).or(runs.synced_at);
        let failure = end.as_ref().err().cloned();
        let read = end.as_ref().ok().map(|it| it.counts.clone());
        runs.last =
            Some(Run { id: tx.new_token()[..20].into(), at: tx.now(), seconds, outcome, failure, read });
        tx.put(&Runs::key(&self.directory), &Runs { revision: self.directory.revision, ..runs })
    }

    /// Returns the state that the results give, and a paragraph for each that people have not heard of.
    fn store_results(
        &self,
        tx: &mut Transaction<'_>,
        finished: &Finished,
    ) -> ServiceResult<(DirectoryState, Vec<String>)> {
        let mut state = DirectoryState::Ok;
        let mut news = Vec::new();
        let mut directory = self.directory.clone();
        let has_changes =
            |it: &FeedResult| it.shown.added_count + it.shown.removed_count + it.shown.warnings.len() > 0;
        let share_bytes =
            NAMED_BYTES_MAX / finished.results.iter().filter(|it| has_changes(it)).count().max(1);
        for mut result in finished.results.iter().cloned() {
            let key = FeedResult::key(&directory.customer, &result.shown.domain);
            let feed = tx
                .peek(&Feed::key(&directory.customer, &result.shown.domain))?
                .ok_or(ServiceError::Changed)?;
            let earlier = tx.peek(&key)?;
            news.extend(
                (feed.is_confirmed && result.is_news(earlier.as_ref())).then(|| paragraph(&result.shown)),
            );
            state = match (result.shown.outcome, state) {
                (ListOutcome::RemovalsHeld | ListOutcome::Empty, _) => DirectoryState::NeedsAttention,
                (ListOutcome::Preview, DirectoryState::Ok) if has_changes(&result) || !feed.is_confirmed => {
                    DirectoryState::Preview
                }
                _ => state,
            };
            result.shorten(share_bytes);
            if earlier.as_ref() != Some(&result) {
                tx.put(&key, &result)?;
            }
        }
        if let Source::Graph(graph) = &mut directory.source {
            graph.reads_contacts = !finished.counts.lacks_contacts;
            if !finished.used_old_key {
                graph.keys.truncate(1);
            }
        }
        if directory != self.directory {
            tx.put(&directory.key(), &directory)?;
        }
        Ok((state, news))
    }

    /// Writes to the administrators. Contacts are outside the organization, so they get no address.
    fn tell(&self, tx: &mut Transaction<'_>, subject: &str, text: &str, site: &Site) -> ServiceResult<()> {
        let customer = Customer::load(tx, &self.directory.customer)?.ok_or(ServiceError::Changed)?;
        let path = self.directory.path();
        outbox::tell_administrators(tx, &customer, "", subject, &format!("{text}\n{}{path}\n", site.url))?;
        match tx.get(&Contacts::key(&customer.id))?.filter(|contacts| !contacts.is_empty()) {
            Some(contacts) => {
                Notice::Directory(self.directory.name.clone(), path).send(tx, &customer, &contacts, site)
            }
            None => Ok(()),
        }
    }
}

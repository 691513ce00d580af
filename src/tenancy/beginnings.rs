//! Pure. When each mailbox began. Its user and its links reach nothing from before that.
//!
//! A mailbox begins when its name enters the list, or gets a new holder. A domain's marks lie in a
//! few large records, so that a mark costs some bytes. They outlive all that they hide.

use std::collections::BTreeSet;

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::settings::Delimiter;
use serde::{Deserialize, Serialize};

use super::activity::RETENTION_DAYS;
use super::addresses;
use super::error::ServiceResult;
use super::filter::place;
use super::kind::Kind;
use super::mailboxes::LastChange;
pub use super::moment::Beginning;
use super::record::{Key, Prefix, decode};
use super::redirection;
use super::secret;
use super::transaction::Transaction;
use super::view::View;

/// Most names in one record. The merge of two such records still fits into one.
pub const NAMES_MAX: usize = 1500;
/// The names whose room a mark's own fields take.
const MARK_NAMES: usize = 6;
/// Records of one customer beyond which a domain's oldest becomes a mark for all its mailboxes.
const PAGES_MAX: usize = 1000;
/// The name that stands for all addresses that left the list before it had marks, or were no subaddresses yet.
const UNKNOWN_DEPARTURES: &str = "\n";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Mark {
    beginning: Beginning,
    /// True if it counts for all mailboxes except `names`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_for_all: bool,
    /// Hashes of names.
    names: BTreeSet<String>,
}

/// One record of marks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Page {
    marks: BTreeSet<Mark>,
}

impl Page {
    fn size(&self) -> usize {
        self.marks.iter().map(|mark| MARK_NAMES + mark.names.len()).sum()
    }

    /// Gives the records of two sides of a divided fleet the marks of both.
    pub(super) fn join(ours: &mut Page, theirs: &mut Page) -> Page {
        ours.marks.append(&mut theirs.marks);
        theirs.clone_from(ours);
        ours.clone()
    }

    fn save(&self, tx: &mut Transaction<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<()> {
        tx.put_until(&pages(owner).key(name), self, tx.now().plus(RETENTION_DAYS * 86_400))
    }
}

fn pages(owner: &QuarantineOwner) -> Prefix<Page> {
    place::prefix(Kind::Beginning, owner)
}

fn hash(name: &str) -> String {
    secret::hash(name)[..12].into()
}

/// Returns the moment from which the user of the address `name` sees its mail.
pub fn of(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<Beginning> {
    Ok(before(view, owner, name, None)?.max(redirection::of(view, owner)?.unwrap_or_default()))
}

/// Returns the beginning that the address `name` would have without its marks from `limit` on.
///
/// In an alias, the marks of its main domain count too.
pub fn before(
    view: &View<'_>,
    owner: &QuarantineOwner,
    name: &str,
    limit: Option<Beginning>,
) -> ServiceResult<Beginning> {
    let hash = hash(name);
    let mut latest = Beginning::default();
    for owner in BTreeSet::from([owner.clone(), place::followed(view, owner)]) {
        let prefix = pages(&owner);
        for (_, bytes) in view.scan(prefix.as_str(), None) {
            if [&*hash, "is_for_all"].iter().any(|it| memchr::memmem::find(bytes, it.as_bytes()).is_some()) {
                let marks = decode::<Page>(bytes)?.marks.into_iter();
                let own = marks.filter(|mark| mark.names.contains(&hash) != mark.is_for_all);
                let times = own.map(|mark| mark.beginning);
                latest = times.filter(|it| limit.is_none_or(|limit| *it < limit)).fold(latest, Ord::max);
            }
        }
    }
    Ok(latest)
}

/// Returns the name under which an address is marked when it leaves the list, if it can look like a subaddress.
pub fn departure(name: &str) -> Option<String> {
    name.contains(|it: char| !it.is_alphanumeric()).then(|| format!("\n{name}"))
}

/// Returns the latest time at which an address may have left the list without a mark.
fn unknown_departure(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<Beginning> {
    let owner = place::followed(view, owner);
    if view.scan(pages(&owner).as_str(), None).next().is_some() {
        return of(view, &owner, UNKNOWN_DEPARTURES);
    }
    let changed = LastChange::of(view, &owner.customer, &owner.domain)?.map_or(view.now(), |it| it.at);
    Ok(Beginning { at_ms: (changed.0 + 1) * 1000, index: 0 })
}

/// Returns the time from which mail to `typed` is that of the address `name`, of which it is a subaddress.
///
/// `ann-marie` may have been somebody else before it became a subaddress of `ann`.
pub fn of_subaddress(
    view: &View<'_>,
    owner: &QuarantineOwner,
    name: &str,
    typed: &str,
) -> ServiceResult<Beginning> {
    let typed = &typed[typed.find(name).unwrap_or(typed.len())..];
    let ends = typed.match_indices(|it: char| !it.is_alphanumeric()).map(|it| it.0).chain([typed.len()]);
    let mut longer = ends.filter(|end| *end > name.len()).filter_map(|end| departure(&typed[..end]));
    let mut first = of(view, owner, name)?;
    // People have hyphens in their names, but no plus signs.
    if typed.strip_prefix(name).is_some_and(|rest| rest.starts_with('-')) {
        first = first.max(unknown_departure(view, owner)?);
    }
    longer.try_fold(first, |latest, it| Ok(latest.max(of(view, owner, &it)?)))
}

/// Hides the earlier mail that a change of a domain's settings would give to somebody else.
pub fn follow_route(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    [was, now]: [&DomainSettings; 2],
    beginning: Beginning,
) -> ServiceResult<()> {
    let [had_hyphen, has_hyphen] = [was, now].map(|it| it.subaddress_delimiter != Delimiter::Plus);
    match &now.alias_of {
        Some(main) if now.alias_of != was.alias_of => {
            let (common, others) = addresses::compare_lists(tx, owner, main)?;
            // One mark holds either list, or else hides too much.
            let is_for_all = common.len() <= NAMES_MAX || others.len() > NAMES_MAX;
            let names =
                if is_for_all { common } else { others }.into_iter().take(NAMES_MAX).map(hash).collect();
            add(tx, owner, Mark { beginning, is_for_all, names })
        }
        None if has_hyphen && !had_hyphen => mark(tx, owner, Some(&[UNKNOWN_DEPARTURES.into()]), beginning),
        _ => Ok(()),
    }
}

/// Gives a domain its first mark, so that later changes of its list hide nothing but their own names.
pub fn start(tx: &mut Transaction<'_>, owner: &QuarantineOwner, now: Beginning) -> ServiceResult<()> {
    if tx.names(&pages(owner)).is_empty() { mark(tx, owner, Some(&[]), now) } else { Ok(()) }
}

/// Marks up to [`NAMES_MAX`] `names`, or for `None` all mailboxes of the domain.
pub fn mark(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    names: Option<&[String]>,
    beginning: Beginning,
) -> ServiceResult<()> {
    let hashes = names.into_iter().flatten().map(|name| hash(name));
    add(tx, owner, Mark { beginning, is_for_all: names.is_none(), names: hashes.collect() })
}

fn add(tx: &mut Transaction<'_>, owner: &QuarantineOwner, new: Mark) -> ServiceResult<()> {
    let prefix = pages(owner);
    let beginning = new.beginning;
    tx.guard(&prefix);
    let all = tx.names(&prefix);
    let last = all.last().cloned().unwrap_or_else(|| format!("{:08}", 0));
    let mut name = last.clone();
    let mut page = tx.get(&prefix.key(&last))?.unwrap_or_default();
    if all.is_empty() && !new.is_for_all {
        let beginning = unknown_departure(tx, owner)?.min(beginning);
        page.marks.insert(Mark { beginning, is_for_all: false, names: [hash(UNKNOWN_DEPARTURES)].into() });
    }
    let horizon_ms = beginning.at_ms.saturating_sub(RETENTION_DAYS * 86_400_000);
    page.marks.retain(|mark| mark.beginning.at_ms >= horizon_ms);
    if !page.marks.is_empty() && page.size() + new.names.len() > NAMES_MAX {
        name = format!("{:08}", last.parse::<u32>().unwrap_or(0) + 1);
        page = Page::default();
    }
    let is_full =
        tx.scan(&Kind::Beginning.key(&format!("{}/", owner.customer)), None).nth(PAGES_MAX).is_some();
    if let Some(oldest) = all.first().filter(|it| is_full && **it != name).map(|it| prefix.key(it)) {
        let latest = tx.get(&oldest)?.and_then(|mut it| it.marks.pop_last());
        page.marks.extend(latest.map(|it| Mark { is_for_all: true, names: BTreeSet::new(), ..it }));
        tx.delete(&oldest);
    }
    page.marks.insert(new);
    page.save(tx, owner, &name)
}

/// Returns the key of a mailbox's beginning after its last undo. A repeated request finds it.
pub fn undo_key(owner: &QuarantineOwner, name: &str) -> Key<Beginning> {
    place::prefix(Kind::FormerHolder, owner).key(&format!("undone/{}", hash(name)))
}

/// Takes back the marks that `names` got at `beginning`.
pub fn take_back(
    tx: &mut Transaction<'_>,
    owner: &QuarantineOwner,
    names: &[String],
    beginning: Beginning,
) -> ServiceResult<()> {
    let prefix = pages(owner);
    let hashes = BTreeSet::from_iter(names.iter().map(|name| hash(name)));
    let time = beginning.at_ms.to_string();
    let has_time = |bytes: &[u8]| memchr::memmem::find(bytes, time.as_bytes()).is_some();
    let found = tx.scan(prefix.as_str(), None).filter(|(_, bytes)| has_time(bytes));
    for name in Vec::from_iter(found.map(|(name, _)| name.to_owned())) {
        let Some(page) = tx.get(&prefix.key(&name))? else { continue };
        let without = |mark: Mark| match (mark.beginning == beginning, mark.is_for_all) {
            (false, _) => mark,
            (true, true) => Mark { names: &mark.names | &hashes, ..mark },
            (true, false) => Mark { names: &mark.names - &hashes, ..mark },
        };
        let new = Page { marks: page.marks.iter().cloned().map(without).collect() };
        if new != page {
            new.save(tx, owner, &name)?;
        }
    }
    Ok(())
}

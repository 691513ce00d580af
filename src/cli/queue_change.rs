//! The commands that change queued messages: count them, ask the operator, change them, report.
//!
//! In a fleet each cluster changes its own mail. The exit status is 3 if a change has not reached
//! every cluster that has the mail or a copy of it.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use anyhow::{bail, ensure};
use clap::Args;
use holdfast_control::admin::calls;
use holdfast_control::admin::client::RequestFailed;
use holdfast_control::operations::queue_change::{ARRIVALS_MAX, QueueAction};
use holdfast_control::operations::selector::{MessageState, Selector};
use holdfast_core::text::counted;
use holdfast_events::trace::wording::listed;
use serde_json::json;

use super::fleet_directory::FleetAccess;
use super::fleet_reach::{Reach, Site, incomplete};
use super::selection::MessageSelection;
use super::{print, queue_list};

/// The options of every command that changes messages.
#[derive(Args)]
pub(super) struct ChangeOptions {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Only count the messages
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    access: FleetAccess,
    #[command(flatten)]
    selection: MessageSelection,
}

impl ChangeOptions {
    /// Selects all messages, as far as no selector narrows that.
    pub(super) fn or_all(self) -> ChangeOptions {
        ChangeOptions { selection: self.selection.or_all(), ..self }
    }
}

/// The sum of one cluster's answers to the requests of a command.
#[derive(Default)]
struct Counts {
    messages: usize,
    in_transit: usize,
    missing: usize,
    /// The newest selected message, from a dry run.
    last: Option<String>,
    /// The selected messages' times of arrival, from a dry run with a limit in a fleet.
    arrivals: Vec<u64>,
    lagging_keepers: BTreeSet<String>,
    /// The failure that ended the requests.
    error: Option<anyhow::Error>,
}

/// One command's change.
struct Change<'a> {
    action: &'a QueueAction,
    options: &'a ChangeOptions,
    reach: Reach,
    selectors: Vec<Selector>,
    /// In a fleet, the only message that the operator named.
    named: Option<String>,
    /// In a fleet, each cluster's share of `--limit`; empty without one.
    shares: Vec<usize>,
}

/// Counts the messages, asks the operator, and changes them.
pub(super) fn change(action: &QueueAction, options: &ChangeOptions) -> anyhow::Result<()> {
    let selectors = options.selection.selectors()?;
    let mut change = Change {
        action,
        options,
        reach: Reach::open(&options.access)?,
        selectors,
        named: None,
        shares: Vec::new(),
    };
    if change.reach.is_fleet() {
        change.spread()?;
    }
    // A retry is harmless, and scripts rely on its not asking.
    if !options.dry_run && *action == QueueAction::Retry {
        let done = change.send(false, &|_, selector| Some(selector));
        change.reach.note_unasked();
        return change.report(done, false);
    }
    // Without a question, one match is enough, which spares a second scan of the whole queue.
    let first = |limit: Option<usize>| {
        if options.yes && !options.dry_run { Some(limit.unwrap_or(1).min(1)) } else { limit }
    };
    let found = change.send(true, &|_, selector| Some(Selector { limit: first(selector.limit), ..selector }));
    change.reach.note_unasked();
    let found = all_answered(found)?;
    let messages: usize = found.iter().map(|counts| counts.messages).sum();
    let is_in_fleet = !change.reach.sites[0].name().is_empty();
    if options.dry_run || messages == 0 && !is_in_fleet {
        return change.report(found, true);
    }
    let is_asked =
        !options.yes && messages > 0 && (*action != QueueAction::Release || std::io::stdin().is_terminal());
    if is_asked {
        let is_confirmed = print::confirm(&question(action, messages), options.selection.reads_stdin());
        ensure!(is_confirmed, "nothing was {}; --yes confirms in advance", action.words().1);
    }
    let mut done = change.send(false, &|at, selector| match found[at].messages {
        // A repeated command changes nothing, and still learns whether the keepers have the first one's result.
        0 if messages > 0 => None,
        0 => Some(Selector { ids: Some(Vec::new()), ..Selector::default() }),
        _ if is_asked => Some(Selector { up_to: found[at].last.clone(), ..selector }),
        _ => Some(selector),
    });
    for (done, found) in done.iter_mut().zip(&found).filter(|(_, found)| found.messages == 0) {
        done.missing = found.missing;
    }
    change.report(done, false)
}

/// Returns the first failure among the answers to a dry run.
fn all_answered(mut counts: Vec<Counts>) -> anyhow::Result<Vec<Counts>> {
    counts.iter_mut().find_map(|counts| counts.error.take()).map_or(Ok(counts), Err)
}

fn question(action: &QueueAction, count: usize) -> String {
    let messages = counted(count, "message");
    match action {
        QueueAction::Hold => format!("Put {messages} on hold?"),
        QueueAction::Release | QueueAction::Retry => format!("Deliver {messages} now?"),
        QueueAction::Bounce(_) => format!("Return {messages} as refused, and erase any that cannot go back?"),
        QueueAction::Expire => format!("Return {messages} as expired, and erase any that cannot go back?"),
        QueueAction::Remove => format!("Remove {messages} without telling their senders?"),
    }
}

impl Change<'_> {
    /// Rewrites the selectors for several clusters: each lacks most ids, and a limit covers them all.
    fn spread(&mut self) -> anyhow::Result<()> {
        for selector in self.selectors.iter_mut().filter(|selector| selector.id.is_some()) {
            self.named = selector.id.take();
            selector.ids = Some(Vec::from_iter(self.named.clone()));
        }
        let Some(limit) = self.selectors[0].limit else { return Ok(()) };
        ensure!(
            limit <= ARRIVALS_MAX,
            "--limit: in a fleet, use at most {ARRIVALS_MAX}, or another selector"
        );
        let found = all_answered(self.send(true, &|_, selector| Some(selector)))?;
        let arrivals =
            found.iter().enumerate().flat_map(|(at, it)| it.arrivals.iter().map(move |time| (*time, at)));
        let mut arrivals = Vec::from_iter(arrivals);
        arrivals.sort_unstable();
        self.shares = vec![0; found.len()];
        arrivals.into_iter().take(limit).for_each(|(_, at)| self.shares[at] += 1);
        Ok(())
    }

    /// Sends each cluster what `adapt` makes of the selectors, given the cluster's position.
    fn send(
        &self,
        dry_run: bool,
        adapt: &(dyn Fn(usize, Selector) -> Option<Selector> + Sync),
    ) -> Vec<Counts> {
        self.reach.each(&|at, site| {
            let mut counts = Counts::default();
            let share = |selector: &Selector| Selector {
                limit: self.shares.get(at).copied().or(selector.limit),
                ..selector.clone()
            };
            let mut selectors = self.selectors.iter().filter_map(|selector| adapt(at, share(selector)));
            counts.error =
                selectors.try_for_each(|selector| self.send_one(site, selector, dry_run, &mut counts)).err();
            counts
        })
    }

    fn send_one(
        &self,
        site: &Site,
        selector: Selector,
        dry_run: bool,
        counts: &mut Counts,
    ) -> anyhow::Result<()> {
        let limit = selector.limit.map(|limit| limit.saturating_sub(counts.messages + counts.in_transit));
        let call = calls::queue_change(self.action.clone(), Selector { limit, ..selector }, dry_run);
        let answer = site.call(&call)?.typed;
        counts.messages += answer.messages();
        counts.in_transit += answer.in_transit.unwrap_or(0);
        counts.missing += answer.missing;
        counts.last = answer.last.flatten().or(counts.last.take());
        counts.arrivals.extend(answer.arrivals);
        counts.lagging_keepers = answer.lagging_keepers.into_iter().collect();
        Ok(())
    }

    fn named_count(&self) -> usize {
        self.selectors.iter().filter_map(|selector| selector.ids.as_ref()).map(Vec::len).sum()
    }

    /// Counts the selected messages that no answering cluster may change, and names their homes.
    fn out_of_reach(&self) -> anyhow::Result<(usize, Vec<String>)> {
        let mut count = 0;
        let mut homes = BTreeSet::new();
        let may_have_any = self.reach.has_stranded || !self.reach.silent.is_empty();
        for selector in self.selectors.iter().filter(|_| may_have_any) {
            queue_list::each(&self.reach, selector, &mut |row| {
                if row.kept_by.is_some() || row.state == MessageState::Stranded.word() {
                    count += 1;
                    homes.extend(row.typed.home);
                }
            })?;
        }
        Ok((count, homes.into_iter().collect()))
    }

    fn report(&self, mut counts: Vec<Counts>, is_count: bool) -> anyhow::Result<()> {
        let errors = Vec::from_iter(counts.iter_mut().filter_map(|counts| counts.error.take()));
        let sum = |of: fn(&Counts) -> usize| counts.iter().map(of).sum::<usize>();
        let is_unknown =
            errors.iter().any(|it| it.downcast_ref::<RequestFailed>().is_some_and(|it| it.0.unknown));
        if errors.len() == counts.len()
            && (!self.reach.is_fleet() || !is_unknown && sum(|it| it.messages) == 0)
        {
            return errors.into_iter().next().map_or(Ok(()), Err);
        }
        let (unreached, homes) = if errors.is_empty() { self.out_of_reach()? } else { Default::default() };
        // Each named message is missing in all clusters but its home.
        let missing =
            sum(|it| it.missing).saturating_sub(self.named_count() * (counts.len() - 1) + unreached);
        if let Some(id) = self.named.as_ref().filter(|_| missing > 0 && errors.is_empty()) {
            return Err(queue_list::not_found(&self.reach, id));
        }
        self.print(&counts, missing, is_count);
        let mut gaps = Vec::from_iter(errors.iter().map(|error| format!("{error:#}")));
        gaps.extend(self.gaps(&counts, (unreached, &homes), missing));
        if self.options.dry_run {
            gaps.iter().for_each(|gap| eprintln!("note: {gap}"));
        } else if !gaps.is_empty() {
            return Err(incomplete(gaps.join("\nholdfast: ")));
        }
        if missing > 0 {
            bail!(
                "{} not in the queue",
                counted(missing, "named message") + if missing == 1 { " is" } else { " are" }
            );
        }
        Ok(())
    }

    /// Describes what a change has not reached: keepers, stranded mail and silent clusters.
    fn gaps(&self, counts: &[Counts], (unreached, homes): (usize, &[String]), missing: usize) -> Vec<String> {
        let mut gaps = Vec::new();
        let participle = self.action.words().1;
        for (site, counts) in self.reach.sites.iter().zip(counts) {
            for keeper in &counts.lagging_keepers {
                let home = site.name();
                gaps.push(format!("the backup datacenter {keeper} has not confirmed the changes of {home}; it gets them when it answers, but a takeover before that may undo them"));
            }
        }
        if unreached > 0 {
            let messages = counted(unreached, "selected message");
            gaps.push(format!("{messages} of {} cannot be {participle} now; run this again when the datacenter that owns that mail answers", listed(homes)));
        } else if self.named_count() == 0 || missing > 0 {
            let silent = self.reach.silent.iter().filter(|silent| !silent.is_lost);
            gaps.extend(
                silent.map(|it| {
                    format!("no mail is {participle} in {}; run this again when it answers", it.name)
                }),
            );
        }
        gaps
    }

    fn print(&self, counts: &[Counts], missing: usize, is_count: bool) {
        let participle = self.action.words().1;
        let messages: usize = counts.iter().map(|counts| counts.messages).sum();
        let in_transit: usize = counts.iter().map(|counts| counts.in_transit).sum();
        let sites = self.reach.sites.iter().zip(counts);
        if self.options.access.json {
            let mut object = json!({ participle: messages, "in_transit": in_transit, "missing": missing, "dry_run": is_count });
            if !self.reach.sites[0].name().is_empty() {
                let cluster = |(site, it): (&Site, &Counts)| json!({ "name": site.name(), participle: it.messages, "lagging_keepers": it.lagging_keepers });
                let clusters = Vec::from_iter(sites.map(cluster));
                let silent = self.reach.silent_names();
                print::add_keys(&mut object, json!({"clusters": clusters, "silent": silent}));
            }
            return println!("{object}");
        }
        let homes = sites.filter(|(site, counts)| site.name.is_some() && counts.messages > 0);
        let homes =
            Vec::from_iter(homes.map(|(site, counts)| format!("{} in {}", counts.messages, site.name())));
        let homes = if homes.is_empty() { String::new() } else { format!(" ({})", homes.join(", ")) };
        println!("{messages} {}{participle}{homes}", if self.options.dry_run { "would be " } else { "" });
        if in_transit > 0 {
            match in_transit {
                1 => eprintln!("1 is being delivered at this moment, and its result counts"),
                _ => eprintln!("{in_transit} are being delivered at this moment, and their results count"),
            }
        }
    }
}

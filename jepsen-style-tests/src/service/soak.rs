//! One run of the whole service. The first primary burns halfway through.
//!
//! No process of the third datacenter is ever ended, so a leak has the whole run to show.
//!
//! Three datacenters run with panel, scanners, a learned model, smarthost and log stores in a
//! network of their own, where rspamd reports at each start that it has no network. Eleven faults of
//! a cluster take turns, while a customer's server rejects the mail for one mailbox. After each, a
//! log store or rspamd is killed, a person joins the directory, the rejected mail is delivered
//! again, and a reseller releases a quarantined message.
//!
//! The verdict's counts and guarantees are those of the fleet's workload. These checks appear as
//! the guarantee `S`:
//!
//! | Checked besides the guarantees | Against |
//! | --- | --- |
//! | Each acknowledged message is delivered, reported or listed in the quarantine | The customers' server and the API |
//! | Each such message is in its customer's log export, once, and in no other customer's | The exports. Only a datacenter that had a fault may lack a message, and the evidence must then report a gap |
//! | After each fault, only its recipient and their reseller see a message that was quarantined for an alias | The panel and the API, asked as two mailbox users and two resellers |
//! | After each fault, all nodes use the learned model | `holdfast filter model` |
//! | The evidence's counts of messages, TLS and copies; its downtime | What the senders saw |
//! | Memory, and disk without journals, at the end | Their values after the first fault, plus 64 MiB for caches and 40 MiB for spare segments |

use std::path::Path;
use std::time::{Duration, Instant};

use super::customers::Customers;
use super::fates::Fates;
use super::levels::Levels;
use super::site::Site;
use super::stores::Stores;
use super::traffic::{Letter, Traffic};
use super::{Finding, evidence};
use crate::checkers::history::History;
use crate::fleet::trial::{NAMES, Trial};
use crate::fleet::{Fleet, Setup, nemesis, polled};
use crate::folder::{Options, keep_history};
use crate::random::Random;
use crate::tools::PATIENCE;

/// The faults that take turns, each with the number of datacenters that it may strike.
const FAULTS: [(&str, usize); 11] = [
    ("lose-datacenter", 2),
    ("cut-link", 3),
    ("slow-quorum", 2),
    ("kill-a-leader", 2),
    ("flap-a-leader", 3),
    ("freeze-datacenter", 3),
    ("isolate-datacenter", 3),
    ("fill-datacenter", 2),
    ("kill-datacenter", 2),
    ("drain", 3),
    ("restore", 2),
];
/// Longest wait for memory and disk. The pieces of a broken-off message are kept for ten minutes.
const LEVEL_WITHIN: Duration = Duration::from_secs(720);

/// Runs the soak on so many `cells`, and adds each fault to `options`. Returns `None` if a program is missing.
pub fn run(options: &mut Options, cells: u64, folder: &Path) -> Option<(History, Vec<Finding>)> {
    crate::machines::hosts::run("ip link set lo up").expect("a network of our own");
    let mut site = Site::start()?;
    let rate = options.fleet_rate?.div_ceil(2);
    let mut random = Random::new(options.seed);
    let fleet = site.fleet(Setup::of_cells(&NAMES, cells), 636, |_, text| text);
    let mut stores = Stores::start(&fleet)?;
    let mut customers = Customers::sign_up(&fleet)?;
    let mut trial = Trial::start(fleet, rate, options.seed);
    let traffic = Traffic::start(&trial.fleet, &customers.login, rate, &trial.record);
    let began = Instant::now();
    let length = Duration::from_secs(options.seconds);
    let mut faults = FAULTS.into_iter().cycle();
    let mut levels = Vec::new();
    let mut has_burnt = false;
    while !has_burnt || began.elapsed() < length {
        let burns = !has_burnt && began.elapsed() >= length / 2;
        let (name, choices) = if burns { ("burn", 1) } else { faults.next()? };
        let cell = trial.fleet.of_cell(if burns { 1 } else { random.within(1, cells + 1) });
        let victim = random.pick(&cell[..choices]).as_str();
        let other = cell.iter().rfind(|it| *it != victim)?;
        let files = trial.fleet.nodes(victim).dir().to_owned();
        options.nemeses.extend((!options.nemeses.iter().any(|it| it == name)).then(|| name.into()));
        Customers::reject_mail(&trial.fleet);
        if !trial.inflict_and_mend_at(&nemesis::named(name)?, victim, other) {
            break;
        }
        match customers.rounds % 8 {
            _ if burns => stores.follow_rebuild(&trial.fleet, victim, &files),
            3 => site.rspamd.restart(),
            _ => {
                let index = random.within(0, stores.0.len() as u64);
                stores.0[index as usize].start();
            }
        }
        has_burnt |= burns;
        customers.work(&trial.fleet, victim);
        let now = Levels::of(&trial.fleet);
        eprintln!(
            "{:>7} ms  well again; a node has up to {} MiB in memory and {} on disk",
            trial.record.now(),
            now.memory,
            now.disk
        );
        levels.push(now);
    }
    let letters = traffic.stop();
    customers.deliver_again(&trial.fleet, NAMES[0]);
    let listed = customers.wait_quarantined(&trial.fleet, NAMES[0], &letters);
    for ids in Vec::from_iter(listed.difference(&customers.recovered).map(String::as_str)).chunks(100) {
        trial.fleet.run(NAMES[0], &format!("quarantine discard {}", ids.join(" ")));
    }
    let history = trial.finish();
    let fleet = &trial.fleet;
    keep_history(folder, options, &history);
    fleet.keep_logs(folder).expect("the files of the run");
    keep(folder, "letters", &letters);

    let text = format!(
        "after each of {} faults a new person got a mailbox, all nodes had the learned model, and each saw \
         only their own; a reseller released {} messages, and {} rejected ones were delivered again",
        customers.rounds,
        customers.recovered.len(),
        customers.delivered_again
    );
    if customers.delivered_again == 0 {
        customers.failures.push("no rejected mail was kept".into());
    }
    let mut findings = vec![Finding::unless(text, customers.failures.drain(..))];
    findings.extend(
        Fates::new(fleet.panel().server.taken(), listed, customers.recovered.clone())
            .check(&letters, &history.windows()),
    );
    findings.extend(audit(fleet, &stores, &customers, &letters, &history, folder));
    if !levels.is_empty() {
        polled(LEVEL_WITHIN, || Levels::of(fleet).check(&levels).iter().all(|it| it.holds));
        findings.extend(Levels::of(fleet).check(&levels));
    }
    Some((history, findings))
}

/// Fetches each customer's evidence and archives, and checks them.
fn audit(
    fleet: &Fleet,
    stores: &Stores,
    customers: &Customers,
    letters: &[Letter],
    history: &History,
    folder: &Path,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, tenant) in customers.tenants.iter().enumerate() {
        let evidence = fleet.panel().api().get(&format!("{}/evidence?from=2020-01-01", tenant.path)).json();
        let rows = stores.0[0].export(fleet.nodes(NAMES[0]), &tenant.id);
        keep(folder, &format!("evidence-{}", tenant.domain), &[&evidence]);
        keep(folder, &format!("rows-{}", tenant.domain), &rows);
        if index == 0 {
            let times = history.sent().filter(|it| it.1.id.is_some()).map(|it| it.0);
            findings.push(evidence::check_availability(
                &evidence,
                times.chain(letters.iter().filter(|it| it.code == 250).map(|it| it.at)).collect(),
            ));
        }
        let own = evidence::check(index, &rows, &evidence, letters, &history.windows());
        findings.extend(
            own.into_iter().map(|it| Finding { text: format!("{}: {}", tenant.domain, it.text), ..it }),
        );
    }
    for command in ["logs verify", "logs status"] {
        let failure = (!polled(PATIENCE, || fleet.ask(NAMES[0], command).status.success()))
            .then(|| format!("{:?}", fleet.ask(NAMES[0], command)));
        findings.push(Finding::unless(format!("`{command}` passes"), failure.into_iter()));
    }
    findings
}

fn keep(folder: &Path, name: &str, items: &[impl serde::Serialize]) {
    let lines = items.iter().map(|it| serde_json::to_string(it).expect("plain data") + "\n");
    std::fs::write(folder.join(format!("{name}.jsonl")), String::from_iter(lines))
        .expect("the files of the run");
}

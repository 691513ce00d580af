//! `holdfast filter learn`, `train`, `model`, `forget` and `rollback`: the filter's learned model.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use data_encoding::BASE64;
use holdfast_base::clock;
use holdfast_cluster::BODY_BYTES_MAX;
use holdfast_control::admin::calls::{self, Call, Item};
use holdfast_control::operations::model::ModelReport;
use holdfast_core::text::{Table, short_duration, thousands};
use holdfast_filter::model::choice::{self, Learned, Rates, SCORES};
use holdfast_filter::model::rounds::Round;
use holdfast_filter::model::weights::Model;
use holdfast_filter::rules::corpus::Corpus;
use holdfast_filter::rules::learn::{self, Lesson};
use holdfast_filter::rules::seed;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::access::{Access, block_on};

/// Fewest messages of each label, and most of both.
const MESSAGES: (usize, usize) = (100, 500_000);
/// The newest one of so many messages is held back to measure the model.
const HELD_BACK_ONE_IN: usize = 5;
/// Most repetitions of a step. Their pauses double, and together outlast an election.
const REPEATS_MAX: u32 = 7;
/// Time for all nodes to load a model.
const SPREAD_TIME: Duration = Duration::from_secs(60);
/// Rounds of training that `filter model` prints.
const ROUNDS_SHOWN: usize = 10;
const PAUSE: Duration = Duration::from_millis(300);

#[derive(Args)]
pub(super) struct Lessons {
    /// Wanted mail: .eml files, mboxes, Maildirs, or folders of them
    #[arg(long, value_name = "MAIL", required = true, num_args = 1..)]
    ham: Vec<PathBuf>,
    /// Unwanted mail, in the same forms
    #[arg(long, value_name = "MAIL", required = true, num_args = 1..)]
    spam: Vec<PathBuf>,
    /// Begin with no weights, instead of those of the shipped model
    #[arg(long)]
    no_seed: bool,
    /// The at-rest keys of the nodes that have encrypted some of the files
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Take at most so many messages of each kind, always the same ones
    #[arg(long, value_name = "N")]
    limit: Option<std::num::NonZeroUsize>,
}

#[derive(Args)]
pub(super) struct Learn {
    #[command(flatten)]
    lessons: Lessons,
    /// Print the rates, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Go on although the labels seem swapped, or the new model is worse than the one in use
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    access: Access,
}

#[derive(Args)]
pub(super) struct Train {
    #[command(flatten)]
    lessons: Lessons,
    /// Begin with the model in this file
    #[arg(long, value_name = "FILE", conflicts_with = "no_seed")]
    from: Option<PathBuf>,
    /// The file to create. It tells which words the mail had, so guard it like the mail
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

fn number(count: usize) -> String {
    thousands(count as u64)
}

impl Lessons {
    /// Returns the lessons, oldest first, and the Unix time of each.
    fn read(&self) -> anyhow::Result<(Vec<Lesson>, Vec<i64>)> {
        eprintln!("Looking for messages...");
        let limit = self.limit.map_or(usize::MAX, usize::from);
        let keys = holdfast_node::at_rest_keys::named_keyring(
            "--key-file",
            &self.key_file.clone().unwrap_or_default(),
        )?;
        let mut corpus = Corpus::read(&self.ham, &self.spam, &keys, limit, &mut |it| eprintln!("{it}"))?;
        corpus.samples.sort_by_key(|it| it.unix_s);
        let [ham, spam] = [false, true].map(|it| corpus.count(it));
        eprintln!(
            "Found {} ham and {} spam; skipped {} unreadable, and {} under both labels.",
            number(ham),
            number(spam),
            corpus.unreadable,
            corpus.mislabelled
        );
        ensure!(
            ham + spam <= MESSAGES.1,
            "that is more than {} messages; take fewer with --limit",
            number(MESSAGES.1)
        );
        let mut lessons = Vec::new();
        let mut times = Vec::new();
        let mut seen = BTreeSet::new();
        let all = corpus.samples.len();
        for (sample, done) in corpus.samples.iter().zip(1_usize..) {
            let lesson = (sample.features().with_context(|| sample.name())?, sample.is_spam);
            // A copy among the mail that is held back would flatter the rates.
            if seen.insert(BuildHasherDefault::<DefaultHasher>::default().hash_one(&lesson)) {
                lessons.push(lesson);
                times.push(sample.unix_s);
            }
            if done.is_multiple_of((all / 20).max(1000)) {
                eprintln!("Read {} of {}.", number(done), number(all));
            }
        }
        let spam = lessons.iter().filter(|it| it.1).count();
        let ham = lessons.len() - spam;
        if lessons.len() < all {
            eprintln!("Skipped {} with the same words as another.", number(all - lessons.len()));
        }
        ensure!(
            ham.min(spam) >= MESSAGES.0,
            "{ham} ham and {spam} spam are too few; a model needs {} different messages of each, and wants thousands",
            MESSAGES.0
        );
        Ok((lessons, times))
    }

    /// Returns the model to begin with, and the mail that is taught beside the operator's.
    fn start(&self) -> (Model, Vec<Lesson>) {
        if self.no_seed { Default::default() } else { (seed::model(), seed::mail()) }
    }
}

/// Reads the model in a file.
#[expect(clippy::disallowed_methods, reason = "reads the file that the operator named")]
pub(super) fn read_model(file: &Path) -> anyhow::Result<Model> {
    let read = || anyhow::Ok(Model::decode(&std::fs::read(file)?)?);
    read().with_context(|| format!("the model in {}", file.display()))
}

#[expect(clippy::disallowed_methods, reason = "writes the file that the operator named")]
pub(super) fn train(Train { lessons, from, out }: &Train) -> anyhow::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    ensure!(!out.exists(), "--out {}: exists; name a new file", out.display());
    let (start, shipped) = match from {
        Some(file) => (read_model(file)?, Vec::new()),
        None => lessons.start(),
    };
    let model = learn::teach(&start, lessons.read()?.0.iter().chain(&shipped).collect());
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(out);
    file.and_then(|mut it| it.write_all(&model.encode()))
        .with_context(|| format!("--out {}", out.display()))?;
    println!("Wrote {} weights to {}.", number(model.size()), out.display());
    Ok(())
}

fn pause(time: Duration) -> anyhow::Result<()> {
    block_on(Box::pin(async {
        tokio::time::sleep(time).await;
        Ok(())
    }))
}

/// Makes a call until it succeeds, as it does once a new leader is elected.
fn insist<A: DeserializeOwned>(access: &Access, call: &Call<A>) -> anyhow::Result<Item<A>> {
    for doublings in 0..REPEATS_MAX {
        match access.call(call) {
            Err(_) => pause(PAUSE * (1 << doublings))?,
            result => return result,
        }
    }
    access.call(call)
}

/// Fetches the model that counts. Nodes that lack it may use the seed, so that stands in.
fn present_model(access: &Access, report: &ModelReport) -> Model {
    let fetch = || {
        let id = report.choice.id()?;
        let parts = report.choice.learned.as_ref()?.parts;
        let part = |number| BASE64.decode(access.call(calls::model_read(id, number)).ok()?.as_bytes()).ok();
        Model::decode(&(0..parts).map(part).collect::<Option<Vec<_>>>()?.concat()).ok()
    };
    fetch().unwrap_or_else(seed::model)
}

fn print_rates(columns: &[(&str, &Rates)]) {
    let table = columns.iter().fold(Table::new(2).left("", 24), |table, (title, _)| table.right(title, 16));
    println!("{}", table.heading());
    for (is_spam, label) in [(false, "ham quarantined"), (true, "spam caught")] {
        for (at, score) in SCORES.iter().enumerate() {
            let cell = |(_, it): &(&str, &Rates)| {
                let (count, all) =
                    if is_spam { (it.spam_caught[at], it.spam) } else { (it.ham_quarantined[at], it.ham) };
                format!("{count} = {:5.1} %", 100.0 * count as f64 / all.max(1) as f64)
            };
            let cells =
                Vec::from_iter([format!("{label} at {score}")].into_iter().chain(columns.iter().map(cell)));
            println!("{}", table.row(&Vec::from_iter(cells.iter().map(|it| it as &dyn std::fmt::Display))));
        }
    }
}

/// Divides lessons that are in the order of time into the older ones, and the indexes of the newest of each label.
fn hold_back(lessons: &[Lesson]) -> (Vec<&Lesson>, Vec<usize>) {
    let mut older = Vec::new();
    let mut held = Vec::new();
    for is_spam in [false, true] {
        let all = Vec::from_iter((0..lessons.len()).filter(|at| lessons[*at].1 == is_spam));
        let (first, last) = all.split_at(all.len() - all.len() / HELD_BACK_ONE_IN);
        older.extend(first.iter().map(|at| &lessons[*at]));
        held.extend(last);
    }
    (older, held)
}

/// Says why the rates `new` speak against a model.
fn objection(old: &Rates, new: &Rates) -> Option<&'static str> {
    if learn::harms(old, new) {
        Some(
            "the new model quarantines over 1 % of the ham; look for wrong labels, add varied ham, or use --force",
        )
    } else if learn::catches_less(old, new) {
        Some(
            "the new model catches less than the one in use; look for wrong labels, add recent spam, or use --force",
        )
    } else {
        None
    }
}

pub(super) fn learn(Learn { lessons: options, dry_run, force, access }: &Learn) -> anyhow::Result<()> {
    let before = access.call(calls::model_prepare())?;
    let (lessons, times) = options.read()?;
    let (start, shipped) = options.start();
    ensure!(
        *force || !learn::seems_swapped(&seed::model(), &lessons),
        "the ham looks more like spam than the spam does, so nothing was changed; check that --ham and --spam are not \
         swapped, or use --force"
    );
    let (mut older, held) = hold_back(&lessons);
    let first_unix_s = held.iter().map(|at| times[*at]).min().unwrap_or(0);
    let held = Vec::from_iter(held.iter().map(|at| &lessons[*at]));
    eprintln!("Learning from the older four fifths...");
    older.extend(&shipped);
    let new = learn::rates(&learn::teach(&start, older), &held);
    // A model's rates on mail that it was taught would flatter it.
    let may_know = before.choice.at.is_some_and(|at| first_unix_s <= at.0 as i64);
    let recorded = before.choice.learned.as_ref().filter(|_| may_know).map(|it| it.rates.clone());
    let old = recorded.clone().unwrap_or_else(|| learn::rates(&present_model(access, &before), &held));
    if !access.json {
        let which = if first_unix_s > 0 { "the newest" } else { "undated" };
        println!(
            "The model's points alone, on {which} {} ham and {} spam:\n",
            number(new.ham),
            number(new.spam)
        );
        print_rates(&[("old", &old), ("new", &new)]);
        let caveat = "\nThe old model may know this mail, so its figures are those of its own test.\n";
        println!("{}", if recorded.is_some() { caveat } else { "" });
    }
    let objection = objection(&old, &new).filter(|_| !force);
    let mut result = json!({ "old": old, "new": new });
    if *dry_run || objection.is_some() {
        println!("{}", if access.json { result.to_string() } else { "Nothing was changed.".into() });
        return objection.map_or(Ok(()), |why| bail!(why));
    }
    eprintln!("Learning from all...");
    let model = learn::teach(&start, lessons.iter().chain(&shipped).collect());
    let bytes = model.encode();
    let id = choice::id_of(&bytes);
    let parts = bytes.chunks(BODY_BYTES_MAX);
    let spam = lessons.iter().filter(|it| it.1).count();
    let learned = Learned {
        ham: lessons.len() - spam,
        spam,
        from_seed: !options.no_seed,
        rates: new,
        ..Learned::of(&model, &bytes)
    };
    eprintln!("Sending {} weights...", number(learned.weights));
    for (part, number) in parts.zip(0..) {
        insist(access, &calls::model_store(id, number, BASE64.encode(part)))?;
    }
    let report = choose(access, Some(learned))?;
    super::print::add_keys(&mut result, report.json);
    if access.json {
        println!("{result}");
    }
    Ok(())
}

fn print_unused(ModelReport { filtered_domains, learned_domains, .. }: &ModelReport) {
    if learned_domains < filtered_domains {
        println!(
            "Filtered domains that use it: {learned_domains} of {filtered_domains}. See `route set --learned true`."
        );
    }
}

/// Chooses a model, and waits until each node that answers uses it.
fn choose(access: &Access, learned: Option<Learned>) -> anyhow::Result<Item<ModelReport>> {
    let wanted = choice::version(learned.as_ref().and_then(Learned::id).as_ref());
    await_spread(access, &wanted, insist(access, &calls::model_choose(learned))?)
}

/// Waits until each node that answers uses the model `wanted`, which has just been chosen.
fn await_spread(
    access: &Access,
    wanted: &str,
    mut report: Item<ModelReport>,
) -> anyhow::Result<Item<ModelReport>> {
    let deadline = clock::after(SPREAD_TIME);
    let is_used =
        |report: &ModelReport| report.nodes.iter().flat_map(|it| &it.model).all(|it| it.version == wanted);
    while !is_used(&report) {
        if report.version != wanted || clock::now() > deadline {
            bail!("the model {wanted} was chosen, but not all nodes use it; see `holdfast filter model`");
        }
        report = pause(PAUSE).and_then(|()| insist(access, &calls::model_show()))?;
    }
    if !access.json {
        let count = report.nodes.iter().flat_map(|it| &it.model).count();
        let rest = if count < report.nodes.len() || !report.silent.is_empty() {
            " The others get it when they return."
        } else {
            ""
        };
        let name =
            if wanted == choice::SEED { "the default model".into() } else { format!("the model {wanted}") };
        println!("{count} nodes use {name}.{rest}");
        print_pause(&report);
        print_unused(&report);
    }
    Ok(report)
}

pub(super) fn forget(access: &Access) -> anyhow::Result<()> {
    access.call(calls::model_prepare())?;
    access.show(&choose(access, None)?, |_| {});
    Ok(())
}

pub(super) fn roll_back(access: &Access) -> anyhow::Result<()> {
    let chosen = access.call(calls::model_roll_back())?;
    let wanted = chosen.version.clone();
    access.show(&await_spread(access, &wanted, chosen)?, |_| {});
    Ok(())
}

fn print_pause(report: &ModelReport) {
    if let Some(until) = report.choice.paused_until.filter(|it| it.0 > clock::unix_s()) {
        println!("Training is paused until {until}.");
    }
}

fn print_rounds(rounds: &[Round]) {
    let table = Table::new(2)
        .left("ROUND", 21)
        .right("SPAM CAUGHT", 14)
        .right("HAM QUARANTINED", 16)
        .left("RESULT", 0);
    println!("\nThe model in use after each round of training, on the newest mail:\n\n{}", table.heading());
    for round in rounds.iter().take(ROUNDS_SHOWN) {
        let caught = format!("{} of {}", round.spam_caught, round.spam_tested);
        let quarantined = format!("{} of {}", round.ham_quarantined, round.ham_tested);
        println!("{}", table.row(&[&round.at.to_string(), &caught, &quarantined, &round.words()]));
    }
}

pub(super) fn show(access: &Access) -> anyhow::Result<()> {
    access.show(&access.call(calls::model_show())?, |report| {
        match report.choice.learned.as_ref().zip(report.choice.at) {
            None => {
                println!("The default model is in use. Teach it your own mail with `holdfast filter learn`.")
            }
            Some((it, at)) => {
                let age = short_duration(clock::unix_s().saturating_sub(at.0));
                let start = if it.from_seed { "the default model, " } else { "" };
                let how = if report.choice.automatic.is_some() { " The cluster has trained it." } else { "" };
                println!("Model {}, {age} old, with {} weights.{how}", report.version, number(it.weights));
                println!(
                    "It was taught {start}{} ham and {} spam. On the mail that was held back:\n",
                    number(it.ham),
                    number(it.spam)
                );
                print_rates(&[("its points alone", &it.rates)]);
            }
        }
        if !report.rounds.is_empty() {
            print_rounds(&report.rounds);
        }
        print_pause(report);
        println!("");
        for it in &report.nodes {
            let state = it.model.as_ref().map_or("no answer".into(), |model| match &model.why_missing {
                Some(why) => format!("{}, not {}: {why}", model.version, report.version),
                None => model.version.clone(),
            });
            println!(
                "{}node {}: {state}",
                it.datacenter.as_ref().map(|it| format!("{it} ")).unwrap_or_default(),
                it.node
            );
        }
        report.silent.iter().for_each(|name| println!("{name}: no answer"));
        print_unused(report);
    });
    Ok(())
}

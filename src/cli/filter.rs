//! `holdfast filter`: tries rules on a corpus, and writes new scores. `learn.rs` has the model.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_core::queue::quarantine::options::QuarantineAt;
use holdfast_core::text::{Table, counted};
use holdfast_filter::model::weights::Model;
use holdfast_filter::rspamd::Scored;
use holdfast_filter::rules::corpus::Corpus;
use holdfast_filter::rules::fit::{self, Change, Changes, Rates, reaches};
use holdfast_filter::rules::seed;
use serde_json::json;

use super::access::Access;
use super::learn;

/// Most messages that are named in the text.
const NAMED_MAX: usize = 10;
/// Fewest messages of each label to which scores are fitted.
const FITTED_MIN: usize = 20;
/// Fewest of each label for a fit without a warning.
const TRUSTED_MIN: usize = 1000;
const INSTALLED_SCORES: &str = "/etc/holdfast/filter/scores.conf";

#[derive(Subcommand)]
pub(super) enum FilterCommand {
    /// Teach the model labelled mail, and have all nodes use it. Only weights leave this machine
    Learn(learn::Learn),
    /// Show the model's age, counts and rates, the last rounds of training, and the version on each node
    Model(Access),
    /// Erase the learned model, and go back to the shipped one
    Forget(Access),
    /// Go back to the model before the last automatic one, and pause training for a week
    Rollback(Access),
    /// Write a model to a file, for `try --model`. No node changes
    Train(learn::Train),
    /// Scan a corpus with two sets of rules. Fails if the new ones quarantine more ham
    Try {
        /// The socket of an rspamd with the present rules
        old: PathBuf,
        /// The socket of an rspamd with the changed rules
        new: PathBuf,
        /// Add the points of this model from `filter train`, instead of those of the shipped one
        #[arg(long, value_name = "FILE")]
        model: Option<PathBuf>,
        /// Add no model's points
        #[arg(long, conflicts_with = "model")]
        no_model: bool,
        #[command(flatten)]
        corpus: CorpusOptions,
    },
    /// Fit the rules' scores to a corpus, and write them to a file for review. No scanner changes
    Rescore {
        /// The socket of an rspamd with the present rules
        socket: PathBuf,
        /// The file to create, in the format of scores.conf
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// The present scores.conf, whose other entries are kept. Default: the installed one, else the shipped one
        #[arg(long, value_name = "FILE")]
        scores: Option<PathBuf>,
        #[command(flatten)]
        corpus: CorpusOptions,
    },
}

#[derive(Args)]
pub(super) struct CorpusOptions {
    /// Wanted mail: .eml files, mboxes, Maildirs, or folders of them
    #[arg(long, value_name = "MAIL", required = true, num_args = 1..)]
    ham: Vec<PathBuf>,
    /// Unwanted mail, in the same forms
    #[arg(long, value_name = "MAIL", num_args = 1..)]
    spam: Vec<PathBuf>,
    /// The score from which mail counts as quarantined
    #[arg(long, value_name = "SCORE", default_value = "7", value_parser = threshold)]
    quarantine_at: f64,
    /// The at-rest keys of the nodes that have encrypted some of the files
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Take at most so many messages of each kind, always the same ones
    #[arg(long, value_name = "N")]
    limit: Option<std::num::NonZeroUsize>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn threshold(text: &str) -> Result<f64, &'static str> {
    QuarantineAt::try_from(text.parse().unwrap_or(f64::NAN)).map(f64::from)
}

impl CorpusOptions {
    fn read(&self) -> anyhow::Result<Corpus> {
        let keys = holdfast_node::at_rest_keys::named_keyring(
            "--key-file",
            &self.key_file.clone().unwrap_or_default(),
        )?;
        Corpus::read(&self.ham, &self.spam, &keys, self.limit.map_or(usize::MAX, usize::from), &mut |it| {
            eprintln!("{it}")
        })
    }

    /// Prints the rates under the old and the new rules. `more` has further keys of the JSON form.
    fn print(&self, corpus: &Corpus, [old, new]: [Rates; 2], mut more: serde_json::Value) {
        let unreadable = corpus.unreadable + corpus.samples.len() - old.ham - old.spam;
        if self.json {
            let skipped = json!({"unreadable": unreadable, "mislabelled": corpus.mislabelled});
            super::print::add_keys(&mut more, json!({"old": old, "new": new, "skipped": skipped}));
            return println!("{more}");
        }
        println!(
            "{} ham and {} spam; skipped {unreadable} unreadable, and {} under both labels\n",
            old.ham, old.spam, corpus.mislabelled
        );
        let table = Table::new(2).left("", 28).right("old", 16).right("new", 16);
        println!("{}", table.heading());
        let row = |label: String, of: usize, count: fn(Rates) -> usize| {
            let [old, new] = [old, new]
                .map(count)
                .map(|it| format!("{it} = {:5.1} %", 100.0 * it as f64 / of.max(1) as f64));
            println!("{}", table.row(&[&label, &old, &new]));
        };
        row(format!("ham quarantined at {}", self.quarantine_at), old.ham, |it| it.ham_quarantined);
        row(format!("spam caught at {}", self.quarantine_at), old.spam, |it| it.spam_caught);
        if old.ham >= 100 {
            row("spam caught at 1 % of ham".into(), old.spam, |it| it.spam_caught_at_one_percent);
        }
        println!("");
    }
}

pub(super) fn run(command: FilterCommand) -> anyhow::Result<()> {
    match command {
        FilterCommand::Learn(options) => learn::learn(&options),
        FilterCommand::Model(access) => learn::show(&access),
        FilterCommand::Forget(access) => learn::forget(&access),
        FilterCommand::Rollback(access) => learn::roll_back(&access),
        FilterCommand::Train(options) => learn::train(&options),
        FilterCommand::Try { old, new, model, no_model, corpus } => {
            let model = model.as_deref().map(learn::read_model).transpose()?;
            try_rules([&old, &new], model.or_else(|| (!no_model).then(seed::model)).as_ref(), &corpus)
        }
        FilterCommand::Rescore { socket, out, scores, corpus } => {
            rescore(&socket, &out, &present_scores(scores)?, &corpus)
        }
    }
}

/// Names what has raised a message's score.
fn rise(old: &Scored, new: Option<&Scored>) -> String {
    let Some(new) = new else { return "the new rules give no result".into() };
    let before = |name: &str| old.rules.iter().find(|rule| rule.name == name).map_or(0.0, |rule| rule.points);
    let risen = new.rules.iter().filter(|rule| rule.points > before(&rule.name)).take(3);
    let risen: String =
        risen.map(|rule| format!(", {} {:+.1}", rule.name, rule.points - before(&rule.name))).collect();
    format!("{:.1} -> {:.1}{risen}", old.points, new.points)
}

fn try_rules([old, new]: [&Path; 2], model: Option<&Model>, options: &CorpusOptions) -> anyhow::Result<()> {
    let corpus = options.read()?;
    let threshold = options.quarantine_at;
    let mut scores = [Vec::new(), Vec::new()];
    let mut harmed = Vec::new();
    for ((sample, old), mut new) in corpus.samples.iter().zip(corpus.scan(old)?).zip(corpus.scan(new)?) {
        let Some(mut old) = old else { continue };
        if let Some(model) = model {
            let points = model.points(&sample.features().with_context(|| sample.name())?);
            for scored in new.iter_mut().chain([&mut old]) {
                scored.add_learned(points);
            }
        }
        // A message on which only the new rules fail counts against them.
        let new_points =
            new.as_ref().map_or(if sample.is_spam { f64::MIN } else { f64::MAX }, |it| it.points);
        scores[0].push((old.points, sample.is_spam));
        scores[1].push((new_points, sample.is_spam));
        if !sample.is_spam && reaches(new_points, threshold) && !reaches(old.points, threshold) {
            harmed.push(format!("{}: {}", sample.name(), rise(&old, new.as_ref())));
        }
    }
    let rates @ [old, new] = scores.map(|scores| Rates::of(&scores, threshold));
    ensure!(old.ham > 0, "the old rules gave no result for any ham");
    let more = new.ham_quarantined.saturating_sub(old.ham_quarantined);
    options.print(&corpus, rates, json!({"passed": more == 0, "newly_quarantined": harmed}));
    harmed
        .iter()
        .take(NAMED_MAX)
        .filter(|_| !options.json)
        .for_each(|line| println!("now quarantined: {line}"));
    if more > 0 {
        bail!("the new rules quarantine {} of ham; --json names all", counted(more, "more message"));
    }
    if !options.json {
        println!("Passed: the new rules quarantine no more ham.");
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "reads the file that the operator named")]
fn present_scores(file: Option<PathBuf>) -> anyhow::Result<String> {
    match file.or(Some(INSTALLED_SCORES.into()).filter(|it: &PathBuf| it.exists())) {
        Some(file) => std::fs::read_to_string(&file).with_context(|| format!("--scores {}", file.display())),
        None => Ok(include_str!("../../config/filter/scores.conf").into()),
    }
}

/// Returns the text of a file of scores: the entries of `present` that stay, then `changes`.
fn scores_file(present: &str, changes: &Changes, Rates { ham, spam, .. }: Rates) -> String {
    let stays = |line: &&str| {
        let name = line.split_once('{').map_or("#", |(name, _)| name.trim().trim_matches('"'));
        line.contains("weight") && !name.starts_with('#') && !changes.contains_key(name)
    };
    let changed = changes.iter().map(|(name, Change { old, new, matches: [ham, spam] })| {
        format!("  \"{name}\" {{ weight = {new:.1}; priority = 10; }} # was {old}; matches {ham} ham, {spam} spam\n")
    });
    let lines =
        String::from_iter(present.lines().filter(stays).map(|line| format!("{line}\n")).chain(changed));
    format!("# Fitted to {ham} ham and {spam} spam. Keep each entry on one line.\nsymbols {{\n{lines}}}\n")
}

fn rescore(socket: &Path, out: &Path, present: &str, options: &CorpusOptions) -> anyhow::Result<()> {
    ensure!(
        !out.exists(),
        "--out {}: exists; name a new file, and review it before any scanner reads it",
        out.display()
    );
    let corpus = options.read()?;
    let threshold = options.quarantine_at;
    let results = corpus.scan(socket)?;
    let mail = Vec::from_iter(
        results.iter().zip(&corpus.samples).filter_map(|(it, sample)| Some((it.as_ref()?, sample.is_spam))),
    );
    let old =
        Rates::of(&Vec::from_iter(mail.iter().map(|(scored, is_spam)| (scored.points, *is_spam))), threshold);
    ensure!(
        old.ham.min(old.spam) >= FITTED_MIN,
        "{} ham and {} spam are too few; a fit needs {FITTED_MIN} of each, and wants thousands",
        old.ham,
        old.spam
    );
    if old.ham.min(old.spam) < TRUSTED_MIN {
        eprintln!(
            "holdfast: warning: scores from fewer than {TRUSTED_MIN} of each kind suit this corpus alone; try them on other ham"
        );
    }
    let changes = fit::fit(&mail, threshold);
    let written = std::fs::File::create_new(out)
        .and_then(|mut file| file.write_all(scores_file(present, &changes, old).as_bytes()));
    written.with_context(|| format!("--out {}", out.display()))?;
    options.print(
        &corpus,
        [old, Rates::of(&fit::rescored_unseen(&mail, threshold), threshold)],
        json!({"changes": changes}),
    );
    if !options.json {
        println!("For the column `new`, each half of the mail was scored by a fit to the other half.");
        println!(
            "Wrote {} to {}. Review them, then run `holdfast filter try`.",
            counted(changes.len(), "score"),
            out.display()
        );
    }
    Ok(())
}

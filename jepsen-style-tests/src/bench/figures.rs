//! Runs each benchmark with one program, and writes the tables into `docs/reference/benchmarks.md`.
//!
//! The page marks a table's place with a line `<!-- figures: NAME -->` and a line `<!-- end -->`. Each
//! benchmark's output is kept under the program's checksum, so a run that was stopped can go on.
//!
//! `--only NAME` measures one table anew. Each benchmark's command is printed, and also runs with
//! other sizes.
//!
//! The package is built with a profile, which saves about a tenth of the processor time. To measure
//! that build, first run `export HOLDFAST_BINARY=$(config/optimize)`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use super::cluster::version;
use super::disk::JournaledDisk;
use super::meter::hardware;
use crate::machines::hosts;
use crate::run::nodes::binary;
use crate::tools::is_installed;

const END: &str = "<!-- end -->";
/// The place that names the program and the machine.
const BUILD: &str = "build";
/// The place whose benchmark also draws the plot.
const PLOTTED: &str = "postfix";
const PLOT: &str = "![The rates of the table below, as bars.](../pictures/speed.svg)\n\n";

/// The places whose Postfix has its spool in `TMPDIR`, which needs a journal to be fair.
const JOURNALED: [&str; 2] = ["authentication", "filter"];
/// Programs that `compare` would leave out if they were missing, with their Debian packages.
const COMPARED: [(&str, &str); 3] =
    [("postfix", "postfix"), ("nats-server", "nats-server"), ("etcd", "etcd-server")];

/// Each place with its command. `{dir}` stands for a folder of its own.
const BENCHMARKS: [(&str, &str); 15] = [
    (PLOTTED, "compare --only real,at-rest,relay,starttls,large,far --runs 5 --dir {dir}"),
    ("key-exchange", "key-exchange"),
    ("stores", "compare --only accept --dir {dir}"),
    ("alone", "compare --only many,dead,wide,slow-disk,failover --dir {dir}"),
    ("authentication", "authentication --runs 5"),
    ("filter", "filter --runs 5"),
    ("service", "compare --only service --dir {dir}"),
    ("fleet", "fleet --rows reply,erasure,rate,take-over --rate 20 --dir {dir}"),
    ("counts", "counts"),
    ("cells", "fleet --rows cells --cpu-percent 5 --messages 2000"),
    ("log", "log"),
    ("log-store", "log-store"),
    ("quarantine", "quarantine"),
    ("tenants", "tenants --steps 100,10000"),
    ("scale", "scale --steps 10000,1000000,10000000 --runs 10 --dir {dir}"),
];

/// The options of `figures`.
#[derive(clap::Args)]
pub struct Options {
    /// Keeps each benchmark's output. A second run with the same program measures only what is missing
    #[arg(long, default_value = "target/figures")]
    dir: PathBuf,
    /// Measure these anew, and no others
    #[arg(long, value_delimiter = ',', value_parser = BENCHMARKS.map(|(name, _)| name))]
    only: Vec<String>,
    /// The page that gets the tables, once all are measured
    #[arg(long, default_value = "docs/reference/benchmarks.md")]
    page: PathBuf,
}

fn at(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |why| format!("{}: {why}", path.display())
}

/// Runs one benchmark, and keeps its output in `dir`, as a Markdown file of its name.
fn measure(dir: &Path, name: &str, words: &str) -> Result<(), String> {
    eprintln!("measuring {name}: {}", words.trim_end_matches(" --dir {dir}"));
    let scratch = dir.join(name);
    let began = Instant::now();
    drop(fs::remove_dir_all(&scratch));
    let mut command = hosts::secluded_self().ok_or("it needs root, util-linux, iproute2 and nftables")?;
    command.args(words.split(' ').map(|word| if word == "{dir}" { &scratch } else { Path::new(word) }));
    let disk =
        JOURNALED.contains(&name).then(|| JournaledDisk::within("/var/tmp".as_ref(), 8)).transpose()?;
    command.envs(disk.as_ref().map(|it| ("TMPDIR", &it.mount))).env("HOLDFAST_BINARY", binary());
    let output = command.stderr(Stdio::inherit()).output().map_err(|why| format!("{name}: {why}"))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    eprintln!("{printed}");
    // `fleet` exits with 1 if a figure misses its target, and also if it could not be measured.
    let is_slow =
        words.starts_with("fleet") && output.status.code() == Some(1) && !printed.contains("not seen");
    if !output.status.success() && !is_slow {
        return Err(format!("{name} has failed; the same command goes on from there"));
    }
    if name == PLOTTED {
        fs::copy(scratch.join("compare.svg"), dir.join("speed.svg")).map_err(at(&scratch))?;
    }
    // A long queue takes 30 GB.
    drop(fs::remove_dir_all(&scratch));
    eprintln!("{name} took {:.0?}", began.elapsed());
    let file = dir.join(name).with_extension("md");
    fs::write(&file, &output.stdout).map_err(at(&file))
}

/// Returns the tables of a benchmark's output, without their columns of targets.
fn tables(output: &str) -> String {
    let tables = output.split("\n\n").map(str::trim).filter(|part| part.starts_with('|')).map(|table| {
        let targets =
            if table.lines().next().is_some_and(|it| it.ends_with("| Target | Met |")) { 2 } else { 0 };
        let rows = table.lines().filter_map(|row| row.rsplitn(targets + 2, " |").last());
        String::from_iter(rows.map(|row| format!("{row} |\n")))
    });
    Vec::from_iter(tables).join("\n")
}

/// Returns `page` with `text` in the place `name`.
fn fill(page: &str, name: &str, text: &str) -> Result<String, String> {
    let start = format!("<!-- figures: {name} -->\n");
    let parts = page.split_once(&start).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) =
        parts.ok_or_else(|| format!("the page lacks the lines {} and {END}", start.trim()))?;
    Ok(format!("{before}{start}\n{text}\n{END}{after}"))
}

/// Writes the outputs in `dir` into `page`, and the plot into the manual's pictures.
fn publish(dir: &Path, page: &Path) -> Result<(), String> {
    let build = format!("These figures are those of `{}` on {}.\n", version(&binary())?, hardware());
    let mut text = fill(&fs::read_to_string(page).map_err(at(page))?, BUILD, &build)?;
    for (name, _) in BENCHMARKS {
        let file = dir.join(name).with_extension("md");
        let tables = tables(&fs::read_to_string(&file).map_err(at(&file))?);
        text = fill(&text, name, &format!("{}{tables}", if name == PLOTTED { PLOT } else { "" }))?;
    }
    let plot = page.with_file_name("../pictures/speed.svg");
    fs::copy(dir.join("speed.svg"), &plot).map_err(at(&plot))?;
    fs::write(page, text).map_err(at(page))
}

/// Measures what is missing or named, and writes the page if nothing is missing then.
///
/// # Errors
/// If a benchmark fails, or the page lacks a place.
pub fn run(options: &Options) -> Result<(), String> {
    let program = binary();
    let page = &options.page;
    fs::metadata(page).map_err(at(page))?;
    if let Some((_, package)) = COMPARED.iter().find(|(program, _)| !is_installed(program)) {
        return Err(format!("a program to compare with is missing; run `apt install {package}`"));
    }
    let checksum = crc32fast::hash(&fs::read(&program).map_err(at(&program))?);
    let dir = options.dir.join(format!("{checksum:08x}"));
    fs::create_dir_all(&dir).map_err(at(&dir))?;
    let is_missing = |name: &str| !dir.join(name).with_extension("md").exists();
    for (name, words) in BENCHMARKS {
        if options.only.iter().any(|it| it == name) || options.only.is_empty() && is_missing(name) {
            measure(&dir, name, words)?;
        }
    }
    let missing = Vec::from_iter(BENCHMARKS.map(|(name, _)| name).into_iter().filter(|it| is_missing(it)));
    if missing.is_empty() {
        publish(&dir, page)?;
        println!("wrote {}", page.display());
    } else {
        println!("{} has the results. The page still waits for: {}", dir.display(), missing.join(", "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tables_are_published_and_no_targets() {
        let output = "A remark.\n\n| | A |\n| --- | --- |\n| `a \\| b` |  |\n\n\
            | Test | Measured | Target | Met |\n| --- | --- | --- | --- |\n| Rate | 3 | 4 | **no** |\n\nOn 2 cores.\n";
        let kept =
            "| | A |\n| --- | --- |\n| `a \\| b` |  |\n\n| Test | Measured |\n| --- | --- |\n| Rate | 3 |\n";
        assert_eq!(tables(output), kept);
    }

    #[test]
    fn each_table_of_the_page_comes_from_a_benchmark() {
        let mut page = include_str!("../../../docs/reference/benchmarks.md").to_owned();
        for name in BENCHMARKS.map(|(name, _)| name).into_iter().chain([BUILD]) {
            page = fill(&page, name, "").unwrap();
        }
        assert_eq!(page.matches(END).count(), BENCHMARKS.len() + 1);
        assert_eq!(page.lines().find(|line| line.starts_with('|')), None);
    }
}

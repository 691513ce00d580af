//! `holdfast export`, `diff` and `apply`: the cluster's configuration as a file.
#![expect(clippy::disallowed_methods, reason = "it reads the operator's file")]

use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Subcommand;
use holdfast_control::admin::answers::pause::Pause;
use holdfast_control::admin::api::LINE_BYTES_MAX;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::RequestFailed;
use holdfast_control::admin::config::{ConfigRequest, ExportConfig};
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::admin::route_fallback;
use holdfast_control::operations::audit::time_text;
use holdfast_control::operations::shared_config::too_large;
use holdfast_core::text::counted;
use holdfast_tenancy::import::encoding;
use serde_json::json;

use super::access::Access;
use super::config_file::ConfigFile;
use super::config_plan::{ClusterConfig, Plan};
use super::print;

/// Largest file: a million mailboxes of the greatest length fit.
const FILE_BYTES_MAX: usize = 512 << 20;
/// Losses that the question of `apply` names; it counts the others.
const LOSSES_SHOWN_MAX: usize = 20;

#[derive(Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the routes, pauses and recipient lists as a file for `diff` and `apply`
    Export {
        #[command(flatten)]
        access: Access,
    },
    /// Show how a file differs from the cluster's routes, pauses and recipient lists.
    ///
    /// Exit with 1 if it differs
    Diff {
        /// The file; - reads standard input
        file: PathBuf,
        #[command(flatten)]
        access: Access,
    },
    /// Make the routes, pauses and recipient lists match a file.
    ///
    /// The change is one atomic step. At a terminal, it asks before it removes or overwrites anything.
    Apply {
        /// The file; - reads standard input
        file: PathBuf,
        /// Only show and check what would change
        #[arg(long)]
        dry_run: bool,
        /// Proceed even if more than a fifth of the routes, or of a list, would be removed
        #[arg(long)]
        force: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        access: Access,
    },
}

/// Runs `export`, `diff` or `apply`.
pub(super) fn run(command: ConfigCommand) -> anyhow::Result<ExitCode> {
    match command {
        ConfigCommand::Export { access } => {
            let lines = fetch(&access)?.file.lines();
            if access.json {
                println!("{}", json!(toml::from_str::<toml::Table>(&lines.join("\n"))?))
            } else {
                println!("{}", lines.join("\n"))
            }
        }
        ConfigCommand::Diff { file, access } => {
            let plan = Plan::of(&fetch(&access)?, &read(&file)?)?;
            show(&plan, None, access.json);
            return Ok(ExitCode::from(u8::from(!plan.lines.is_empty())));
        }
        ConfigCommand::Apply { file, dry_run, force, yes, access } => {
            let wanted = read(&file)?;
            let reads_stdin = file.as_os_str() == "-";
            let plan = Plan::of(&fetch(&access)?, &wanted)?;
            for name in &plan.kept_pauses {
                eprintln!("{name} stays paused, although the file does not say so: `route resume` ends that");
            }
            let at_terminal =
                std::io::stdin().is_terminal() || reads_stdin && std::io::stderr().is_terminal();
            let has_losses = !plan.losses.is_empty() || !plan.lost_pauses.is_empty();
            if at_terminal && has_losses && !yes && !dry_run {
                return apply_if_confirmed(&plan, &wanted, force, reads_stdin, &access)
                    .map(|()| ExitCode::SUCCESS);
            }
            let applied = apply(&plan, &wanted, dry_run, force, &access);
            show(&plan, applied.is_ok().then_some(dry_run), access.json);
            applied?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn read(file: &Path) -> anyhow::Result<ConfigFile> {
    let (name, source): (String, Box<dyn Read>) = match file.display().to_string() {
        name if name == "-" => ("standard input".into(), Box::new(std::io::stdin())),
        name => (name.clone(), Box::new(std::fs::File::open(file).context(name)?)),
    };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).context(name.clone())?;
    ensure!(bytes.len() <= FILE_BYTES_MAX, "{name}: it is larger than 512 MiB");
    encoding::decode(&bytes).and_then(|text| ConfigFile::parse(&text)).context(name)
}

fn fetch(access: &Access) -> anyhow::Result<ClusterConfig> {
    let mut config = ClusterConfig::default();
    let mut items = Vec::new();
    access.call_each(ExportConfig {}, &mut |item| items.push(item.typed))?;
    items.into_iter().try_for_each(|item| config.add(item))?;
    Ok(config)
}

fn apply(
    plan: &Plan,
    wanted: &ConfigFile,
    dry_run: bool,
    force: bool,
    access: &Access,
) -> anyhow::Result<()> {
    if plan.lines.is_empty() {
        return Ok(());
    }
    ensure!(
        force || plan.drastic.is_empty(),
        "nothing was changed: {} would vanish; say --force if that is right",
        plan.drastic.join(" and ")
    );
    let request = Call::from(ConfigRequest { dry_run, ..plan.request.clone() });
    ensure!(serde_json::to_vec(request.request())?.len() < LINE_BYTES_MAX, too_large());
    // A committed change seems to fail if its answer is lost, or its resend conflicts with it.
    access.call_each(&request, &mut drop).or_else(|error| {
        let failed = error.downcast_ref::<RequestFailed>();
        if let Some(refusal) = failed.and_then(|failed| route_fallback::needed_upgrade(&failed.0)) {
            return Err(refusal.into());
        }
        let has_taken_effect = !dry_run && fetch(access).is_ok_and(|now| now.file == *wanted);
        if has_taken_effect { Ok(()) } else { Err(error) }
    })
}

/// Shows the differences and the losses among them, and asks. A change that would be refused is not offered.
fn apply_if_confirmed(
    plan: &Plan,
    wanted: &ConfigFile,
    force: bool,
    reads_stdin: bool,
    access: &Access,
) -> anyhow::Result<()> {
    if !access.json {
        show(plan, None, false);
    }
    let applied = apply(plan, wanted, true, force, access).and_then(|()| {
        print_losses(plan, access)?;
        ensure!(print::confirm("Apply it?", reads_stdin), "nothing was changed; --yes confirms in advance");
        // Pauses have no version, so the cluster would not notice one that was reworded meanwhile.
        let is_same = Plan::of(&fetch(access)?, wanted)?.lines == plan.lines;
        ensure!(is_same, "nothing was changed: the cluster was changed meanwhile; run it again");
        apply(plan, wanted, false, force, access)
    });
    match access.json {
        true => show(plan, applied.is_ok().then_some(false), true),
        false if applied.is_ok() => print_result(plan, false),
        false => {}
    }
    applied
}

fn print_losses(plan: &Plan, access: &Access) -> anyhow::Result<()> {
    let running = access.call(ShowStatus {})?.typed.pauses;
    let pauses = running.iter().filter(|pause| plan.lost_pauses.contains(&pause.domain)).map(|pause| {
        let Pause { domain, because, by, since } = pause;
        format!("rewords the pause of {domain}, set by {by} at {}: {because}", time_text(since * 1000))
    });
    let losses = Vec::from_iter(pauses.chain(plan.losses.iter().cloned()));
    eprintln!("\nThis file");
    losses.iter().take(LOSSES_SHOWN_MAX).for_each(|loss| eprintln!("  {loss}"));
    if losses.len() > LOSSES_SHOWN_MAX {
        eprintln!("  and {} more", losses.len() - LOSSES_SHOWN_MAX);
    }
    Ok(())
}

/// Prints the differences. `dry_run` is set if an `apply` has succeeded, and adds its result.
fn show(plan: &Plan, dry_run: Option<bool>, json: bool) {
    let ConfigRequest { routes, pauses, mailboxes, .. } = &plan.request;
    if json {
        let names = |names: Vec<&String>| json!(names);
        return println!(
            "{}",
            json!({
                "routes": names(routes.keys().collect()), "pauses": names(pauses.keys().collect()),
                "mailboxes": names(mailboxes.keys().collect()), "lines": plan.lines,
                "applied": dry_run == Some(false) && !plan.lines.is_empty(),
            })
        );
    }
    plan.lines.iter().for_each(|line| println!("{line}"));
    if let Some(dry_run) = dry_run {
        print_result(plan, dry_run);
    }
}

fn print_result(plan: &Plan, dry_run: bool) {
    let ConfigRequest { routes, pauses, mailboxes, .. } = &plan.request;
    let counts = [(routes.len(), "route"), (pauses.len(), "pause"), (mailboxes.len(), "recipient list")];
    let changed =
        counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, noun)| counted(count, noun));
    match (dry_run, Vec::from_iter(changed).join(", ")) {
        (_, changed) if changed.is_empty() => println!("nothing to change"),
        (true, changed) => println!("would change {changed}"),
        (false, changed) => println!("changed {changed}"),
    }
}

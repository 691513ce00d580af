//! Finds what would keep a node from starting with its file, on this machine.
//!
//! A file is also checked where its node does not run: on an operator's machine, or in git.
//! The files and ports that it names mean nothing there, so only its settings count.
#![expect(clippy::disallowed_methods, reason = "it looks whether the node's files and address are here")]

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use holdfast_base::config::Config;
use holdfast_node::{file_system, open_relay, preflight};

use super::finding::Findings;
use super::{peers, ports, rights};

/// The package's directories.
const PACKAGE_CONFIG_DIR: &str = "/etc/holdfast";
const PACKAGE_DATA_DIR: &str = "/var/lib/holdfast";

/// The result of the checks.
#[derive(Default)]
pub struct StartReport {
    /// All that would stop a start, each with its remedy.
    pub obstacles: Vec<String>,
    /// Mistakes with which a node runs, and what was not checked.
    pub warnings: Vec<String>,
}

/// Checks the node of `file`, whose settings are `config`.
///
/// # Errors
/// If the checks cannot begin.
pub fn examine_start(file: &Path, config: &Config) -> anyhow::Result<StartReport> {
    let known = config.with_recorded_members();
    let mut report = StartReport { warnings: open_relay::findings(config), ..StartReport::default() };
    report.warnings.extend(peers::why_alone(&known));
    if !is_here(file, config) {
        report
            .warnings
            .push("the files and ports were not checked, because this is not the node's machine".into());
        return Ok(report);
    }
    // The loaders log what `doctor` reports.
    let _quiet = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::default());
    let mut findings = Findings::default();
    let results = [preflight::read_files(config).map(drop), file_system::check(config).map(drop)];
    results.into_iter().filter_map(Result::err).for_each(|why| findings.fail(format!("{why:#}")));
    rights::check_node(config, file, &mut findings);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(Box::pin(async {
        let mut alone = known.clone();
        alone.cluster.peers.retain(|peer| peer.id == config.node.id);
        let answers = peers::ask(&alone, config).await;
        let own = answers.own_view(config);
        ports::check(config, own.is_some(), &mut findings).await;
        // The running node has tried its own file, from within its unit.
        if findings.failures().is_empty() && is_installed(file) {
            own.and_then(|view| view.start_obstacle.as_ref()).into_iter().for_each(|why| findings.fail(why));
        }
    }));
    report.obstacles = findings.failures();
    Ok(report)
}

fn is_installed(file: &Path) -> bool {
    std::path::absolute(file).is_ok_and(|file| file == Path::new(PACKAGE_CONFIG_DIR).join("node.toml"))
}

/// True unless the node's key, its address or its data is on another machine.
fn is_here(file: &Path, config: &Config) -> bool {
    let bound = TcpListener::bind((config.cluster.listen.ip(), 0));
    let has_address = !bound.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable);
    let has_data = || {
        config.node.data_dir != Path::new(PACKAGE_DATA_DIR)
            || config.node.data_dir.read_dir().is_ok_and(|mut entries| entries.next().is_some())
    };
    let is_in_package_dir = std::path::absolute(file).is_ok_and(|file| file.starts_with(PACKAGE_CONFIG_DIR));
    is_in_package_dir || config.cluster.key.exists() && has_address && has_data()
}

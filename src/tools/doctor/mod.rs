//! `holdfast doctor`: checks what a node file alone cannot show. It runs on the node's machine,
//! before the first start or beside the running node, and changes nothing.
//!
//! | file | topics |
//! | --- | --- |
//! | `files` | keys and certificates |
//! | `rights`, `user` | the rights of the node and its scanners to their files; acting as another user |
//! | `disk` | file system, free space, time of a sync |
//! | `ports` | ports in use, another mail server, an open relay |
//! | `peers` | connections both ways, labels, settings, clocks, open files |
//! | `routes` | the routes, from every running node |
//! | `fleet` | the link to the other datacenters |
//! | `names` | the node's names and addresses in DNS |
//! | `own_mail`, `own_domains` | DKIM, SPF and DMARC of our own mail; of the operator's domains |
//! | `block_lists` | the answers of the DNS block lists |
//! | `smarthost` | the name and certificate that customers send to |
//! | `scanners` | rspamd and clamd, and their confinement |
//! | `start` | the part that `holdfast check` runs: what would stop a start |
//! | `finding` | results and their report |

mod block_lists;
mod disk;
mod files;
mod finding;
mod fleet;
mod names;
mod own_domains;
mod own_mail;
mod peers;
mod ports;
mod rights;
mod routes;
mod scanners;
mod smarthost;
mod start;
mod user;

use std::path::Path;

use holdfast_base::config::Config;

use self::finding::Findings;

pub use finding::{Finding, lines};
pub use start::{StartReport, examine_start};

/// Runs all checks for the node of `file`.
///
/// # Errors
/// If the node file cannot be read, so that nothing else can be checked.
pub fn examine(file: &Path) -> anyhow::Result<Vec<Finding>> {
    let config = Config::load_strict(file)?;
    let known = config.with_recorded_members();
    // The loaders log warnings that are findings here.
    let _quiet = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::default());
    let mut findings = Findings::default();
    files::check(&config, findings.about("keys"));
    disk::check(&config, findings.about("disk"));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(Box::pin(async {
        let answers = peers::ask(&known, &config).await;
        let own = answers.own_view(&config);
        rights::check(&config, file, own, findings.about("rights"));
        files::check_acme(&config, own, findings.about("ACME"));
        let listeners = ports::check(&config, own.is_some(), findings.about("ports")).await;
        ports::check_relay(&config, &listeners, findings.about("relay")).await;
        peers::check(&known, &answers, &mut findings);
        routes::check(&config, &answers.running(), findings.about("routes")).await;
        fleet::check(&config, &answers.running(), findings.about("fleet")).await;
        let egress = own.map(|view| &view.egress[..]);
        let domains = own_domains::keys(&config, &answers.running()).await;
        names::check(&config, egress, domains.as_ref().is_ok_and(|it| !it.is_empty()), findings.about("DNS"))
            .await;
        own_domains::check(&config, domains, egress, findings.about("signing")).await;
        own_mail::check(&config, &answers.running(), egress, findings.about("own mail")).await;
        block_lists::check(&config, findings.about("DNS")).await;
        smarthost::check(&config, findings.about("sending")).await;
        scanners::check(&config, findings.about("filter")).await;
    }));
    Ok(findings.all)
}

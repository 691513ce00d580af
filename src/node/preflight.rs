//! Reads the keys, certificates and passwords that a node file names, as a start would.

use anyhow::Context;
use holdfast_base::config::Config;
use holdfast_base::tls::certificate::Certificate;
use holdfast_relay::deliver::client::credentials::HostCredentials;
use rustix::fs::{Access, access};

use super::listeners::{self, all_listeners};
use super::panel::PanelSettings;
use super::settings::{delivery_tls, signing};
use super::{acme, at_rest_keys, tls};

/// Returns the certificates that the node would use.
///
/// # Errors
/// If a file is missing, malformed or exposed, or a key does not fit its certificate.
pub fn read_files(config: &Config) -> anyhow::Result<Vec<Certificate>> {
    let (_, certificates) = tls::peer_tls(config, &[])?;
    tls::admin_tls(config)?;
    at_rest_keys::keyring(&config.storage.key_file)?;
    read_mail_files(config)?;
    Ok(certificates)
}

/// Reads the files that a node uses only after it has joined, so that it never joins and then exits.
///
/// # Errors
/// As [`read_files`].
pub(super) fn read_mail_files(config: &Config) -> anyhow::Result<()> {
    delivery_tls(config)?;
    signing(config)?;
    HostCredentials::read(&config.delivery.credentials)?;
    let installed = &config.with_installed_certificates()?;
    for listener in all_listeners(installed) {
        listeners::read_files(installed, &listener).with_context(|| format!("listener {}", listener.name))?;
    }
    acme::Settings::load(config)?;
    // Comes last, because the panel borrows the listeners' certificates and would take the blame.
    PanelSettings::load(config).map(drop)
}

/// Words why this process cannot write to `[filter] corpus`. The kernel's answer covers the unit's confinement.
pub(super) fn corpus_failure(config: &Config) -> Option<String> {
    let corpus = std::path::absolute(&config.filter.corpus).ok()?;
    let why = access(corpus.ancestors().find(|it| it.exists())?, Access::WRITE_OK | Access::EXEC_OK).err()?;
    Some(format!(
        "it cannot write to [filter] corpus = {}: {why}; give its user that folder, and its unit ReadWritePaths=",
        corpus.display()
    ))
}

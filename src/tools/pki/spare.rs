//! Keeps the operator's directory able to rebuild every node after a rotation.
//!
//! A node's new certificate and key live in its data directory, and are lost with its disk. The
//! directory therefore gets a pair for each node under the new authority, and new bundles.
//!
//! | the node's key is | the directory gets |
//! | --- | --- |
//! | in the directory, in its old bundle, or in a data directory on this machine | that key |
//! | on the node alone | a spare key, with a certificate for the same names |
//!
//! A bundle is written for each node whose configuration file or old bundle is beside `pki/`. Until
//! it is installed, `doctor` names the node's outdated files. A node changes to a spare key when
//! its bundle is installed, so pins, TLSA records and successors must then be renewed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::config::installed::Port;
use holdfast_base::tls::cluster_ca::{Authority, VALID_DAYS, spread};
use holdfast_base::tls::pem_file;
use holdfast_base::tls::x509::{Validity, X509};
use rcgen::{KeyPair, PublicKeyData};

use super::bundle::{self, NODE_FILE, OPERATOR_FILE};
use super::event::{Event, Progress};

/// The files beside the authority's directory.
pub(super) struct Spares<'a> {
    /// The authority's directory.
    pub(super) pki: &'a Path,
    /// The directories that may hold node files and bundles, the likeliest first.
    pub(super) homes: Vec<PathBuf>,
    pub(super) authority: &'a Authority,
    pub(super) progress: Progress<'a>,
}

/// The place of a bundle, and the files of the old one there.
struct Place {
    path: PathBuf,
    old: BTreeMap<String, String>,
}

impl Spares<'_> {
    /// Writes the pair and the bundle of each member, whose certificates are `current`, and the operator's bundle.
    pub(super) fn write(&self, current: &BTreeMap<u64, X509>) -> anyhow::Result<()> {
        let mut first_node_file = None;
        for (id, certificate) in current {
            let name = format!("node-{id}.toml");
            let place = self.place(&format!("node-{id}"));
            let pair = self.write_pair(*id, certificate, &place)?;
            let beside = pem_file::read_optional(&place.path.with_file_name(&name))?;
            let Some(node_file) = beside.or_else(|| place.old.get(NODE_FILE).cloned()) else {
                let dir = self.homes[0].display();
                let pki = self.pki.display();
                self.note(format!(
                    "node {id} gets no bundle, because {dir} has no {name}; copy ca.crt, node-{id}.crt and \
                     node-{id}.key from {pki} to it"
                ));
                continue;
            };
            first_node_file.get_or_insert_with(|| (name.clone(), node_file.clone()));
            self.pack(&place, Some(*id), (name, node_file), pair.into());
        }
        let place = self.place("operator");
        let identity = self.pki.join("operator.pem");
        let is_current =
            X509::read(&identity).is_ok_and(|own| own.is_signed_by(self.authority.certificate()));
        if let Some(node_file) = first_node_file.filter(|_| is_current) {
            let identity = (OPERATOR_FILE.into(), pem_file::read(&identity)?, 0o600);
            self.pack(&place, None, node_file, vec![identity]);
        }
        Ok(())
    }

    /// Finds the home that has `stem`'s bundle or node file.
    fn place(&self, stem: &str) -> Place {
        let has_stem =
            |home: &&PathBuf| ["tar", "toml"].iter().any(|end| home.join(format!("{stem}.{end}")).exists());
        let path = self.homes.iter().find(has_stem).unwrap_or(&self.homes[0]).join(format!("{stem}.tar"));
        Place { old: bundle::read(&path).unwrap_or_default(), path }
    }

    /// Makes the directory's pair of node `id` valid under the authority, and returns it as a bundle's files.
    fn write_pair(&self, id: u64, current: &X509, place: &Place) -> anyhow::Result<[bundle::File; 2]> {
        let crt = format!("node-{id}.crt");
        let key = format!("node-{id}.key");
        let crt_path = self.pki.join(&crt);
        let key_path = self.pki.join(&key);
        let own_crt = pem_file::read_optional(&crt_path)?;
        let own_key = pem_file::read_optional(&key_path)?;
        let config = Config::load(&place.path.with_extension("toml")).ok();
        let installed =
            config.and_then(|it| pem_file::read(&it.installed_files(Port::Cluster).identity).ok());
        let known = [own_key.as_ref(), place.old.get(&format!("pki/{key}")), installed.as_ref()];
        let in_use = known
            .into_iter()
            .flatten()
            .find_map(|text| key_of(current, text))
            .map(|key| (current.clone(), key));
        // An interrupted rotation may have written the spare already.
        let spare = own_crt.clone().and_then(|text| X509::try_from(text).ok());
        let spare = spare.filter(|spare| spare.is_signed_by(self.authority.certificate()));
        let spare =
            spare.and_then(|spare| Some((key_of(&spare, own_key.as_ref()?)?, spare))).map(|(k, c)| (c, k));
        let (certificate, pair) = match in_use.or(spare) {
            Some(found) => found,
            None => {
                let pair = KeyPair::generate()?;
                let validity = Validity::starting(clock::unix_s() as i64, spread(VALID_DAYS * 86_400, id));
                self.note(format!("node {id} keeps its key to itself, so {} is a spare", key_path.display()));
                (self.authority.reissue(current, &pair.subject_public_key_info(), validity)?, pair)
            }
        };
        // The key goes first: a node that names these files uses its stand-in until the certificate changes.
        if own_key.and_then(|text| key_of(&certificate, &text)).is_none() {
            pem_file::replace(&key_path, &pair.serialize_pem(), 0o600)?;
        }
        if own_crt != Some(certificate.pem()) {
            pem_file::replace(&crt_path, &certificate.pem(), 0o644)?;
        }
        Ok([
            (format!("pki/{crt}"), certificate.pem(), 0o644),
            (format!("pki/{key}"), pair.serialize_pem(), 0o600),
        ])
    }

    /// Replaces a bundle. A failure is only reported, because the authority's directory has all of it.
    fn pack(
        &self,
        Place { path, old }: &Place,
        node: Option<u64>,
        node_file: (String, String),
        mut files: Vec<bundle::File>,
    ) {
        let written = pem_file::read(&self.pki.join("ca.crt")).and_then(|authorities| {
            if let Some(id) = node {
                files.extend(bundle::service_files(self.pki, (id, &node_file.1), Some(old))?);
            }
            files.extend([(node_file.0, node_file.1, 0o644), ("pki/ca.crt".into(), authorities, 0o644)]);
            bundle::replace(path, &files).with_context(|| format!("writing {}", path.display()))
        });
        match written {
            Ok(()) => (self.progress)(Event::Bundle { node, file: path.clone() }),
            Err(error) => self.note(format!("{error:#}; an old bundle there must not be installed")),
        }
    }

    fn note(&self, text: String) {
        (self.progress)(Event::Note { text });
    }
}

/// Returns the private key in `text`, if it is that of `certificate`.
fn key_of(certificate: &X509, text: &str) -> Option<KeyPair> {
    let key = KeyPair::from_pem(&text[text.find("-----BEGIN PRIVATE KEY").unwrap_or(0)..]).ok()?;
    (key.subject_public_key_info() == certificate.public_key()).then_some(key)
}

//! Replaces the authority in steps. Nodes and the operator can authenticate each other throughout.
//!
//! | step | begins when | effect |
//! | --- | --- | --- |
//! | 1 | a node trusts the old authority | `next-ca.pem` exists; `ca.crt` has both authorities |
//! | 2 | | every member trusts both, and so do the other clusters of a fleet |
//! | 3 | every member trusts both | `ca.key` is the new key; operators' files are reissued |
//! | 4 | | every member has a new certificate |
//! | 5 | no member has an old certificate | only the new one is trusted; bundles are new; `next-ca.pem` is gone |
//!
//! No progress is recorded. Each run goes through all steps, asks the nodes what they have, and
//! does what is missing.
//!
//! A repeated run needs the same `--lifetime`. An unreachable node ends the run with 1 before any
//! step that could lock it out; the cluster can stay so, and nodes can restart. Step 3 overwrites
//! the old `ca.key`, and step 4 replaces the successors too. Nodes trust only an authority that the
//! old one has signed, so `--key-lost` stops at step 2 until `ca.crt` was copied by hand. If
//! `[admin] ca` is a separate authority, each command is run once for each, with its `--dir`.
//!
//! In a fleet, each cluster has its own authority. A node presents its `[cluster]` certificate to
//! the others, which accept it only if its own authority issued it to that node. An operator's
//! certificate thus gives no access there, and a renewal needs no change there. Step 2 fails while
//! a cluster is unreachable or lost, or if no node says whether it is in a fleet. After step 5, the
//! others close the connections of the old authority. They learn of a new one only over those
//! connections, so a cluster whose authority was replaced while it was down or cut off must be
//! taken over, removed and added again.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use holdfast_base::clock;
use holdfast_base::tls::cluster_ca::{Authority, RETIRED_FILE};
use holdfast_base::tls::pem_file;
use holdfast_base::tls::x509::{X509, bundle};
use holdfast_control::operations::pki::{NodePki, PkiRequest};

use super::directory::Directory;
use super::event::{Event, Progress};
use super::renewal::{Renewal, Terms, each_node};
use super::spare::Spares;
use super::survey::{Members, Survey};

/// Holds the old certificate, the new one, the endorsement and the new key during a rotation.
pub const NEXT_FILE: &str = "next-ca.pem";
/// A line of [`NEXT_FILE`] that keeps `--new-keys` in force after an interruption.
const NEW_KEYS_LINE: &str = "# --new-keys\n";
const STEPS: usize = 5;
/// Time for nodes that waited with an expired certificate to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the other clusters of a fleet to hear of the new authority.
const FLEET_TIMEOUT: Duration = Duration::from_secs(20);

/// The operator's choices for a rotation.
#[derive(Clone, Copy)]
pub struct Options {
    pub terms: Terms,
    /// Stops after step 3, while old and new operators' certificates both work.
    pub pause: bool,
    /// Begins without the old key, so nodes must be given the new authority by hand.
    pub key_lost: bool,
}

struct Rotation<'a> {
    directory: &'a Directory,
    old: X509,
    next: Authority,
    endorsement: Option<X509>,
    terms: Terms,
    progress: Progress<'a>,
}

/// Begins a rotation, or continues the unfinished one.
pub fn rotate(directory: &Directory, options: Options, progress: Progress<'_>) -> anyhow::Result<()> {
    let _lock = pem_file::lock_directory(&directory.path)?;
    if let Ok(signer) = directory.signer() {
        directory.renew_identity(&signer, progress)?;
    }
    let file = directory.path.join(NEXT_FILE);
    let is_resumed = file.try_exists()?;
    if !is_resumed {
        let text = "applications that trust ca.crt for SMTP are cut off at step 4, unless they get the new ca.crt \
                    first. Use --pause for that; if you have not, press Ctrl-C, and run this again with it";
        progress(Event::Note { text: text.into() });
        pem_file::replace(&file, &begin(directory, options, progress)?, 0o600)?;
    }
    let rotation = Rotation::read(directory, &file, options.terms, progress)?;
    let old = rotation.old.id();
    let next = rotation.next.certificate().id();
    let dir = directory.path.clone();
    let step = |number, title: &str| progress(Event::Step { number, of: STEPS, title: title.into() });
    let verb = if is_resumed { "continue with" } else { "create" };
    step(1, &format!("{verb} authority {next}, which replaces {old}"));
    rotation.prepare_directory()?;
    step(2, "make the nodes trust it");
    let mut members = Members::connect(directory)?;
    let survey = members.survey();
    rotation.trust(&members, &survey)?;
    rotation.wait_for_fleet(&members)?;
    step(3, "reissue the operators' certificates");
    rotation.reissue_operators(survey)?;
    if options.pause {
        progress(Event::Paused { dir });
        return Ok(());
    }
    step(4, "reissue the nodes' certificates");
    // The old identity stops working at step 5.
    members = Members::connect(directory)?;
    rotation.reissue_nodes(&mut members)?;
    step(5, &format!("retire authority {old}"));
    rotation.retire(&mut members)?;
    rotation.write_spares(members.survey())?;
    pem_file::remove(&file)?;
    progress(Event::Rotated { authority: next, dir });
    Ok(())
}

/// Makes the new authority, and returns the text of [`NEXT_FILE`].
fn begin(directory: &Directory, options: Options, progress: Progress<'_>) -> anyhow::Result<String> {
    let signer = (!options.key_lost).then(|| directory.signer()).transpose()?;
    let old = match &signer {
        Some(signer) => signer.authority.certificate().clone(),
        None => X509::read(&directory.path.join("ca.crt"))?,
    };
    let survey = Members::connect(directory)?.survey();
    if !survey.values().flatten().flat_map(|node| &node.ports).any(|port| port.trusts(&old)) {
        each_node(&survey, progress, &|_, _| Ok(()));
        bail!(
            "no node that answers trusts the authority in {}; no rotation has begun",
            directory.path.display()
        );
    }
    // OpenSSL finds an issuer by name, so the two authorities need different names.
    let next = Authority::generate(&format!("{} {:08x}", directory.config.cluster.id, clock::random()))?;
    let mut certificates = vec![old, next.certificate().clone()];
    certificates.extend(signer.map(|signer| signer.authority.endorse(next.certificate())).transpose()?);
    let new_keys = if options.terms.new_keys { NEW_KEYS_LINE } else { "" };
    Ok(next.key_pem() + &bundle(&certificates) + new_keys)
}

impl<'a> Rotation<'a> {
    fn read(
        directory: &'a Directory,
        file: &Path,
        terms: Terms,
        progress: Progress<'a>,
    ) -> anyhow::Result<Self> {
        let next = Authority::read(file, file)?;
        let mut certificates = X509::read_all(file)?.into_iter();
        let old = certificates.next().filter(|old| old != next.certificate());
        let old = old.with_context(|| format!("{} was not written by `pki rotate-ca`", file.display()))?;
        let new_keys = pem_file::read(file)?.contains(NEW_KEYS_LINE);
        // The new authority may already have certified an old key.
        ensure!(
            new_keys || !terms.new_keys,
            "the unfinished rotation keeps the keys; finish it without --new-keys, then begin another"
        );
        let endorsement = certificates.nth(1);
        let terms = Terms { new_keys, ..terms };
        Ok(Rotation { directory, old, next, endorsement, terms, progress })
    }

    fn prepare_directory(&self) -> anyhow::Result<()> {
        let mut retired = self.directory.certificates(RETIRED_FILE)?;
        if !retired.contains(&self.old) {
            retired.push(self.old.clone());
            pem_file::replace(&self.directory.path.join(RETIRED_FILE), &bundle(&retired), 0o644)?;
        }
        self.replace_locally(&[self.old.clone(), self.next.certificate().clone()])
    }

    /// Puts `wanted` in place of the old authority in `ca.crt` and in the node file's `ca` files.
    fn replace_locally(&self, wanted: &[X509]) -> anyhow::Result<()> {
        let update = |path: &Path| {
            let before = X509::parse_all(&pem_file::read_optional(path)?.unwrap_or_default())?;
            let others = before.iter().filter(|other| **other != self.old && !wanted.contains(other));
            let after: Vec<X509> = wanted.iter().chain(others).cloned().collect();
            if before.contains(&self.old) && after != before {
                pem_file::replace(path, &bundle(&after), 0o644)
            } else {
                Ok(())
            }
        };
        let own = self.directory.path.join("ca.crt");
        let config = &self.directory.config;
        update(&own)?;
        if let Err(e) = update(&config.admin.ca).and(update(&config.cluster.ca)) {
            (self.progress)(Event::Note { text: format!("{e:#}; copy {} there", own.display()) });
        }
        Ok(())
    }

    /// Runs `action` for each member, and stops the rotation unless it succeeds on all.
    fn on_all(
        &self,
        survey: &Survey,
        action: &dyn Fn(u64, &NodePki) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let failed = each_node(survey, self.progress, &|id, node| match &node.reload_error {
            Some(why) => bail!("it cannot load its files: {why}"),
            None => action(id, node),
        });
        ensure!(
            failed.is_empty(),
            "the rotation waits for {}. Fix that, or use `cluster remove` \
             for a lost node; then run `holdfast pki rotate-ca` again",
            failed.join(", ")
        );
        Ok(())
    }

    fn lacks_trust(&self, node: &NodePki) -> bool {
        node.ports.iter().any(|port| port.trusts(&self.old) && !port.trusts(self.next.certificate()))
    }

    fn report_trust(&self, id: u64, node: &NodePki) -> anyhow::Result<()> {
        let is_trusted = |authority: &&X509| node.ports.iter().any(|port| port.trusts(authority));
        let next = self.next.certificate();
        ensure!(is_trusted(&next) && !self.lacks_trust(node), "it does not trust authority {}", next.id());
        let authorities = [&self.old, next].into_iter().filter(is_trusted).map(X509::id).collect();
        (self.progress)(Event::Trusts { node: id, authorities });
        Ok(())
    }

    fn trust(&self, members: &Members, survey: &Survey) -> anyhow::Result<()> {
        self.on_all(survey, &|id, node| {
            if !self.lacks_trust(node) {
                return self.report_trust(id, node);
            }
            let endorsement = self.endorsement.clone().with_context(|| {
                format!("copy {} over its ca file", self.directory.path.join("ca.crt").display())
            })?;
            let request = PkiRequest::Trust { authority: self.next.certificate().clone(), endorsement };
            self.report_trust(id, &members.ask(id, request)?)
        })
    }

    /// Waits until the other clusters trust the new authority. They can hear of it only under the old one.
    fn wait_for_fleet(&self, members: &Members) -> anyhow::Result<()> {
        let next = self.next.certificate().id();
        let deadline = clock::after(FLEET_TIMEOUT);
        let Some(mut fleet) = members.fleet()? else { return Ok(()) };
        while !fleet.cluster(&fleet.asked).is_some_and(|own| own.authorities.contains(&next)) {
            ensure!(
                clock::now() < deadline,
                "the rotation waits until all other datacenters trust authority {next}{}\n\
                 Fix that, or use `fleet remove` for a lost one; then run `holdfast pki rotate-ca` again",
                String::from_iter(fleet.problems.iter().map(|problem| format!("\n  {problem}")))
            );
            std::thread::sleep(Duration::from_millis(250));
            fleet = members.fleet().ok().flatten().unwrap_or(fleet);
        }
        for other in fleet.others(&fleet.asked) {
            (self.progress)(Event::Note { text: format!("{} trusts {next}", other.name) });
        }
        Ok(())
    }

    fn reissue_operators(&self, survey: Survey) -> anyhow::Result<()> {
        pem_file::replace(&self.directory.path.join("ca.key"), &self.next.key_pem(), 0o600)?;
        let signer = self.directory.signer()?;
        let nodes: Vec<NodePki> = survey.into_values().flatten().collect();
        let mut files = self.directory.operators();
        files.retain(|file| file.certificate.is_signed_by(&self.old));
        files.iter().try_for_each(|file| file.renew(&signer, &nodes, self.progress))
    }

    fn reissue_nodes(&self, members: &mut Members) -> anyhow::Result<()> {
        let Rotation { directory, terms, progress, .. } = *self;
        let survey = members.survey();
        let signer = directory.signer()?;
        self.on_all(&survey, &|_, node| {
            ensure!(!self.lacks_trust(node), "it does not trust the new authority yet");
            Ok(())
        })?;
        let renewal = Renewal { directory, members, signer: &signer, terms, progress };
        self.on_all(&survey, &|id, node| {
            for done in
                node.identities().filter(|port| port.certificate.is_signed_by(self.next.certificate()))
            {
                directory.update_copy(id, &done.certificate, progress);
            }
            let old: Vec<_> =
                node.identities().filter(|port| port.certificate.is_signed_by(&self.old)).collect();
            renewal.ports(id, node, &old)
        })?;
        let is_running =
            |survey: Survey| survey.values().all(|node| node.as_ref().is_ok_and(|n| !n.is_waiting));
        if !is_running(survey) {
            let deadline = clock::after(START_TIMEOUT);
            while !is_running(members.survey()) && clock::now() < deadline {
                std::thread::sleep(Duration::from_millis(500));
            }
        }
        Ok(())
    }

    fn retire(&self, members: &mut Members) -> anyhow::Result<()> {
        let survey = members.survey();
        self.on_all(&survey, &|_, node| {
            let is_old = node.ports.iter().any(|port| port.certificate.is_signed_by(&self.old));
            ensure!(!is_old && !self.lacks_trust(node), "it still needs the old authority");
            Ok(())
        })?;
        self.on_all(&survey, &|id, node| {
            if node.ports.iter().any(|port| port.trusts(&self.old)) {
                self.report_trust(id, &members.ask(id, PkiRequest::Retire { authority: self.old.clone() })?)
            } else {
                self.report_trust(id, node)
            }
        })?;
        self.replace_locally(std::slice::from_ref(self.next.certificate()))
    }

    /// Leaves the directory with all that is needed to rebuild the nodes under the new authority.
    fn write_spares(&self, survey: Survey) -> anyhow::Result<()> {
        self.on_all(&survey, &|_, _| Ok(()))?;
        let Directory { path, config_file, .. } = self.directory;
        let peer_certificate = |(id, node): (u64, Result<NodePki, String>)| {
            let certificate = node.ok()?.ports.into_iter().next()?.certificate;
            // The authority of the admin ports alone has no part in a bundle.
            certificate.is_signed_by(self.next.certificate()).then_some((id, certificate))
        };
        let parent = |path: &Path| {
            path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_path_buf()
        };
        let homes = vec![parent(path), parent(config_file)];
        let spares = Spares { pki: path, homes, authority: &self.next, progress: self.progress };
        spares.write(&survey.into_iter().filter_map(peer_certificate).collect())
    }
}

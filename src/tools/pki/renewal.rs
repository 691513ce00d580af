//! Signs new certificates for the keys that nodes hold, and has the nodes install them.
//!
//! The node checks a certificate's name, key, dates and issuer, and uses it for new connections. A
//! renewal adds a moved node's new host name and keeps its key, so pins and TLSA records still
//! match. Each id's lifetime is 1/64 shorter than the previous one's, about 13 days, and the
//! pattern repeats after 16 ids. With `self_renew`, a node also gets up to 64 successors, which all
//! expire before the authority. The exit status is 1 if a node was unreachable.
//!
//! A renewed operator gets a new key, with the same name, role and US-person mark. A revoked one
//! stays revoked, and the old file works until it expires. The caller's own certificate is renewed
//! whenever a third of its lifetime or less is left.
//!
//! Strict X.509 verification, Python's default from 3.13 on, accepts these certificates. It reports
//! `Missing Authority Key Identifier` for those of earlier versions, until they are renewed.

use anyhow::{Context, anyhow, bail, ensure};
use holdfast_base::clock;
use holdfast_base::config::installed::Port;
use holdfast_base::tls::cluster_ca::spread;
use holdfast_base::tls::pem_file;
use holdfast_base::tls::x509::Validity;
use holdfast_cluster::node_name;
use holdfast_control::operations::pki::{NodePki, PkiRequest, PortPki, SUCCESSORS_MAX};

use super::directory::{Directory, Signer};
use super::event::{Event, Progress};
use super::survey::{Members, Survey};

/// The properties of new node certificates.
#[derive(Clone, Copy)]
pub struct Terms {
    /// The lifetime before spreading.
    pub lifetime_s: i64,
    /// Has each node make a new key.
    pub new_keys: bool,
}

/// Renews node `only`, or all nodes and all operators' files. A node that fails stops no other.
pub fn renew(
    directory: &Directory,
    only: Option<u64>,
    terms: Terms,
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    let _lock = pem_file::lock_directory(&directory.path)?;
    let signer = directory.signer()?;
    let is_identity_new = directory.renew_identity(&signer, progress)?;
    let mut members = Members::connect(directory)?;
    let mut survey = members.survey();
    if let Some(only) = only {
        survey.retain(|id, _| *id == only);
        ensure!(!survey.is_empty(), "node {only} is not a member; `holdfast pki status` lists them");
    }
    let renewal = Renewal { directory, members: &members, signer: &signer, terms, progress };
    let failed = each_node(&survey, progress, &|id, node| renewal.node(id, node));
    if only.is_none() && failed.len() < survey.len() {
        let nodes: Vec<NodePki> = survey.into_values().flatten().collect();
        let files = directory.operators().into_iter().skip(usize::from(is_identity_new));
        for file in files.filter(|file| signer.may_replace(&file.certificate)) {
            file.renew(&signer, &nodes, progress)?;
        }
    }
    ensure!(failed.is_empty(), "not renewed: {}; fix that and run the command again", failed.join(", "));
    Ok(())
}

/// Runs `action` for each node that answered. Returns the names of the absent and failed nodes.
pub(super) fn each_node(
    survey: &Survey,
    progress: Progress<'_>,
    action: &dyn Fn(u64, &NodePki) -> anyhow::Result<()>,
) -> Vec<String> {
    let mut failed = Vec::new();
    for (&id, answer) in survey {
        let result = match answer {
            Ok(node) => action(id, node),
            Err(why) => Err(anyhow!("{why}")),
        };
        if let Err(e) = result {
            progress(Event::Failed { node: id, why: format!("{e:#}") });
            failed.push(format!("node {id}"));
        }
    }
    failed
}

/// Everything needed to renew the certificates of nodes.
pub(super) struct Renewal<'a> {
    pub(super) directory: &'a Directory,
    pub(super) members: &'a Members,
    pub(super) signer: &'a Signer,
    pub(super) terms: Terms,
    pub(super) progress: Progress<'a>,
}

impl Renewal<'_> {
    fn node(&self, id: u64, node: &NodePki) -> anyhow::Result<()> {
        let (ours, foreign): (Vec<_>, Vec<_>) =
            node.identities().partition(|port| self.signer.may_replace(&port.certificate));
        if ours.is_empty() {
            bail!(
                "its certificate is not from the authority in {} (see --dir)",
                self.directory.path.display()
            );
        }
        self.ports(id, node, &ours)?;
        for port in foreign {
            let section = port.port.section();
            let text =
                format!("node {id}: [{section}] cert is from another authority; renew it with that --dir");
            (self.progress)(Event::Note { text });
        }
        Ok(())
    }

    /// Renews the certificates of `ports`.
    pub(super) fn ports(&self, id: u64, node: &NodePki, ports: &[&PortPki]) -> anyhow::Result<()> {
        // The peer port goes last, because a waiting node closes its admin port to start.
        ports.iter().rev().try_for_each(|port| self.port(id, node, port))
    }

    fn port(&self, id: u64, node: &NodePki, own: &PortPki) -> anyhow::Result<()> {
        let PortPki { port, certificate: old, .. } = own;
        let authority = &self.signer.authority;
        // A node must not obtain the name of an operator or of another node.
        let host = node.host.as_deref().filter(|host| *port == Port::Cluster && !old.has_name(host));
        let mut reserved = old.names();
        reserved.extend(host.map(String::from));
        reserved
            .retain(|name| name.to_ascii_lowercase().trim_end_matches('.').ends_with(".holdfast.internal"));
        ensure!(
            reserved == [node_name(id)],
            "its certificate names {reserved:?}, not only {}",
            node_name(id)
        );
        let key = if self.terms.new_keys {
            self.members.ask(id, PkiRequest::NewKey)?.new_key.context("it made no key")?
        } else {
            old.public_key()
        };
        let lifetime_s = spread(self.terms.lifetime_s, id);
        let first = Validity::starting(clock::unix_s() as i64, lifetime_s);
        let next = |last: &Validity| Some(Validity::starting(last.renewal_due(), lifetime_s));
        let successors = std::iter::successors(next(&first), next)
            .take_while(|dates| node.self_renew && dates.until <= authority.certificate().validity().until)
            .take(SUCCESSORS_MAX)
            .map(|dates| authority.reissue_at(old, host, &key, dates))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let renews_until_unix_s = successors.last().map(|last| last.validity().until);
        let certificate = authority.reissue_at(old, host, &key, first)?;
        self.members
            .ask(id, PkiRequest::Install { port: *port, certificate: certificate.clone(), successors })?;
        (self.progress)(Event::Renewed {
            node: id,
            port: *port,
            expires_unix_s: first.until,
            renews_until_unix_s,
            new_key: self.terms.new_keys,
        });
        if let Some(host) = host {
            (self.progress)(Event::Note {
                text: format!("node {id}: its certificate now also names {host}"),
            });
        }
        if node.is_waiting && *port == Port::Cluster {
            (self.progress)(Event::Starting { node: id });
        }
        self.directory.update_copy(id, &certificate, self.progress);
        Ok(())
    }
}

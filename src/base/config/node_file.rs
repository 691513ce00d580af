//! Pure. The whole node file, and values derived from it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use holdfast_cluster::Member;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::acme::AcmeSection;
use super::authentication::AuthenticationSection;
use super::drill::DrillSection;
use super::filter::{FilterSection, QuarantineSection};
use super::fleet::FleetSection;
use super::panel::PanelSection;
use super::pki::PkiSection;
use super::sections::{
    AdminSection, ClusterSection, DeliverySection, DnsSection, LogOutput, LogSection, NodeSection,
    PeerSection, QueueSection, StorageSection,
};
use super::smtp::SmtpSection;
use super::trace::TraceSection;

/// The node file as it is written.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Config {
    /// This node.
    pub node: NodeSection,
    /// The cluster and its peers.
    pub cluster: ClusterSection,
    /// Receiving mail.
    pub smtp: SmtpSection,
    /// Operators' access.
    pub admin: AdminSection,
    /// The queue.
    #[serde(default)]
    pub queue: QueueSection,
    /// Delivery.
    #[serde(default)]
    pub delivery: DeliverySection,
    /// Name resolution.
    #[serde(default)]
    pub dns: DnsSection,
    /// The data directory's files.
    #[serde(default)]
    pub storage: StorageSection,
    /// The mail log.
    #[serde(default)]
    pub log: LogSection,
    /// Failover drills.
    #[serde(default)]
    pub drill: DrillSection,
    /// Message traces.
    #[serde(default)]
    pub trace: TraceSection,
    /// The cluster's certificates.
    #[serde(default)]
    pub pki: PkiSection,
    /// The public certificate.
    #[serde(default)]
    pub acme: AcmeSection,
    /// The customers' panel and API.
    #[serde(default)]
    pub panel: PanelSection,
    /// The link to other datacenters.
    #[serde(default)]
    pub fleet: FleetSection,
    /// SPF, DKIM and DMARC.
    #[serde(default)]
    pub authentication: AuthenticationSection,
    /// The scanners.
    #[serde(default)]
    pub filter: FilterSection,
    /// The quarantine.
    #[serde(default)]
    pub quarantine: QuarantineSection,
    /// The text from which these settings were read.
    #[serde(skip)]
    pub text: String,
}

impl Config {
    /// Lists the paths that are set, except the mail log.
    pub fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let Config {
            node,
            cluster,
            smtp,
            admin,
            delivery,
            dns,
            storage,
            panel,
            fleet,
            authentication,
            filter,
            acme,
            ..
        } = self;
        let own = [
            &mut node.data_dir,
            &mut cluster.ca,
            &mut cluster.cert,
            &mut cluster.key,
            &mut admin.ca,
            &mut admin.cert,
            &mut admin.key,
        ];
        let tls = smtp.tls_cert.iter_mut().chain(&mut smtp.tls_key);
        let tls = tls.chain(&mut panel.tls_cert).chain(&mut panel.tls_key);
        let by_name = smtp.certificate.iter_mut().flat_map(|own| [&mut own.cert, &mut own.key]);
        let listeners = smtp
            .listener
            .iter_mut()
            .flat_map(|l| l.tls_cert.iter_mut().chain(&mut l.tls_key).chain(&mut l.users));
        let optional = [
            &mut dns.trust_anchor,
            &mut panel.logo,
            &mut delivery.ca,
            &mut delivery.credentials,
            &mut delivery.client_cert,
            &mut delivery.client_key,
            &mut storage.key_file,
            &mut authentication.key_file,
            &mut authentication.first_key_file,
            &mut acme.key_file,
            &mut acme.ca,
            &mut filter.local,
            &mut filter.full,
            &mut filter.clamd,
            &mut filter.corpus,
        ];
        let optional = optional.into_iter().filter(|path| !path.as_os_str().is_empty());
        let tsig = fleet.dns.iter_mut().map(|dns| &mut dns.key_file);
        own.into_iter().chain(tls).chain(by_name).chain(listeners).chain(optional).chain(tsig)
    }

    /// Lists the TLS keys, each with the name of its setting.
    pub fn tls_keys(&self) -> Vec<(String, &Path)> {
        let Config { cluster, admin, smtp, panel, delivery, .. } = self;
        let own = [
            ("[cluster] key", Some(&cluster.key)),
            ("[admin] key", Some(&admin.key)),
            ("[smtp] tls_key", smtp.tls_key.as_ref()),
            ("[panel] tls_key", panel.tls_key.as_ref()),
            ("[delivery] client_key", Some(&delivery.client_key).filter(|file| !file.as_os_str().is_empty())),
        ];
        let by_name = smtp.certificate.iter().map(|own| ("[[smtp.certificate]] key", Some(&own.key)));
        let listeners = smtp
            .listener
            .iter()
            .map(|it| (format!("[[smtp.listener]] {} tls_key", it.name), it.tls_key.as_ref()));
        let all = own.into_iter().chain(by_name).map(|(setting, key)| (setting.into(), key)).chain(listeners);
        all.filter_map(|(setting, key)| Some((setting, key?.as_path()))).collect()
    }

    /// Lists the files that may change while the node runs: certificates, keys, the hosts file,
    /// and the system's resolver settings if they are used.
    pub fn watched_files(&self) -> Vec<PathBuf> {
        let Config { cluster, smtp, admin, delivery, dns, panel, .. } = self;
        let resolver = dns.servers.is_empty().then_some("/etc/resolv.conf");
        let machines = resolver.into_iter().chain(["/etc/hosts"]).map(PathBuf::from);
        let own = [&cluster.ca, &cluster.cert, &cluster.key, &admin.ca, &admin.cert, &admin.key];
        let more = [&delivery.ca, &delivery.client_cert, &delivery.client_key];
        let more = more.into_iter().filter(|file| !file.as_os_str().is_empty());
        let by_name = smtp.certificate.iter().flat_map(|own| [&own.cert, &own.key]);
        let listeners = smtp.listener.iter().flat_map(|l| l.tls_cert.iter().chain(&l.tls_key));
        let tls = smtp.tls_cert.iter().chain(&smtp.tls_key).chain(&panel.tls_cert).chain(&panel.tls_key);
        own.into_iter()
            .chain(tls)
            .chain(by_name)
            .chain(listeners)
            .chain(more)
            .cloned()
            .chain(machines)
            .collect()
    }

    /// The members as the cluster layer wants them.
    pub fn members(&self) -> BTreeMap<u64, Member> {
        let member = |p: &PeerSection| Member {
            address: p.address.clone(),
            admin: p.admin.clone(),
            placement: p.placement.clone().into(),
        };
        self.cluster.peers.iter().map(|p| (p.id, member(p))).collect()
    }

    /// Returns the start of links to the panel, without a final slash; `None` if there is no panel.
    pub fn panel_url(&self) -> Option<String> {
        if !self.panel.url.is_empty() {
            return Some(self.panel.url.trim_end_matches('/').to_string());
        }
        self.panel.listen.map(|listen| match listen.port() {
            _ if listen.ip().is_loopback() => format!("https://{listen}"),
            443 => format!("https://{}", self.smtp.hostname),
            port => format!("https://{}:{port}", self.smtp.hostname),
        })
    }

    /// Returns the sender of the panel's mails.
    pub fn panel_sender(&self) -> &str {
        if self.panel.sender.is_empty() { &self.smtp.postmaster } else { &self.panel.sender }
    }

    /// Returns the way to reach support. A postmaster at a node's own name is none, because it may lack a route.
    pub fn support(&self) -> String {
        let postmaster = &self.smtp.postmaster;
        match self.panel.support.trim() {
            "" if postmaster.ends_with(&format!("@{}", self.smtp.hostname)) => {
                format!("postmaster@{}", self.panel_sender().rsplit('@').next().unwrap_or_default())
            }
            "" => postmaster.clone(),
            own => own.into(),
        }
    }

    /// Returns the domain of forwarded mail's envelope sender: a name that leads to our port 25.
    pub fn srs_host(&self) -> &str {
        self.panel.mx.first().unwrap_or(&self.smtp.hostname)
    }

    /// Returns the name whose port 25 takes customers' outgoing mail, if there is one.
    pub fn microsoft_smarthost(&self) -> Option<&str> {
        let panel = &self.panel;
        let has_port = self.smtp.listener.iter().any(|it| it.customers && it.address.port() == 25);
        let usual = Some(&panel.smarthost).filter(|name| {
            has_port && !panel.mx.iter().chain([&self.smtp.hostname]).any(|it| it.eq_ignore_ascii_case(name))
        });
        [&panel.microsoft_smarthost]
            .into_iter()
            .chain(usual)
            .map(String::as_str)
            .find(|name| !name.is_empty())
    }

    /// Returns the mail log's destination.
    pub fn log_output(&self) -> LogOutput {
        match self.log.output.as_str() {
            "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "syslog" => LogOutput::Syslog,
            path => LogOutput::File(path.into()),
        }
    }

    /// The effective settings, as TOML.
    pub fn effective(&self) -> String {
        toml::to_string(self).expect("every setting has a form in TOML")
    }

    /// The same for people. A `[panel]` in which nothing is set is left out.
    pub fn shown(&self) -> String {
        let text = self.effective();
        let unset = toml::to_string(&PanelSection::default()).expect("every setting has a form in TOML");
        if toml::to_string(&self.panel).is_ok_and(|own| own == unset) {
            text.replace(&format!("\n[panel]\n{unset}"), "")
        } else {
            text
        }
    }

    /// Lists the settings behind [`Config::hash`] by name.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let c = &self.cluster;
        let peers: BTreeMap<u64, _> = c.peers.iter().map(|peer| (peer.id, peer)).collect();
        let cluster = json!({
            "peers": peers, "heartbeat": c.heartbeat, "election_min": c.election_min, "election_max": c.election_max,
        });
        let ids = json!(peers.keys().collect::<Vec<_>>());
        let mut settings = BTreeMap::from([("cluster.peers".into(), ids.to_string())]);
        let mut nested = vec![("cluster".to_string(), cluster), ("queue".into(), json!(self.queue))];
        while let Some((name, value)) = nested.pop() {
            match value {
                Value::Object(table) => {
                    nested.extend(table.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)))
                }
                value => drop(settings.insert(name, value.to_string())),
            }
        }
        settings
    }

    /// A hash of the settings that all nodes should share.
    pub fn hash(&self) -> String {
        self.hash_with(&self.cluster.peers)
    }

    /// As [`Config::hash`], with `peers` in place of the node file's.
    pub fn hash_with(&self, peers: &[PeerSection]) -> String {
        let c = &self.cluster;
        let mut peers: Vec<&PeerSection> = peers.iter().collect();
        peers.sort_by_key(|peer| peer.id);
        let shared = (&c.id, &self.queue, peers, c.heartbeat, c.election_min, c.election_max);
        let text = serde_json::to_string(&shared).expect("settings have a form in JSON");
        format!("{:08x}", crc32fast::hash(text.as_bytes()))
    }
}

//! The answers about mail: its TLS, its copies, its erasure, and its domains' settings.
//!
//! One hop without TLS, or one late erasure, makes an answer "not met". An erasure is late if more
//! than the allowed time has passed since the message's last result, even on a node that was
//! stopped. That compares the clocks of two nodes.

use std::collections::BTreeSet;

use holdfast_base::machine;
use holdfast_base::tls::certificate;
use holdfast_core::queue::drill_domain;
use holdfast_core::queue::tables::routes::TlsPolicy;
use holdfast_core::text::{duration_in_words, thousands};
use holdfast_events::trace::evidence::document::Mark::{Configured, Measured, NoData};
use holdfast_events::trace::evidence::document::Section;
use holdfast_events::trace::rows::figures::{Cases, NO_TLS, UNKNOWN_TLS};
use holdfast_tenancy::ServiceResult;
use holdfast_tenancy::domain::Domain;

use super::facts::{Facts, node_name, number, yes};

const NO_MAIL: &str = "The records have no such mail in these days.";

impl Facts<'_> {
    /// Lists the customer's proven domains, or all routes.
    fn domains(&self) -> ServiceResult<Vec<String>> {
        self.read(|view| {
            Ok(match &self.customer {
                Some(it) => view
                    .all(&Domain::prefix(&it.id))?
                    .into_iter()
                    .filter(|it| it.proven_at.is_some())
                    .map(|it| it.name)
                    .collect(),
                None => view
                    .queue()
                    .routes()
                    .keys()
                    .filter(|it| !drill_domain::is_reserved(it))
                    .cloned()
                    .collect(),
            })
        })
    }

    pub(super) fn tls(&self) -> ServiceResult<Section> {
        let mut it = Section::new("Was mail encrypted in transit?", "HIPAA 164.312(e); NIST 3.13.8");
        let [mut sessions, mut domains, mut certificates] = <[Cases; 3]>::default();
        for (title, hop, nouns, counts) in [
            ("TLS from senders", "received", "received message|received messages", &self.figures.tls_in),
            ("TLS on delivery", "delivered", "delivery|deliveries", &self.figures.tls_out),
        ] {
            let all = counts.values().sum();
            let [clear, unknown] = [NO_TLS, UNKNOWN_TLS].map(|word| counts.get(word).copied().unwrap_or(0));
            let text = format!(
                "Of {}, {} had TLS and {} traveled in the clear.",
                number(all, nouns),
                thousands(all - clear - unknown),
                thousands(clear)
            );
            if all == 0 {
                it.answer(title, NoData, NO_MAIL)
            } else {
                it.answer(title, Measured.if_met(clear == 0), text)
            }
            counts.iter().for_each(|(session, count)| sessions.add(&[&hop, session, count]));
        }
        let names = self.domains()?;
        let mut partners = Cases::default();
        let mut inbound = 0;
        let mut outbound = 0;
        let mut filtered = 0;
        let mut readable = 0;
        for name in &names {
            let Some(route) =
                self.read(|view| Ok(view.queue().routes().get(name).and_then(|it| it.route.clone())))?
            else {
                continue;
            };
            inbound += u64::from(route.require_sender_tls);
            outbound += u64::from(
                !matches!(route.tls, TlsPolicy::None | TlsPolicy::Opportunistic) || !route.pins.is_empty(),
            );
            route.tls_partners.iter().for_each(|partner| partners.add(&[name, &partner]));
            filtered += u64::from(route.filter);
            readable += u64::from(route.read_waiting);
            let quarantine = if route.filter && route.quarantine.0 {
                number(route.quarantine_days.0.into(), "day|days")
            } else {
                "no".into()
            };
            domains.add(&[
                name,
                &if route.require_sender_tls { "required" } else { "optional" },
                &route.tls.word(),
                &yes(route.filter),
                &quarantine,
                &yes(route.keep_rejected.is_on()),
                &yes(route.read_waiting),
            ]);
        }
        it.answer("Domains' settings", Configured, format!("Of {}, TLS is required of senders for {inbound}, and on delivery for {outbound}. The content filter is on for {filtered}. The customer's own people can read the waiting mail of {readable}.", number(domains.total, "domain|domains")));
        if partners.total > 0 {
            let text = "Plaintext from these partners is deferred, as are plaintext bounces. Mail to the partners waits for TLS with a valid certificate";
            it.answer(
                "TLS partners",
                Configured,
                format!("{text}: {}.", number(partners.total, "rule|rules")),
            );
        }
        it.answer(
            "TLS between nodes",
            Configured,
            "Nodes, datacenters and log archives always use TLS with a certificate at both ends.",
        );
        for (node, status) in self.statuses().filter(|_| self.customer.is_none()) {
            status.certificates.iter().for_each(|it| {
                certificates.add(&[&node, &it.setting, &certificate::date(it.expires_unix_s)])
            });
        }
        it.list("TLS sessions", &["Hop", "Trust, protocol and cipher", "Count"], sessions);
        let mut cleartext = self.figures.cleartext.clone();
        // The archived figures of 1.0.0 name no domain.
        cleartext.rows.iter_mut().for_each(|cells| cells.resize(4, String::new()));
        it.list("Hops in the clear", &["Time", "Queue id", "Hop", "Domain"], cleartext);
        it.list(
            "Domains",
            &[
                "Domain",
                "TLS of senders",
                "TLS on delivery",
                "Filter",
                "Quarantine",
                "Keeps rejected mail",
                "Waiting mail can be read",
            ],
            domains,
        );
        it.list("TLS partners", &["Domain", "Partner"], partners);
        it.list("Certificates", &["Node", "Setting", "Expires"], certificates);
        Ok(it)
    }

    pub(super) fn copies(&self) -> Section {
        let mut it = Section::new("Where did copies lie?", "HIPAA 164.308(a)(7)");
        let [mut places, mut nodes] = <[Cases; 2]>::default();
        let [mut all, mut apart, mut together, mut kept, mut alone] = [0; 5];
        for (name, figures) in &self.by_cluster {
            for (key, count) in &figures.placements {
                let mut parts = key.split('\t');
                let [ids, power, network, keeper] = [(); 4].map(|()| parts.next().unwrap_or_default());
                all += count;
                let members = self.censuses.get(name).into_iter().flatten().flat_map(|it| &it.nodes);
                let machine_of = |id: &str| {
                    Some(members.clone().find(|it| it.0.to_string() == id)?.2.as_ref()?.machine.as_str())
                };
                let is_one_machine = machine::is_one(ids.split('+').map(machine_of));
                together += count * u64::from(is_one_machine);
                apart += count
                    * u64::from(
                        [power, network]
                            .iter()
                            .all(|labels| BTreeSet::from_iter(labels.split('+')).len() > 1),
                    );
                let keeper = match keeper {
                    "" | "none" => "none",
                    "not-needed" => "delivered before the reply",
                    name => name,
                };
                *(if keeper == "none" { &mut alone } else { &mut kept }) += count;
                places.add(&[&format!("{name} {ids}").trim(), &power, &network, &keeper, count]);
            }
        }
        let of_all = |count| format!("{} of {}", thousands(count), number(all, "message|messages"));
        let but = if together > 0 {
            format!(" But for {}, those nodes run on one machine.", thousands(together))
        } else {
            String::new()
        };
        match all {
            0 => it.answer("Two machines", NoData, NO_MAIL),
            _ => it.answer("Two machines", Measured.if_met(apart == all && together == 0), format!("Before the sender was answered, {} lay on disk on machines with different labels for power and for network. The operator sets those labels.{but}", of_all(apart))),
        }
        if self.censuses.len() > 1 && all > 0 {
            it.answer(
                "Two datacenters",
                Measured.if_met(alone == 0),
                format!("{} had by then also reached a second datacenter, or been delivered.", of_all(kept)),
            );
        }
        for (name, census) in self.answering() {
            for (id, [datacenter, power, network], status) in &census.nodes {
                let key = status.as_ref().map_or("did not answer", |it| {
                    it.at_rest.as_ref().and_then(|it| it.key.as_deref()).unwrap_or("none")
                });
                nodes.add(&[&node_name(name, *id), datacenter, power, network, &key]);
            }
        }
        let is_whole = self.answering().count() == self.censuses.len();
        it.answer(
            "Nodes",
            Configured,
            format!(
                "Waiting mail can lie on any of the {} below{}.",
                number(nodes.total, "node|nodes"),
                if is_whole { "" } else { ", and on those of the datacenters that did not answer" }
            ),
        );
        it.list(
            "Copies at acceptance",
            &["Nodes", "Power", "Network", "Second datacenter", "Messages"],
            places,
        );
        it.list("Nodes", &["Node", "Datacenter", "Power", "Network", "Key at rest"], nodes);
        it
    }

    pub(super) fn erasure(&self) -> ServiceResult<Section> {
        let mut it = Section::new("How soon was mail erased?", "HIPAA 164.310(d)(2); NIST 3.8.3");
        let figures = &self.figures;
        let late = figures.late.total;
        let unconfirmed = figures.unconfirmed.total;
        let allowed =
            duration_in_words(self.answering().map(|it| it.1.erase_within_ms / 1000).max().unwrap_or(0));
        let lines = self.statuses().flat_map(|it| it.1.settings.lines());
        let is_common =
            BTreeSet::from_iter(lines.filter(|it| it.starts_with("queue.erase_within "))).len() <= 1;
        it.answer("Time allowed", self.of_all_nodes(|_| true).0.if_met(is_common), if is_common { format!("Each running node overwrites its copy within {allowed} of the last recipient's result. A stopped node does so when it returns.") } else { "The nodes allow different times for erasure.".into() });
        if figures.erasures + unconfirmed == 0 {
            it.answer("Erasure", NoData, NO_MAIL);
            if figures.longest_wait_s.max(self.present_wait_s()?) > 0 {
                it.answer("Longest wait", Measured, self.longest_wait()?);
            }
            return Ok(it);
        }
        let slowest = figures.longest_erasure_ms as f64 / 1000.0;
        it.answer(
            "Erasure",
            Measured.if_met(late == 0),
            format!(
                "{} overwritten, {} of them late. The slowest took {slowest:.1} seconds.",
                number(figures.erasures, "copy was|copies were"),
                thousands(late)
            ),
        );
        it.answer("Erasure on every node", Measured.if_met(unconfirmed == 0), match unconfirmed {
            0 => "Every node recorded the erasure of every finished message.".into(),
            _ => format!("For {}, a node has recorded no erasure. It is unreachable, lost that record, or never had the message.", number(unconfirmed, "finished message|finished messages")),
        });
        it.answer("Longest wait", Measured, self.longest_wait()?);
        it.list("Late erasures", &["Erased", "Queue id", "Node", "Seconds"], figures.late.clone());
        it.list(
            "Unconfirmed erasures",
            &["Finished", "Queue id", "No record from"],
            figures.unconfirmed.clone(),
        );
        Ok(it)
    }

    /// Returns how long the oldest mail that still waits had done so at the end of the days.
    fn present_wait_s(&self) -> ServiceResult<u64> {
        let oldest = |name: &String| self.read(|view| Ok(view.waiting(name).and_then(|it| it.oldest_unix_s)));
        let all = self.domains()?.iter().map(oldest).collect::<ServiceResult<Vec<_>>>()?;
        Ok(all.into_iter().flatten().min().map_or(0, |since| (self.span().1.0 / 1000).saturating_sub(since)))
    }

    fn longest_wait(&self) -> ServiceResult<String> {
        let tried = self.figures.longest_wait_s;
        let waiting = self.present_wait_s()?;
        let still = if waiting > 0 { " Some mail still waits." } else { "" };
        Ok(format!(
            "From arrival to delivery, return or the present: about {}.{still}",
            duration_in_words(tried.max(waiting).max(1))
        ))
    }
}

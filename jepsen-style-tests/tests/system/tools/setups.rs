//! The installation and the three setups of the manual, by their own text, between real Postfix and msmtp.

use std::fs;
use std::net::SocketAddrV4;

use jepsen_style_tests::machines::hosts::Hosts;
use jepsen_style_tests::machines::packaged::Packaged;
use jepsen_style_tests::panel::smarthost::{Submitter, letter};
use jepsen_style_tests::peers::milter::JUDGE;
use jepsen_style_tests::peers::opendmarc::OpenDmarc;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::tls_server::Certificate;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{programs, secret, wait_for, waited};

use super::{TIMEOUT, said};

const INSTALL: &str = include_str!("../../../../docs/install.md");
const BACKUP_MX: &str = include_str!("../../../../docs/backup-mx.md");
const GATEWAY: &str = include_str!("../../../../docs/gateway.md");
const APPLICATIONS: &str = include_str!("../../../../docs/applications.md");

const OPERATOR: u64 = 0;
const NODES: [u64; 3] = [1, 2, 3];
/// The machine of an application, in the page's network.
const APPLICATION: u64 = 4;
/// The pages' address of mail.example.org.
const SERVER: &str = "192.0.2.25";
/// The address of the server of example.net.
const STRANGER: &str = "192.0.2.99";

/// Returns the blocks of one language under a heading of `page`.
fn blocks<const N: usize>(page: &'static str, heading: &str, language: &str) -> [&'static str; N] {
    let section = page.split("\n## ").find(|it| it.lines().next().is_some_and(|it| it.contains(heading)));
    let fenced = section.expect(heading).split("```").skip(1).step_by(2);
    let found = Vec::from_iter(fenced.filter_map(|it| it.strip_prefix(language)?.strip_prefix('\n')));
    found.try_into().unwrap_or_else(|found| panic!("the blocks under {heading} have changed: {found:?}"))
}

/// A cluster that was installed by the manual, and what lies around it.
struct World {
    machines: Packaged,
    dns: ZoneServer,
    /// All mail that a server has taken.
    inbox: Customer,
}

impl World {
    fn install() -> Option<World> {
        programs(&["postfix", "msmtp", "opendkim", "opendkim-genkey", "opendmarc", "openssl"])?;
        let machines = Packaged::new(4)?;
        machines.run(
            OPERATOR,
            &format!(
                "for address in {SERVER} {STRANGER}; do ip address add $address dev br0; done
                ip route add 10.20.0.0/24 dev br0
                ip -n n4 address add 10.20.0.5 dev eth0
                ip -n n4 route replace 10.99.0.0/24 dev eth0 src 10.20.0.5
                for id in 1 2 3; do ip -n n$id route add 10.20.0.0/24 dev eth0; done
                printf 'ann@example.org OK\\nbilling@example.org OK\\n' >recipients.txt"
            ),
        );
        let dns = ZoneServer::start_at("0.0.0.0:53");
        NODES
            .iter()
            .for_each(|id| dns.set(&format!("mx{id}.example.org"), "A", &[&Hosts::address(*id).to_string()]));
        dns.set("mail.example.org", "A", &[SERVER]);
        dns.set("example.net", "MX", &["10 mail.example.net"]);
        dns.set("mail.example.net", "A", &[STRANGER]);
        let world = World { machines, dns, inbox: Customer::start() };

        let [init] = blocks(INSTALL, "Create the cluster's files", "sh");
        world.machines.run(OPERATOR, init);
        let [set_up] = blocks(INSTALL, "Set up each node", "sh");
        NODES.iter().for_each(|id| {
            drop(world.machines.run(*id, &format!("cd cluster\n{}", set_up.replace("-N", &format!("-{id}")))))
        });
        let [start] = blocks(INSTALL, "Start the nodes", "sh");
        world.on_every_node(start);
        let [check] = blocks(INSTALL, "Check the cluster", "sh");
        let status = world.insist(OPERATOR, &format!("cd cluster\n{check}"));
        assert!(status.contains("There is no route yet") && !status.contains("warning"), "{status}");
        Some(world)
    }

    fn on_every_node(&self, script: &str) {
        NODES.iter().for_each(|id| drop(self.machines.run(*id, script)));
    }

    /// Repeats `script` until it succeeds, and returns what it printed then.
    fn insist(&self, id: u64, script: &str) -> String {
        let mut printed = String::new();
        let is_done = waited(TIMEOUT, || {
            let output = self.machines.try_run(id, script);
            printed = said(&output);
            output.status.success()
        });
        assert!(is_done, "{script}\n{printed}");
        printed
    }

    /// Puts the settings of a TOML block under their section's line in each configuration file.
    fn set(&self, block: &str) {
        let header = block.split_inclusive('\n').next().unwrap();
        for id in NODES {
            let file = self.machines.path().join(format!("machine-{id}/etc/holdfast/node.toml"));
            fs::write(&file, fs::read_to_string(&file).unwrap().replacen(header, block, 1)).unwrap();
        }
    }

    fn publish_mx(&self, records: &str) {
        let values =
            Vec::from_iter(records.lines().map(|it| it.split_once(" MX ").unwrap().1.trim_end_matches('.')));
        self.dns.set("example.org", "MX", &values);
    }

    /// Starts a Postfix that takes the mail of `domain` at `host`, and passes it on to `next`.
    fn server(&self, host: &str, domain: &str, next: &str, more: &str) -> Postfix {
        let (next_host, port) = next.split_once(':').unwrap();
        let settings = format!(
            "myhostname = mail.{domain}\nrelay_domains = {domain}\nrelay_transport = smtp:[{next_host}]:{port}\n\
             smtp_dns_support_level = enabled\nsmtp_host_lookup = dns\ninet_interfaces = {host}\n\
             mynetworks = {host}\n{more}"
        );
        let address = SocketAddrV4::new(host.parse().unwrap(), 25);
        Postfix::start_at(&std::env::temp_dir(), address, &settings).unwrap()
    }

    /// Waits for the next message that a server takes.
    fn arrival(&self) -> String {
        let has_arrived = waited(TIMEOUT, || self.inbox.count() > 0);
        assert!(
            has_arrived,
            "no message arrived:\n{}",
            self.machines.run(OPERATOR, "holdfast trace example.org")
        );
        String::from_utf8(self.inbox.drain().remove(0).1.octets).unwrap()
    }

    /// Checks that the plain relay's output knows no panel.
    fn assert_no_word_of_customers(&self) {
        let commands = "status; queue list; queue shape; route list; audit; upgrade plan; pki status; export";
        let script = String::from_iter(commands.split("; ").map(|it| format!("holdfast {it} || true\n")));
        let printed =
            self.machines.run(OPERATOR, &script) + &said(&self.machines.try_run(1, "holdfast doctor"));
        assert!(!printed.contains("customer") && !printed.contains("panel"), "{printed}");
    }
}

fn hand_to(server: &Postfix, from: &str, to: &str) {
    Submitter(Client::connect(0, &server.address()).unwrap()).send(from, to, &letter(from)).unwrap();
}

#[test]
fn a_backup_mx_holds_mail_until_the_server_returns() {
    let Some(world) = World::install() else { return };
    let server = world.server(SERVER, "example.org", world.inbox.address(), "");
    let stranger = world.server(STRANGER, "example.net", world.inbox.address(), "");
    for heading in ["Add the route", "List the recipients"] {
        let [step] = blocks(BACKUP_MX, heading, "sh");
        world.machines.run(OPERATOR, step);
    }
    let [records] = blocks(BACKUP_MX, "Publish the nodes", "text");
    world.publish_mx(records);
    let [check] = blocks(BACKUP_MX, "Publish the nodes", "sh");
    world.machines.run(OPERATOR, check);

    drop(server);
    hand_to(&stranger, "kim@example.net", "ann@example.org");
    let [list] = blocks(BACKUP_MX, "See that it works", "sh");
    wait_for("the message to wait", || world.machines.run(OPERATOR, list).contains("ann@example.org"));
    world.assert_no_word_of_customers();
    let _server = world.server(SERVER, "example.org", world.inbox.address(), "");
    assert!(world.arrival().contains("(Holdfast)"));
    wait_for("an empty list", || !world.machines.run(OPERATOR, list).contains("ann@example.org"));
    hand_to(&stranger, "kim@example.net", "ann@example.org");
    assert!(!world.arrival().contains("(Holdfast)"), "senders prefer the server");
}

#[test]
fn a_gateway_carries_mail_both_ways_and_refuses_unknown_recipients() {
    let Some(world) = World::install() else { return };
    let [relayhost] = blocks(GATEWAY, "Send outgoing mail", "text");
    let server = world.server(SERVER, "example.org", world.inbox.address(), relayhost);
    let stranger = world.server(STRANGER, "example.net", world.inbox.address(), "");
    for heading in ["Add the route", "List the recipients"] {
        let [step] = blocks(GATEWAY, heading, "sh");
        world.machines.run(OPERATOR, step);
    }
    let [records] = blocks(GATEWAY, "Point the MX records", "text");
    world.publish_mx(records);
    let [settings] = blocks(GATEWAY, "Send outgoing mail", "toml");
    world.set(settings);
    let [reload] = blocks(GATEWAY, "Send outgoing mail", "sh");
    world.on_every_node(reload);

    hand_to(&stranger, "kim@example.net", "ann@example.org");
    assert!(world.arrival().contains("(Holdfast)"));
    let [trace] = blocks(GATEWAY, "See that it works", "sh");
    world.insist(OPERATOR, &format!("{} | grep 'queued as'", trace.trim()));
    hand_to(&server, "ann@example.org", "kim@example.net");
    assert!(world.arrival().contains("(Holdfast)"));
    hand_to(&stranger, "kim@example.net", "nobody@example.org");
    assert!(world.arrival().contains("550 5.1.1"), "the sender's own server bounces it");
}

#[test]
fn applications_send_signed_mail_by_address_by_password_and_through_a_smarthost() {
    let Some(world) = World::install() else { return };
    let World { machines, dns, inbox } = &world;
    let judge =
        OpenDmarc::start(inbox.address().rsplit(':').next().unwrap().parse().unwrap(), "nobody").unwrap();
    // The judge relays for loopback only.
    let from_loopback = "smtp_bind_address = 127.0.0.1\n";
    let _stranger = world.server(STRANGER, "example.net", &judge.postfix.address(), from_loopback);
    let publish = |zone_line: &str| {
        let name = zone_line.split_whitespace().next().unwrap().trim_end_matches(".example.org.");
        let text = String::from_iter(zone_line.split('"').skip(1).step_by(2));
        dns.set(&format!("{name}.example.org"), "TXT", &[&text]);
    };
    let assert_verified = |selector: &str| {
        let mail = world.arrival().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            mail.contains(&format!("{JUDGE}; dkim=pass")) && mail.contains(&format!("s={selector}")),
            "{mail}"
        );
    };

    let [settings] = blocks(APPLICATIONS, "by address", "toml");
    world.set(settings);
    let [reload, send] = blocks(APPLICATIONS, "by address", "sh");
    world.on_every_node(reload);
    let [new_key, import, doctor] = blocks(APPLICATIONS, "Sign the mail", "sh");
    let record = machines.run(OPERATOR, new_key).lines().last().unwrap().to_owned();
    publish(&record);
    world.insist(OPERATOR, "holdfast dkim show | grep 'Mail from example.org is signed'");
    machines.run(APPLICATION, send);
    let selector = record.split('.').next().unwrap();
    assert_verified(selector);

    let findings = machines.run(1, doctor);
    for advice in [
        "has the DKIM key that signs",
        "v=spf1 ip4:10.99.0.1",
        "_dmarc.example.org has no record",
        "reverse name",
    ] {
        assert!(findings.contains(advice), "{findings}");
    }
    world.assert_no_word_of_customers();

    machines.run(OPERATOR, &format!("holdfast dkim revoke {selector} --domain example.org"));
    publish(&machines.run(OPERATOR, "opendkim-genkey -s mail -d example.org; cat mail.txt"));
    assert!(machines.run(OPERATOR, import).contains("Mail from example.org is signed"));
    let [users, listener, send] = blocks(APPLICATIONS, "by password", "sh");
    machines.run(
        OPERATOR,
        &format!("echo 'correct horse' >secret; cp cluster/pki/ca.crt .; exec <secret\n{users}"),
    );
    // The page's steps without the group: `check` must keep the node from being stopped.
    let mistaken = machines.try_run(1, &listener.replace("-m 640 -g holdfast", "-m 600"));
    assert!(said(&mistaken).contains("chgrp holdfast /etc/holdfast/users"), "{}", said(&mistaken));
    machines.run(1, "sed -i '/^\\[\\[smtp.listener/,$d' /etc/holdfast/node.toml");
    world.on_every_node(listener);
    world.insist(OPERATOR, "holdfast status --check");
    machines.run(APPLICATION, send);
    assert_verified("mail");

    let provider = start_provider(&world);
    let [credentials, route] = blocks(APPLICATIONS, "smarthost", "sh");
    // The provider's certificate is from no public authority.
    let trusting = "credentials = \"credentials\"\nca = \"provider.crt\"";
    let credentials = credentials.replace("credentials = \"credentials\"", trusting);
    world.on_every_node(&format!("cp provider.crt /etc/holdfast/\n{credentials}"));
    machines.run(OPERATOR, route);
    machines.run(APPLICATION, send);
    assert_verified("mail");
    assert!(provider.maillog(1).contains("sasl_username=billing"));
}

/// Starts another cluster as smtp.provider.example, which demands a password, and writes the file `credentials`.
fn start_provider(world: &World) -> Nodes {
    let dir = world.machines.path();
    let certificate = Certificate::new(&["smtp.provider.example"]);
    fs::write(dir.join("provider.crt"), &certificate.pem).unwrap();
    secret(&dir.join("provider-users"), &fs::read_to_string(dir.join("users")).unwrap());
    secret(&dir.join("credentials"), "[smtp.provider.example]:587 billing:correct horse\n");
    world.dns.set("smtp.provider.example", "A", &[STRANGER]);
    let listener = format!(
        "\n[[smtp.listener]]\nname = \"submission\"\naddress = \"{STRANGER}:587\"\ntls = \"require\"\n\
         users = {:?}\ntls_cert = {:?}\ntls_key = {:?}\n",
        dir.join("provider-users"),
        certificate.files()[0],
        certificate.files()[1],
    );
    let provider = Nodes::start_with(|id, text| if id == 1 { text + &listener } else { text });
    provider.wait_open(1);
    provider
}

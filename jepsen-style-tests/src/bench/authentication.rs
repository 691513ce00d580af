//! Measures by turns what checking and signing cost. Every relayed message must show their result.
//!
//! The load is 4 KiB over 48 connections without PIPELINING, with cached DNS. Mail that gets signed
//! arrives over STARTTLS, and at Holdfast also with a login.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::turns::{Case, SENDER, at_mx, plain_cluster, take_turns, with_default_storage};
use crate::panel::Panel;
use crate::panel::smarthost::{Submitter, letter};
use crate::peers::milter::Milter;
use crate::peers::postfix::{Postfix, USUAL_KEY_EXCHANGE};
use crate::run::nodes::binary;
use crate::run::sender::Client;
use crate::tools::{free_port, programs};

/// The options of `authentication`.
#[derive(clap::Args)]
pub struct Options {
    /// An earlier program, which also takes turns
    #[arg(long)]
    before: Option<PathBuf>,
    /// Turns of each case, after one that warms up
    #[arg(long, default_value_t = 9)]
    runs: usize,
    /// Messages of 4 KiB on each connection in a turn; a quarter of that if they get signed
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(4..=1000))]
    messages: u64,
}

fn signing_postfix(dir: &Path, sink_port: u16) -> Option<(Postfix, Milter)> {
    programs(&["openssl"])?;
    Command::new("openssl").args(["genrsa", "-out", "dkim.key", "2048"]).current_dir(dir).output().ok()?;
    let dir = dir.display();
    let settings = format!(
        "Mode s\nDomain acme.example\nSelector s\nKeyFile {dir}/dkim.key\nRequireSafeKeys no\nCanonicalization relaxed/relaxed\n"
    );
    let milter = Milter::start("opendkim", "-x", &settings)?;
    let settings = format!(
        "relayhost = [127.0.0.1]:{sink_port}\nin_flow_delay = 0\nsmtpd_milters = inet:127.0.0.1:{}\n\
         smtpd_tls_security_level = encrypt\nsmtpd_tls_chain_files = {dir}/pki/node-1.key, {dir}/pki/node-1.crt\n",
        milter.port
    );
    Some((Postfix::start_with(free_port(), &(settings + USUAL_KEY_EXCHANGE))?, milter))
}

/// Runs all turns, and prints the table.
///
/// # Errors
/// If a program is missing, or the first message is refused.
pub fn run(options: &Options) -> Result<(), String> {
    let panel = Panel::start_smarthost_with(&with_default_storage);
    let acme = panel.customer("Acme", "acme.example");
    let sink = &panel.server;
    let most = 100_000_000;
    panel.dns.set_ttl(3600);
    panel.dns.set("acme.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    panel.dns.set("_dmarc.acme.example", "TXT", &["v=DMARC1; p=reject"]);
    panel.dkim_key(&acme.domain_path);
    panel.limit(&acme, json!({ "sender_per_hour": most, "credential_per_hour": most, "credential_per_day": most, "customer_per_day": most }));
    panel.nodes.set_route("test.example", &["--to", sink.address(), "--dmarc", "follow"]);
    let login = panel.credential(&acme, json!({}));
    let message = &(letter(SENDER) + &format!("{}.\r\n", "Some words ".repeat(6)).repeat(58));
    login.connect(&panel.nodes, 1).send(SENDER, "bob@test.example", message)?;
    let signed = panel.wait_mail("bob", 0);
    sink.drain();
    let plain = plain_cluster(binary(), sink);
    let earlier = options.before.clone().map(|it| plain_cluster(it, sink));
    let (postfix, _milter) =
        signing_postfix(panel.nodes.dir(), panel.server_port()).ok_or("no Postfix or OpenDKIM")?;

    let off = Case {
        title: "Checks off",
        connect: &|id| at_mx(&plain, id),
        nodes: Some(&plain),
        message: &format!("{}\r\n\r\n{}", signed.header, signed.body),
        count: options.messages,
        rate: None,
        proof: "",
    };
    let signing = Case {
        title: "Signed for a customer",
        connect: &|id| login.connect(&panel.nodes, id),
        nodes: Some(&panel.nodes),
        message,
        count: options.messages / 4,
        proof: "d=acme.example",
        ..off
    };
    let cases = [
        Case {
            title: "Checks off, earlier program",
            connect: &|id| at_mx(earlier.as_ref().unwrap_or(&plain), id),
            nodes: earlier.as_ref(),
            ..off
        },
        off,
        Case {
            title: "SPF, DKIM and DMARC checked",
            connect: &|id| at_mx(&panel.nodes, id),
            nodes: signing.nodes,
            proof: "dkim=pass",
            ..off
        },
        signing,
        Case {
            title: "Signed by Postfix and OpenDKIM",
            connect: &|id| Submitter(Client::connect_encrypted(id, &postfix.address()).expect("Postfix")),
            nodes: None,
            ..signing
        },
    ];
    let rows = Vec::from_iter(cases[usize::from(earlier.is_none())..].iter().map(|case| case.row(sink)));
    take_turns(&rows, options.runs, &[[cases[2].title, off.title], [signing.title, cases[4].title]]);
    Ok(())
}

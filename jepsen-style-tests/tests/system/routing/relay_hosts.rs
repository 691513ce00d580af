//! Relay hosts that want a login or a client certificate, and have self-signed certificates.

use std::process::Command;

use jepsen_style_tests::peers::knot::key_digest;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::tools::{free_port, program, secret};

use super::*;

#[test]
fn postfix_with_a_self_signed_certificate_knows_us_by_ours() {
    let Some(openssl) = program("openssl") else { return };
    let port = free_port();
    let unlisted_port = free_port();
    let files = "[delivery]\nca = \"host.crt\"\nclient_cert = \"client.crt\"\nclient_key = \"client.key\"\n\
                 credentials = \"logins\"\n";
    let mut nodes = Nodes::prepare(|_, text| text.replace("[delivery]\n", files));
    let dir = nodes.dir().to_owned();
    for name in ["host", "unlisted", "client"] {
        let request = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN={name} \
             -addext subjectAltName=DNS:localhost -keyout {name}.key -out {name}.crt"
        );
        assert!(
            Command::new(&openssl)
                .current_dir(&dir)
                .args(request.split(' '))
                .output()
                .unwrap()
                .status
                .success()
        );
    }
    secret(&dir.join("logins"), "[Smart.example.]:submission ann:word\n");
    let Some(digest) = key_digest(&dir.join("client.crt")) else { return };
    let pairs = Vec::from_iter(digest.as_bytes().chunks(2).map(String::from_utf8_lossy)).join(":");
    let start = |port, name: &str| {
        let files = dir.join(name).display().to_string();
        let settings = format!(
            "default_transport = discard:\nsmtpd_tls_security_level = may\nsmtpd_tls_cert_file = {files}.crt\n\
             smtpd_tls_key_file = {files}.key\nsmtpd_tls_ask_ccert = yes\nsmtpd_tls_fingerprint_digest = sha256\n\
             relay_clientcerts = inline:{{{pairs}=us}}\nsmtpd_relay_restrictions = permit_tls_clientcerts, reject\n"
        );
        Postfix::start_with(port, &settings)
    };
    let (Some(_host), Some(_unlisted)) = (start(port, "host"), start(unlisted_port, "unlisted")) else {
        return;
    };
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    for (number, (host, presents, fate)) in [
        (format!("localhost:{port}"), "true", "status=sent"),
        (format!("localhost:{port}"), "false", "status=deferred (554 5.7.1"),
        (format!("127.0.0.1:{port}"), "true", "only valid for localhost; route to a name in the certificate"),
        (format!("localhost:{unlisted_port}"), "true", "an authority's own, and not trusted; the host needs"),
        ("localhost:1".into(), "true", "Connection refused; check the port"),
    ]
    .into_iter()
    .enumerate()
    {
        let domain = format!("d{number}.example");
        nodes.set_route(&domain, &["--to", &host, "--tls", "verify", "--client-certificate", presents]);
        send_to(&nodes, &format!("r@{domain}"));
        wait_logged(&nodes, &format!("r@{domain}"), fate);
    }
    for change in ["--mx", "--tls opportunistic"] {
        assert!(
            printed(&nodes, &format!("route set d0.example {change}")).contains("a client certificate needs")
        );
    }
    let unused = "line 1: no route uses the login for [smart.example.]:submission";
    assert!(printed(&nodes, "route set login.example --to smart.example").contains(unused));
    assert!(printed(&nodes, "status").contains(unused));
    let fitting = printed(&nodes, "route set login.example --to smart.example:587");
    assert!(fitting.contains("a host has a login") && !fitting.contains(unused), "{fitting}");
    wait_for("the warning to end", || !printed(&nodes, "status").contains(unused));
}

#[test]
fn postfix_takes_the_notice_about_a_message_with_overlong_lines() {
    let port = free_port();
    let rules = "default_transport = discard:\nheader_checks = regexp:{{/^In-Reply-To:/ INFO}}\n\
                 body_checks = regexp:{{/^.{999}/ REJECT too long}}\nline_length_limit = 16384\n";
    let Some(postfix) = Postfix::start_with(port, rules) else { return };
    let customer = Customer::start();
    let nodes = Nodes::start_bouncing(customer.address());
    nodes.route("client.test.example", &postfix.address());
    let thread: String = (0..90).map(|n| format!(" <{n}.earlier@client.test.example>")).collect();
    let mail = format!("Message-ID: <long@client.test.example>\r\nReferences:{thread}\r\n\r\ntext\r\n");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(client.transact("long", &["bounce"], mail.as_bytes()).outcome, Outcome::Ok);
    wait_logged(&nodes, "sender@client.test.example", "status=sent");
    wait_for("the reference to the message", || {
        postfix.maillog().contains("In-Reply-To: <long@client.test.example>")
    });
}

//! Other people's programs at our ports: HAProxy, Python, Chromium and generated clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::{Chromium, Panel};
use jepsen_style_tests::peers::haproxy::Haproxy;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::tools::{free_port, program, programs, unpacked};
use serde_json::json;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/api");

#[test]
fn haproxy_checks_health_with_either_proxy_header() {
    let Some(haproxy) = program("haproxy") else { return };
    let health = format!("127.0.0.1:{}", free_port());
    let nodes = Nodes::start_with(|id, text| match id {
        1 => text.replace("[smtp]", &format!("[smtp]\nhealth = \"{health}\"")),
        _ => text,
    });
    nodes.wait_accepting();
    let checks = [
        ("v1", "/ready", "send-proxy check-send-proxy", "succeeded"),
        ("v2", "/ready", "send-proxy-v2 check-send-proxy proxy-v2-options crc32c", "succeeded"),
        ("none", "/ready", "", "succeeded"),
        (
            "wrong",
            "/nothing",
            "send-proxy-v2 check-send-proxy",
            "failed, reason: Layer7 wrong status, code: 404",
        ),
    ];
    let backends = checks.map(|(name, path, options, _)| {
        format!(
            "backend {name}\n option httpchk GET {path}\n option log-health-checks\n \
             server node {health} check inter 1s {options}\n"
        )
    });
    let front = format!("frontend unused\n bind 127.0.0.1:{}\n", free_port());
    let balancer = Haproxy::start(&haproxy, nodes.dir(), &(front + &backends.concat()));
    checks.iter().for_each(|(name, .., result)| balancer.wait_check(&format!("{name}/node"), result));

    // AWS names no client but sends addresses and padding, which may hold line ends.
    let padded = [b"\r\n\r\n\0\r\nQUIT\n\x20\x11\x02\x58".as_slice(), &[b'\n'; 600]].concat();
    let request = format!("GET /live HTTP/1.1\r\nUser-Agent: {}\r\n\r\n", "x".repeat(3000));
    let mut stream = TcpStream::connect(&health).unwrap();
    let mut answer = String::new();
    stream.set_nodelay(true).unwrap();
    padded.chunks(7).chain([request.as_bytes()]).for_each(|part| stream.write_all(part).unwrap());
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
}

#[test]
fn python_gets_tls_and_the_answer_to_a_refused_upload() {
    let Some((python, openssl)) = program("python3").zip(program("openssl")) else { return };
    let listener = format!("127.0.0.1:{}", free_port());
    let panel = Panel::start_with(&|id, text| match id {
        1 => format!(
            "{text}\n[[smtp.listener]]\nname = \"implicit\"\naddress = \"{listener}\"\ntls = \"implicit\"\n\
             client_keys = [\"{}\"]\n",
            "ab".repeat(32)
        ),
        _ => text,
    });
    let setup = json!({
        "smtp": panel.nodes.smtp(1),
        "smtps": listener,
        "panel": panel.endpoint.address(1).to_string(),
        "key": panel.api().key,
    });
    let run = |part: &str| {
        let mut command = Command::new(&python);
        command.args(["-B", &format!("{SCRIPTS}/standard_library.py"), &setup.to_string(), part]);
        assert!(command.current_dir(panel.nodes.dir()).status().unwrap().success(), "{part}");
    };
    ["server_names", "strict_verification", "refused_uploads"].into_iter().for_each(run);
    assert!(panel.nodes.insist(&["pki", "renew", "--all"]).status.success());
    run("strict_verification");

    // A node does not know X448, so it asks for a second hello.
    let words = format!("s_client -connect {listener} -servername mx.example:465 -groups X448:P-256 -msg");
    let output = Command::new(openssl).args(words.split(' ')).stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.matches("ClientHello").count() == 2, "{text}");
}

#[test]
fn chromium_reloads_pages_behind_a_proxy_that_hides_referrers() {
    let Some((haproxy, chromium)) = program("haproxy").zip(Chromium::find()) else { return };
    let mut panel = Panel::start();
    let port = free_port();
    let read = |file: &str| std::fs::read_to_string(panel.nodes.dir().join(file)).unwrap();
    std::fs::write(panel.nodes.dir().join("proxy.pem"), read("pki/node-1.crt") + &read("pki/node-1.key"))
        .unwrap();
    let servers =
        [1, 2, 3].map(|id| format!(" server n{id} {} ssl verify none check\n", panel.endpoint.address(id)));
    let sections = format!(
        "listen panel\n bind 127.0.0.1:{port} ssl crt proxy.pem\n balance roundrobin\n option log-health-checks\n \
         http-response set-header Referrer-Policy no-referrer\n{}",
        servers.concat()
    );
    let proxy = Haproxy::start(&haproxy, panel.nodes.dir(), &sections);
    proxy.wait_check("panel/n1", "succeeded");
    let invitation = panel.invite_staff("oncall@people.example", &["--superuser"]);
    chromium.run(&mut panel, "reloads.py", json!({ "proxy": port, "invitation": invitation }));
}

#[test]
fn generated_by_openapi_python_client_a_program_does_the_first_day() {
    first_day("openapi-python-client");
}

#[test]
fn generated_by_openapi_generator_a_program_does_the_first_day() {
    if programs(&["java"]).is_some() {
        first_day("openapi-generator");
    }
}

fn first_day(generator: &str) {
    let Some(python) = unpacked(generator, "HOLDFAST_GENERATORS", "generators/bin/python") else { return };
    if !network::is_own() {
        return;
    }
    let mut panel = Panel::start_with_every_feature(&|_, text| text);
    let sender = panel.customer("Acme", "acme.example");
    panel.allow_reading(&sender, &panel.administrator(&sender));
    let ids = panel
        .furnish_sending(&sender)
        .into_iter()
        .chain(panel.furnish_filter(&sender))
        .chain([("customer", sender.id)]);
    let setup = json!({
        "sender": serde_json::Value::from_iter(ids),
        "outage": panel.furnish_outage(),
        "generator": generator,
        "url": format!("https://{}", panel.endpoint.address(1)),
        "key": panel.api().key,
        "relay": format!("relay.example:{}", panel.server_port()),
    });
    let mut command = Command::new(python);
    command.args(["-B", &format!("{SCRIPTS}/first_day.py")]).current_dir(panel.nodes.dir());
    panel.converse(command, &setup);
    assert!(!panel.mails("reception@clinic.example").is_empty(), "the day ended before the first mail");
}

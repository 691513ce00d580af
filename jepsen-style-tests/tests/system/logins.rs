//! Clients that log in (RFC 4954): they may send anywhere, others nothing, and a cluster logs in at the next one.

use std::io::Write;
use std::process::{Command, Stdio};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::knot::key_digest;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, secret, wait_for};

/// A line for a user, as an operator makes it.
pub(crate) fn user(name: &str, password: &str) -> String {
    let mut child = Command::new(binary())
        .args(["password", name])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    writeln!(child.stdin.take().unwrap(), "{password}").unwrap();
    String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn who_logs_in_may_send_anywhere() {
    let Some(swaks) = program("swaks") else { return };
    let customer = Customer::start();
    let port = free_port();
    let listener = format!(
        "\n[[smtp.listener]]\nname = \"submission\"\naddress = \"127.0.0.1:{port}\"\ntls = \"require\"\nusers = \"users\"\n"
    );
    let guessed = free_port();
    let mut far = Nodes::prepare(|id, text| match id {
        1 => text + &listener,
        2 => {
            text.replace("[smtp]\n", "[smtp]\nrefusals_per_minute = 1\n")
                + &listener.replace(&port.to_string(), &guessed.to_string())
        }
        _ => text,
    });
    let Some(known) = key_digest(&far.dir().join("pki/node-2.crt")) else { return };
    let text = std::fs::read_to_string(far.config(1)).unwrap() + &format!("client_keys = [\"{known}\"]\n");
    std::fs::write(far.config(1), text).unwrap();
    secret(&far.dir().join("users"), &user("ann", "good word"));
    (1..=3).for_each(|id| far.start(id));
    far.wait_accepting();
    far.route("*", customer.address());
    let server = format!("127.0.0.1:{port}");
    let send_to = |server: &str, to: &str, how: &[&str]| {
        let output = Command::new(&swaks)
            .args(["--server", server, "--tls", "--from", "a@b.example", "--to", to, "--body", "hello"])
            .args(how)
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let send = |to: &str, how: &[&str]| send_to(&server, to, how);
    // In the clear there is nothing but the way to TLS.
    let mut in_the_clear = Client::connect(1, &server).unwrap();
    assert_eq!(in_the_clear.say("RSET\r\n").unwrap(), 530);
    for mechanism in ["PLAIN", "LOGIN"] {
        let login = ["--auth", mechanism, "--auth-user", "ann", "--auth-password"];
        let (done, said) = send("u@anywhere.example", &[&login[..], &["good word"]].concat());
        assert!(done && said.contains("235 2.7.0"), "{said}");
        let (done, said) = send("u@anywhere.example", &[&login[..], &["bad word"]].concat());
        assert!(!done && said.contains("535 5.7.8"), "{said}");
    }
    let (done, said) = send("u@anywhere.example", &[]);
    assert!(!done && said.contains("530 5.7.0 Authentication required"), "{said}");
    wait_for("both copies", || customer.count() == 2);
    assert!(String::from_utf8_lossy(&customer.taken()[0].octets).contains("with ESMTPSA id"));
    assert!(far.maillog(1).contains("client=localhost[127.0.0.1], sasl_username=ann"));

    let strict = format!("127.0.0.1:{guessed}");
    // Who guesses is soon told to go, also if each guess has a connection of its own.
    let guess = ["--auth", "PLAIN", "--auth-user", "ann", "--auth-password", "guess"];
    let said: String = (0..4).map(|_| send_to(&strict, "u@anywhere.example", &guess).1).collect();
    assert!(said.contains("421 4.7.0") && !said.contains("235 2.7.0"), "{said}");
    // And hears no more of any password, not even of the right one.
    let right = ["--auth", "PLAIN", "--auth-user", "ann", "--auth-password", "good word"];
    let (done, said) = send_to(&strict, "u@anywhere.example", &right);
    assert!(!done && said.contains("454 4.7.0"), "{said}");

    // A client that shows a key which is listed.
    let pki = far.dir().join("pki");
    let file = |name: &str| pki.join(name).display().to_string();
    let show = |id: u64| {
        let cert = file(&format!("node-{id}.crt"));
        let key = file(&format!("node-{id}.key"));
        send("u@anywhere.example", &["--tls-cert", &cert, "--tls-key", &key])
    };
    let (done, said) = show(2);
    assert!(done && far.maillog(1).contains("Trusted TLS connection established from"), "{said}");
    let (done, said) = show(3);
    assert!(!done && said.contains("530 5.7.0"), "{said}");
    wait_for("its copy", || customer.count() == 3);

    // Operators find a user's mail among that of others.
    far.wait_drained();
    far.route("parked.example", "127.0.0.1:1");
    assert!(
        send("u@parked.example", &right).0
            && send(
                "v@parked.example",
                &["--tls-cert", &file("node-2.crt"), "--tls-key", &file("node-2.key")]
            )
            .0
    );
    assert_eq!([far.remove_queued(&["--user", "ann"]), far.remove_queued(&["--all"])], [1, 1]);

    // Another cluster has it as its way out, and says its password to no host that it does not know.
    let Some(digest) = key_digest(&far.dir().join("pki/node-1.crt")) else { return };
    let credentials = "[delivery]\ncredentials = \"passwords\"\n";
    let mut near = Nodes::prepare(|_, text| text.replace("[delivery]\n", credentials));
    secret(&near.dir().join("passwords"), &format!("{server} ann:good word\n"));
    (1..=3).for_each(|id| near.start(id));
    near.wait_accepting();
    let log = |of: &Nodes| (1..=3).map(|id| of.maillog(id)).collect::<String>();
    let logins = log(&far).matches("sasl_username").count();
    near.route("test.example", &server);
    let mut client = Client::connect(1, &near.smtp(1)).unwrap();
    let sent = client.transact("by-way-of-another", &["r"], &message("by-way-of-another", 500));
    assert_eq!(sent.outcome, Outcome::Ok);
    wait_for("a reason to wait", || log(&near).contains("gets no password without a certificate"));
    assert_eq!(log(&far).matches("sasl_username").count(), logins, "nobody has said a password");
    near.set_route("test.example", &["--to", &server, "--tls", "verify", "--pin", &digest]);
    [&near, &far].iter().for_each(|nodes| nodes.wait_drained());
    assert_eq!(customer.count(), 4);
    assert!(!log(&near).contains("good word"));
}

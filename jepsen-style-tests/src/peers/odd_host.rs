//! A destination that says what a test wants, whatever SMTP has to say of that.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use crate::checkers::history::Outcome;
use crate::run::nodes::Nodes;
use crate::run::sender::{Client, message};

/// A host that answers each line of each connection by a rule: with replies, which may be followed by the end of the connection (`!`). The empty line
/// stands for the client's coming, `.` for the end of a message; of a message it is asked about lines that begin with `!`. What it says to EHLO stands here. Its address, and all that was said to it.
///
/// # Panics
/// If there is no socket for it.
pub fn host(
    offers: &'static str,
    rule: impl Fn(usize, &str) -> &'static str + Send + Sync + 'static,
) -> (String, Arc<Mutex<Vec<String>>>) {
    host_at("127.0.0.1:0", offers, rule)
}

/// As [`host`], at this address.
///
/// # Panics
/// If the address is taken.
pub fn host_at(
    address: &str,
    offers: &'static str,
    rule: impl Fn(usize, &str) -> &'static str + Send + Sync + 'static,
) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind(address).expect("a socket");
    let address = listener.local_addr().expect("it is bound").to_string();
    let heard = Arc::new(Mutex::new(Vec::new()));
    let rule = Arc::new(rule);
    let all = heard.clone();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate() {
            let heard = heard.clone();
            let rule = rule.clone();
            thread::spawn(move || {
                let mut out = stream.try_clone().expect("a socket");
                let mut say = |text: &str| out.write_all(text.as_bytes()).is_ok();
                let mut is_data = false;
                let lines = BufReader::new(stream).lines().map_while(Result::ok);
                for line in std::iter::once(String::new()).chain(lines) {
                    heard.lock().expect("nobody panics with it").push(format!("{number} {line}"));
                    let said = match line.as_str() {
                        "." if is_data => rule(number, "."),
                        _ if is_data && !line.starts_with('!') => continue,
                        _ if line.starts_with("EHLO") => offers,
                        _ => rule(number, &line),
                    };
                    is_data = said.starts_with("354");
                    if !say(&said.replace('!', "")) || said.ends_with('!') {
                        return;
                    }
                }
            });
        }
    });
    (address, all)
}

/// What it says to EHLO if it takes several commands at once.
pub const PIPELINING: &str = "250-odd.example\r\n250 PIPELINING\r\n";

/// What a good host says to a line.
pub fn good(line: &str) -> &'static str {
    match line {
        "" => "220 odd.example\r\n",
        "DATA" => "354 go\r\n",
        _ => "250 2.0.0 ok\r\n",
    }
}

/// The log lines of all nodes.
pub fn log(nodes: &Nodes) -> String {
    (1..=3).map(|id| nodes.maillog(id)).collect()
}

/// A client sends a small message to the first node.
///
/// # Panics
/// If it is not taken.
pub fn send(nodes: &Nodes, name: &str, recipients: &[&str]) {
    let mut client = Client::connect(1, &nodes.smtp(1)).expect("the node listens");
    assert_eq!(client.transact(name, recipients, &message(name, 500)).outcome, Outcome::Ok);
}

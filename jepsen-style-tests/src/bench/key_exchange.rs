//! Measures by turns what a new TLS connection costs, with and without post-quantum key exchange.
//!
//! Each message has 75 kB and arrives on a new TLS connection, from one of 48 clients. It leaves
//! without TLS. These clients compute P-384 quickly, unlike OpenSSL 3.0.

use rustls::crypto::SupportedKxGroup;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};

use super::cases::REAL_BYTES;
use super::turns::{CONNECTIONS, Row, SENDER, measure, plain_cluster, take_turns};
use crate::panel::smarthost::{Submitter, letter};
use crate::run::customer::Customer;
use crate::run::nodes::binary;
use crate::run::sender::Client;
use crate::tls;

/// Each sender's key exchanges, in the order in which OpenSSL lists them.
const SENDERS: [(&str, &[&dyn SupportedKxGroup]); 2] = [
    ("From a sender with ML-KEM", &[X25519MLKEM768, X25519, SECP256R1, SECP384R1]),
    ("From a sender without ML-KEM", &[X25519, SECP256R1, SECP384R1]),
];

/// The options of `key-exchange`.
#[derive(clap::Args)]
pub struct Options {
    /// Turns of each sender, after one that warms up
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Messages of 75 kB from each of the 48 clients in a turn
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..=200))]
    messages: u64,
}

/// Runs all turns, and prints the table.
///
/// # Errors
/// If the library lacks one of the key exchanges.
pub fn run(options: &Options) -> Result<(), String> {
    let sink = &Customer::start();
    let nodes = &plain_cluster(binary(), sink);
    let line = format!("{}.\r\n", "Some words ".repeat(6));
    let message = &(letter(SENDER) + &line.repeat(REAL_BYTES as usize / line.len()));
    let mut rows = Vec::<Row<'_>>::new();
    for (title, groups) in SENDERS {
        let config = tls::offering(groups).map_err(|why| format!("{title}: {why}"))?;
        let send = move |id, address: &str| {
            for _ in 0..options.messages {
                let client = Client::connect_encrypted_with(id, address, config.clone()).expect("a node");
                Submitter(client).send(SENDER, "bob@test.example", message).expect("a 250");
            }
        };
        let load = move || {
            std::thread::scope(|scope| {
                for id in (0..CONNECTIONS).map(|n| 1 + n % 3) {
                    let send = &send;
                    let address = nodes.smtp(id);
                    scope.spawn(move || send(id, &address));
                }
            });
        };
        let all = (options.messages * CONNECTIONS) as usize;
        rows.push((title, Box::new(move || measure(title, Some(nodes), sink, all, "with ESMTPS", &load))));
    }
    take_turns(&rows, options.runs, &[[SENDERS[1].0, SENDERS[0].0]]);
    Ok(())
}

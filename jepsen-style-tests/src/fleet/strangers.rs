//! Postfix and Exim as senders on the internet: they find the fleet by its MX record, and keep sending.

use std::collections::BTreeSet;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::zone::ZONE;
use crate::checkers::history::Outcome;
use crate::peers::exim::Exim;
use crate::peers::postfix::Postfix;
use crate::run::customer::Customer;
use crate::run::sender::{Client, message};
use crate::tools::{PATIENCE, free_port, waited};

/// The pause between two messages of each.
const PAUSE: Duration = Duration::from_millis(700);
/// Demands DANE. Shortens the waits for a silent address, and changes no other limit.
const POSTFIX: &str = "smtp_dns_support_level = dnssec\nsmtp_host_lookup = dns\n\
    smtp_tls_security_level = dane-only\nsmtp_tls_loglevel = 1\nsmtp_connect_timeout = 2s\n\
    smtp_helo_timeout = 10s\nsmtp_starttls_timeout = 10s\nsmtp_mail_timeout = 10s\nsmtp_rcpt_timeout = 10s\n\
    smtp_data_init_timeout = 10s\nsmtp_data_done_timeout = 10s\nsmtp_quit_timeout = 2s\n";
/// The marks of a deferral in the logs of Postfix and of Exim.
const DEFERRED: &[&str] = &["status=deferred", " == "];

/// Both senders, at work.
pub struct Strangers {
    servers: (Postfix, Exim),
    stop: Sender<()>,
    feeder: JoinHandle<BTreeSet<String>>,
}

/// What became of their mail.
pub struct Tally {
    /// The messages of both.
    pub sent: usize,
    /// The log lines of deferrals.
    pub deferred: Vec<String>,
    /// The log lines of bounces, and of certificates that no TLSA record matched.
    pub failed: Vec<String>,
    /// The attempts that met a silent address.
    pub timeouts: usize,
}

impl Strangers {
    /// Starts both, and gives each a stream of mail for [`ZONE`]. `None` if one cannot run here.
    pub fn start() -> Option<Strangers> {
        let servers = (Postfix::start_with(free_port(), POSTFIX)?, Exim::start_as_sender(free_port())?);
        let entries = [("postfix", servers.0.address()), ("exim", servers.1.address())];
        let (stop, stopped) = channel();
        let feeder = std::thread::spawn(move || {
            let mut names = BTreeSet::new();
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                for (sender, address) in &entries {
                    let name = format!("{sender}{}", names.len());
                    let mut client = Client::connect(0, address).expect("it greets");
                    let sent = client.transact(&name, &[&format!("ann@{ZONE}")], &message(&name, 2_000));
                    assert_eq!(sent.outcome, Outcome::Ok, "{name}");
                    names.insert(name);
                }
            }
            names
        });
        Some(Strangers { servers, stop, feeder })
    }

    /// The log lines of the deferrals so far.
    pub fn deferred(&self) -> Vec<String> {
        lines_with(&log_of(&self.servers), DEFERRED)
    }

    /// Ends the streams, and waits until each message has reached `customer`.
    pub fn finish(self, customer: &Customer) -> Tally {
        drop(self.stop);
        let mut missing = self.feeder.join().expect("both took their mail");
        let sent = missing.len();
        let have_arrived = waited(PATIENCE, || {
            customer.taken().into_iter().filter_map(|taken| taken.name).for_each(|name| {
                missing.remove(&name);
            });
            missing.is_empty()
        });
        let log = log_of(&self.servers);
        assert!(have_arrived, "{missing:?} did not arrive:\n{log}");
        assert!(log.contains("Verified TLS connection established"), "Postfix used no DANE:\n{log}");
        assert!(log.contains(" CV=dane "), "Exim used no DANE:\n{log}");
        Tally {
            sent,
            deferred: lines_with(&log, DEFERRED),
            failed: lines_with(&log, &["status=bounced", " ** ", "verification failed", "not verified"]),
            timeouts: lines_with(&log, &["timed out"]).len(),
        }
    }
}

fn log_of((postfix, exim): &(Postfix, Exim)) -> String {
    postfix.maillog() + &exim.log()
}

fn lines_with(log: &str, words: &[&str]) -> Vec<String> {
    log.lines().filter(|line| words.iter().any(|it| line.contains(it))).map(String::from).collect()
}

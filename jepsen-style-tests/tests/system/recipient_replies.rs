//! Replies whose meaning depends on the other recipients of a transaction.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use jepsen_style_tests::peers::odd_host::{PIPELINING, good, host, log, send};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;

const LOCKSTEP: &str = "250 odd.example\r\n";

thread_local! {
    /// The accepted recipients of the open transaction. Each connection has its own thread.
    static ACCEPTED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// The number of RCPT commands on this connection.
    static ASKED: Cell<usize> = const { Cell::new(0) };
}

/// Starts a cluster that retries only after an hour, and whose notices wait.
fn patient_nodes() -> Nodes {
    let pauses = "retry_min = \"1h\"\nretry_max = \"1h\"";
    let nodes = Nodes::start_with(|_, text| text.replace("retry_min = \"1s\"\nretry_max = \"2s\"", pauses));
    nodes.route("client.test.example", "127.0.0.1:1");
    nodes
}

/// A scripted host that serves the subdomains of its own domain.
struct Case<'a> {
    nodes: &'a Nodes,
    domain: String,
    term: Option<u64>,
    /// The local part of each delivered copy.
    copies: Arc<Mutex<Vec<String>>>,
}

impl<'a> Case<'a> {
    /// Starts the host. `refusal` gets each line and the RCPT commands accepted so far.
    fn new(
        nodes: &'a Nodes,
        offers: &'static str,
        refusal: impl Fn(&str, &[String]) -> Option<&'static str> + Send + Sync + 'static,
    ) -> Case<'a> {
        let copies = Arc::<Mutex<Vec<String>>>::default();
        let delivered = copies.clone();
        let (address, _) = host(offers, move |_, line| {
            ACCEPTED.with_borrow_mut(|accepted| {
                if let Some(reply) = refusal(line, accepted) {
                    return reply;
                }
                let local = |rcpt: &String| rcpt.split(['<', '@']).nth(1).unwrap().to_owned();
                match line.split(' ').next() {
                    Some("MAIL") => accepted.clear(),
                    Some("RCPT") => accepted.push(line.into()),
                    Some(".") => delivered.lock().unwrap().extend(accepted.iter().map(local)),
                    _ => {}
                }
                good(line)
            })
        });
        let domain = format!(".p{}.example", address.rsplit(':').next().unwrap());
        nodes.route_bouncing(&domain, &address);
        Case { nodes, domain, term: nodes.term(), copies }
    }

    /// Sends one message to the words of `recipients`, each `local@subdomain`.
    fn send(&self, recipients: &str) {
        let all: Vec<String> = recipients.split(' ').map(|to| format!("{to}{}", self.domain)).collect();
        send(self.nodes, "case", &all.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Waits until the mail log has `count` results with `status`.
    fn wait(&self, status: &str, count: usize) {
        wait_for(status, || self.logged(status) >= count);
    }

    fn logged(&self, status: &str) -> usize {
        let status = format!("status={status}");
        log(self.nodes).lines().filter(|line| line.contains(&self.domain) && line.contains(&status)).count()
    }

    /// Checks that each of `locals` gets one copy, and that `bounces` recipients fail.
    fn expect(&self, locals: &str, bounces: usize) {
        self.wait("sent", locals.split(' ').count());
        self.wait("bounced", bounces);
        let mut copies = self.copies.lock().unwrap().clone();
        copies.sort();
        let found = (copies.join(" "), self.logged("bounced"));
        // A new leader may repeat a transaction.
        assert!(found == (locals.into(), bounces) || self.nodes.term() > self.term, "{found:?}");
    }
}

#[test]
fn a_full_mailbox_bounces_at_once() {
    let nodes = patient_nodes();
    for reply in ["552 Mailbox full\r\n", "552 exceeded storage allocation\r\n", "552 5.5.3 no\r\n"] {
        let case = Case::new(&nodes, PIPELINING, move |line, _| line.contains("<full").then_some(reply));
        case.send("full@x");
        case.wait("bounced (552", 1);
        case.send("full1@x a@x full2@x b@x");
        case.expect("a b", 3);
    }
}

#[test]
fn too_many_recipients_are_sent_in_parts() {
    let nodes = patient_nodes();
    for (offers, command, reply) in [
        (PIPELINING, "RCPT", "550 5.5.3 Too many recipients\r\n"),
        (LOCKSTEP, "RCPT", "554 too many recipients\r\n"),
        (PIPELINING, "RCPT", "451 4.5.3 no more\r\n"),
        (LOCKSTEP, "RCPT", "552 no more\r\n"),
        (PIPELINING, "RCPT", "552 Recipient storage full\r\n"),
        (LOCKSTEP, "RCPT", "552 recipient quota reached\r\n"),
        (PIPELINING, "RCPT", "421 4.5.3 Too many recipients\r\n!"),
        (LOCKSTEP, "DATA", "550 5.5.3 Too many recipients\r\n"),
        (PIPELINING, ".", "550 5.5.3 Too many recipients\r\n"),
    ] {
        let case = Case::new(&nodes, offers, move |line, accepted| {
            (line.starts_with(command) && accepted.len() >= 2).then_some(reply)
        });
        case.send("a@x b@x c@x d@x e@x f@x g@x");
        case.expect("a b c d e f g", 0);
    }
}

#[test]
fn a_recipient_limit_per_connection_bounces_nobody() {
    let nodes = patient_nodes();
    for (offers, reply) in [(PIPELINING, "552 5.5.3 no\r\n"), (LOCKSTEP, "550 Too many recipients\r\n")] {
        let case = Case::new(&nodes, offers, move |line, _| {
            (line.starts_with("RCPT") && ASKED.replace(ASKED.get() + 1) >= 2).then_some(reply)
        });
        case.send("a@x b@x c@x d@x e@x f@x g@x");
        case.expect("a b c d e f g", 0);
    }
}

#[test]
fn a_break_at_one_recipient_delays_no_other() {
    let nodes = patient_nodes();
    for (offers, reply, recipients) in [
        (PIPELINING, "421 4.3.0 lookup failed\r\n!", "a@x bad@x b@x c@x"),
        (LOCKSTEP, "421 4.7.0 not that one\r\n!", "bad@x a@x b@x c@x"),
        (PIPELINING, "!", "a@x b@x c@x bad@x"),
        (LOCKSTEP, "!", "bad1@x a@x bad2@x b@x bad3@x c@x"),
    ] {
        let count = AtomicUsize::new(0);
        let bad: Vec<&str> = recipients.split([' ', '@']).filter(|word| word.starts_with("bad")).collect();
        let breaks_max = bad.len();
        let case = Case::new(&nodes, offers, move |line, _| {
            (line.contains("<bad") && count.fetch_add(1, Ordering::SeqCst) < breaks_max).then_some(reply)
        });
        case.send(recipients);
        case.expect("a b c", 0);
        assert!(nodes.insist(&["queue", "retry", "--all"]).status.success());
        case.expect(&format!("a b {} c", bad.join(" ")), 0);
    }
}

#[test]
fn a_break_that_swallows_pipelined_replies_delays_no_other_recipient() {
    let nodes = patient_nodes();
    let transactions = AtomicUsize::new(0);
    // A host that buffers its replies seems to hang up at MAIL.
    let case = Case::new(&nodes, PIPELINING, move |line, _| {
        let is_first = line.starts_with("MAIL") && transactions.fetch_add(1, Ordering::SeqCst) == 0;
        (is_first || line.contains("<bad")).then_some("!")
    });
    case.send("a@x bad@x b@x c@x");
    case.expect("a b c", 0);
}

#[test]
fn domains_are_separated_for_a_host_that_asks() {
    let nodes = patient_nodes();
    for reply in [
        "451-4.3.0 Multiple destination domains per transaction is unsupported.\r\n451 4.3.0 Try again.\r\n",
        "550 Only one domain per message\r\n",
    ] {
        let case = Case::new(&nodes, PIPELINING, move |line, accepted| {
            let is_other = |first: &String| first.split('@').nth(1) != line.split('@').nth(1);
            (line.starts_with("RCPT") && accepted.first().is_some_and(is_other)).then_some(reply)
        });
        case.send("a@x b@y c@x d@z");
        case.expect("a b c d", 0);
        case.send("e@z f@y g@x h@y");
        case.expect("a b c d e f g h", 0);
        assert!(case.logged("deferred") == 2 || nodes.term() > case.term, "only the first transaction mixes");
    }
}

#[test]
fn a_utf8_subject_reaches_a_host_without_smtputf8() {
    let (address, heard) = host(PIPELINING, |_, line| good(line));
    let nodes = Nodes::start_all(&address);
    nodes.wait_level(4);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for line in ["MAIL FROM:<cron@test.example> SMTPUTF8", "RCPT TO:<r@test.example>", "DATA"] {
        assert!(client.say(&format!("{line}\r\n")).unwrap() < 400);
    }
    assert_eq!(client.say("Subject: Cron prüfen\r\n\r\ndone\r\n.\r\n").unwrap(), 250);
    nodes.wait_drained();
    let heard = heard.lock().unwrap();
    for line in [" MAIL FROM:<cron@test.example>", " RCPT TO:<r@test.example>", " Subject: Cron prüfen"] {
        assert!(heard.iter().any(|heard| heard.ends_with(line)), "{line}: {heard:?}");
    }
}

//! Customers' servers: they accept, defer or reject mail, answer late, or disconnect after the
//! final dot. One of them receives the senders' DSNs, and refuses some.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_cluster::net::{Listener, Stream};
use holdfast_core::smtp::data::Decoder;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::sleep;

use super::chance::Chance;
use super::hold::Saying;
use super::host::Host;
use super::mail::{Copy, Ledger, Peer, number_of};
use super::sites::{DOMAINS, addresses, is_refused};
use super::{judged_mail, relay};

/// Starts a customer's server, if it is down.
pub fn start(host: &mut Host, address: IpAddr, seed: u64, ledger: Arc<Mutex<Ledger>>) {
    let domain = addresses().zip(DOMAINS).find(|(own, _)| *own == address).map_or("", |(_, domain)| domain);
    if host.is_up() {
        return;
    }
    host.start(seed, |_| async move {
        let door = SocketAddr::from((address, 25)).to_string();
        let Ok(listener) = Listener::bind(&door).await else { return };
        let mut chance = Chance(seed);
        while let Ok((stream, peer)) = listener.accept().await {
            let stream = BufReader::new(stream);
            let chance = Chance(chance.next());
            tokio::spawn(serve(stream, relay::number(peer.ip()), domain, chance, ledger.clone()));
        }
    });
}

async fn say(c: &mut BufReader<Stream>, text: &str) -> Option<()> {
    c.write_all(format!("{text}\r\n").as_bytes()).await.ok()
}

async fn serve(
    mut c: BufReader<Stream>,
    node: Option<u64>,
    domain: &'static str,
    mut chance: Chance,
    ledger: Arc<Mutex<Ledger>>,
) -> Option<()> {
    let ledger = &*ledger;
    lock(ledger).connections += 1;
    let peer = Peer { node, connection: lock(ledger).connections, dot_at: Duration::ZERO };
    let mut recipients: Vec<String> = Vec::new();
    // Of the message under way: its number, and what came of it in chunks (RFC 3030).
    let mut message = None;
    let mut chunks = Vec::new();
    let takes_chunks = chance.below(2) == 0;
    // The node has read a reply once it says more than an envelope, which may have gone ahead.
    let mut told: Option<Copy> = None;
    say(&mut c, "220 customer.test").await?;
    loop {
        let mut line = String::new();
        if c.read_line(&mut line).await.ok()? == 0 {
            return None;
        }
        if !["MAIL", "RCPT", "DATA"].iter().any(|verb| line.starts_with(verb)) {
            told.take().into_iter().for_each(|copy| lock(ledger).is_read(copy));
        }
        let is_calm = lock(ledger).is_calm();
        let defers =
            domain == DOMAINS[2] && lock(ledger).datacenters.as_ref().is_some_and(|it| it.is_deferring);
        let word = line.get(..4).unwrap_or("").to_ascii_uppercase();
        match word.as_str() {
            "EHLO" => {
                let chunking = if takes_chunks { "250-CHUNKING\r\n" } else { "" };
                say(&mut c, &format!("250-customer.test\r\n{chunking}250-PIPELINING\r\n250 8BITMIME"))
                    .await?;
            }
            "MAIL" | "RSET" => {
                if domain == DOMAINS[0] && word == "MAIL" && !line.contains("<>") {
                    lock(ledger).wrong.push(format!("what goes to a sender has one: {line}"));
                }
                recipients.clear();
                chunks.clear();
                message = line.split_once("<s").and_then(|(_, rest)| rest.split('@').next()?.parse().ok());
                say(&mut c, "250 2.0.0 ok").await?;
            }
            "RCPT" => {
                let recipient = line.split(['<', '>']).nth(1).unwrap_or("").to_owned();
                if !recipient.ends_with(&format!("@{domain}")) {
                    lock(ledger).wrong.push(format!("{recipient} is wanted of the server of {domain}"));
                }
                if is_refused(&recipient) {
                    say(&mut c, "550 5.1.1 no such user").await?;
                } else if message
                    .is_some_and(|number| judged_mail::is_rejected(&mut lock(ledger), number, &recipient))
                {
                    say(&mut c, "552 5.2.2 mailbox full").await?;
                } else if defers || !is_calm && chance.below(20) == 0 {
                    say(&mut c, "450 4.2.0 not now").await?;
                } else {
                    recipients.push(recipient);
                    say(&mut c, "250 2.1.5 ok").await?;
                }
            }
            "DATA" | "BDAT" if recipients.is_empty() => {
                // What comes behind a chunk's command is no command.
                if word == "BDAT" {
                    return None;
                }
                say(&mut c, "503 5.5.1 for whom").await?;
            }
            "DATA" => {
                say(&mut c, "354 go").await?;
                let octets = data(&mut c).await?;
                told.take().into_iter().for_each(|copy| lock(ledger).is_read(copy));
                told = conclude(&mut c, peer, &recipients, &octets, &mut chance, ledger).await?;
            }
            "BDAT" if takes_chunks => {
                let mut words = line.split_whitespace().skip(1);
                let length = words.next().and_then(|word| word.parse::<usize>().ok())?;
                let is_last = words.next().is_some();
                let held = message.zip(node).filter(|_| is_last).and_then(|(message, node)| {
                    lock(ledger).hold.last_chunk(message, node, recipients.len())
                });
                if let Some(number) = held {
                    wait_for_release(ledger, number).await;
                }
                let before = chunks.len();
                chunks.resize(before + length, 0);
                c.read_exact(&mut chunks[before..]).await.ok()?;
                if !is_last {
                    say(&mut c, "250 2.0.0 more").await?
                } else {
                    let octets = std::mem::take(&mut chunks);
                    told = conclude(&mut c, peer, &recipients, &octets, &mut chance, ledger).await?;
                }
            }
            "QUIT" => {
                say(&mut c, "221 2.0.0 bye").await?;
                return None;
            }
            _ => say(&mut c, "500 5.5.2 what").await?,
        }
    }
}

async fn wait_for_release(ledger: &Mutex<Ledger>, number: usize) {
    while lock(ledger).hold.held(number).is_some() {
        sleep(Duration::from_millis(1)).await;
    }
}

/// All of a message is here: takes it or not, and says so or not. The copy, if it was taken and that was said; nothing if the connection is to
/// end.
async fn conclude(
    c: &mut BufReader<Stream>,
    peer: Peer,
    recipients: &[String],
    octets: &[u8],
    chance: &mut Chance,
    ledger: &Mutex<Ledger>,
) -> Option<Option<Copy>> {
    let peer = Peer { dot_at: lock(ledger).now, ..peer };
    let node = peer.node;
    let term = node.and_then(|node| lock(ledger).succession.term_of(node));
    // A notice has the marks of the message that it is about.
    let is_notice = recipients.iter().any(|recipient| recipient.ends_with(DOMAINS[0]));
    let copy = number_of(octets).zip(term).filter(|_| !is_notice).map(|(message, term)| Copy {
        message,
        recipients: recipients.to_vec(),
        term,
    });
    node.into_iter().for_each(|node| lock(ledger).handed_off(node, copy.as_ref()));
    let held = number_of(octets)
        .zip(node)
        .filter(|_| !is_notice)
        .and_then(|(message, node)| lock(ledger).hold.dot(message, node, recipients.len()));
    if let Some((number, saying)) = held {
        if saying == Saying::Taken {
            take(&mut lock(ledger), peer, recipients, octets);
        }
        wait_for_release(ledger, number).await;
        return match saying {
            Saying::Taken => say(c, "250 2.0.0 taken").await.map(|()| copy),
            _ => say(c, "554 5.7.1 not wanted").await.map(|()| None),
        };
    }
    let choice = if lock(ledger).is_calm() { 99 } else { chance.below(100) };
    if choice < 4 {
        return say(c, "451 4.3.0 not now").await.map(|()| None);
    }
    // A broken filter refuses mail, and the senders' server refuses bounces.
    let is_filtered = !is_notice && choice == 11 && lock(ledger).is_kept_if_rejected(octets);
    if is_filtered || is_notice && lock(ledger).refuses_bounce(octets) {
        return say(c, "554 5.6.0 filter failed").await.map(|()| None);
    }
    if choice < 8 {
        sleep(chance.ms(100, 5000)).await;
    }
    let is_silent = (8..11).contains(&choice);
    if is_silent && choice != 8 {
        lock(ledger).ambiguous += recipients.len() as u64;
    }
    if choice != 8 {
        take(&mut lock(ledger), peer, recipients, octets);
    }
    if is_silent {
        return None;
    }
    say(c, "250 2.0.0 taken").await.map(|()| copy)
}

fn take(ledger: &mut Ledger, peer: Peer, recipients: &[String], octets: &[u8]) {
    for recipient in recipients {
        let sender = recipient.strip_suffix("@senders.test").and_then(|user| user.strip_prefix('s'));
        match sender.and_then(|number| number.parse().ok()) {
            Some(number) => ledger.noticed(number, octets),
            None => {
                ledger.taken(std::slice::from_ref(recipient), octets);
                number_of(octets)
                    .into_iter()
                    .for_each(|number| ledger.handed_off_by(peer, number, recipient));
            }
        }
    }
}

async fn data(c: &mut BufReader<Stream>) -> Option<Vec<u8>> {
    let mut decoder = Decoder::default();
    let mut octets = Vec::new();
    loop {
        let buffer = c.fill_buf().await.ok()?;
        if buffer.is_empty() {
            return None;
        }
        let (done, used) = decoder.read(buffer, &mut octets);
        c.consume(used);
        if done {
            return Some(octets);
        }
    }
}

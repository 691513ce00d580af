//! A name server in front of another that keeps some of its answers to itself, as load balancers and firewalls do.

use std::net::UdpSocket;
use std::thread;
use std::time::Duration;

/// The type of an address of IPv6 (RFC 3596 §2.1).
pub const AAAA: u16 = 28;
/// The type of a TLSA record (RFC 6698 §7.1).
pub const TLSA: u16 = 52;

/// What becomes of a question.
pub enum Answer {
    /// What the name server behind says.
    Passed,
    /// That it does not know just now (SERVFAIL).
    Failure,
    /// Nothing.
    Silence,
}

/// Starts one for as long as the test runs; the rule sees the name in lower case, and the type. Its address.
///
/// # Panics
/// If there is no socket for it.
pub fn in_front_of(server: String, rule: fn(&str, u16) -> Answer) -> String {
    let front = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let address = front.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        let mut query = [0; 4096];
        while let Ok((len, client)) = front.recv_from(&mut query) {
            let query = query[..len].to_vec();
            let front = front.try_clone().expect("a socket");
            let server = server.clone();
            thread::spawn(move || {
                let answer = answer(query, &server, rule)?;
                front.send_to(&answer, client).ok()
            });
        }
    });
    address
}

fn answer(mut query: Vec<u8>, server: &str, rule: fn(&str, u16) -> Answer) -> Option<Vec<u8>> {
    // Behind a header of 12 octets come the labels of a name, the last one empty, and then what is asked for (RFC 1035 §4.1).
    let mut name = String::new();
    let mut rest = query.get(12..)?;
    while let [len @ 1..=63, more @ ..] = rest {
        let (label, more) = more.split_at_checked((*len).into())?;
        name += &format!("{}.", String::from_utf8_lossy(label).to_ascii_lowercase());
        rest = more;
    }
    match rule(name.trim_end_matches('.'), u16::from_be_bytes([*rest.get(1)?, *rest.get(2)?])) {
        Answer::Silence => return None,
        Answer::Failure => (query[2], query[3]) = (query[2] | 0x80, 2),
        Answer::Passed => {
            let back = UdpSocket::bind("127.0.0.1:0").ok()?;
            back.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
            back.send_to(&query, server).ok()?;
            query.resize(4096, 0);
            let len = back.recv(&mut query).ok()?;
            query.truncate(len);
        }
    }
    Some(query)
}

//! Pure. Puts the diagnostics of delivery into plain words, each with its remedy.

/// A finding and its remedy.
pub type Advice = (&'static str, &'static str);

const SEE_LOG: &str = "Look in the server's log for the reason, and check that it allows all our addresses.";

/// The words with which a diagnostic begins, and its advice. `*` is any one word. The first match wins.
///
/// Queue, checks and journal store only the diagnostic, so its start is a format. Names and a host's own
/// words come later or stand at a `*`, and so decide nothing.
const ADVICE: &[(&str, Advice)] = &[
    ("4.7.1 host * is not contacted: it has an address of this", OURSELVES),
    (
        "4.7.1 host * is not contacted: port",
        ("We do not connect to this port.", "Use port 25, 465, 587 or 2525, or 24 for LMTP."),
    ),
    (
        "4.7.1 host",
        (
            "This host has no public address, so we do not connect to it.",
            "Point the name to your server's public address, or enter that address.",
        ),
    ),
    ("4.7.1 it refuses", ("The server refuses addresses that it took before.", SEE_LOG)),
    ("4.7.1 it defers", LATER),
    ("4.4.6", OURSELVES),
    ("4.4.3 host * it does not exist", NO_NAME),
    ("4.4.3 MX of * it does not exist", NO_NAME),
    (
        "4.4.3",
        (
            "DNS gave no usable answer for this name.",
            "Check the domain's name servers and DNSSEC, then try again.",
        ),
    ),
    ("4.4.4", ("This name has no address in DNS.", NO_NAME.1)),
    (
        "4.4.1 connect to * Connection refused",
        (
            "The server refused the connection.",
            "Check that it runs, that the port is right, and that your firewall allows our addresses.",
        ),
    ),
    (
        "4.4.1 connect to * Network is unreachable",
        (
            "Our network has no way to this address.",
            "That does no harm if another address of the server answers.",
        ),
    ),
    ("4.4.1", SILENT),
    ("4.4.2 * greeted with", TURNED_AWAY),
    ("4.4.2 * answered", TURNED_AWAY),
    ("4.4.2 * closed the connection", CLOSED),
    ("4.4.2 lost connection", CLOSED),
    ("4.4.2", SILENT),
    ("4.5.0", ("The answer is not that of a mail server.", "Check the name and the port.")),
    (
        "4.7.4",
        (
            "The server does not offer encryption.",
            "Turn on STARTTLS there, and check that no firewall removes it. Or choose weaker encryption.",
        ),
    ),
    (
        "4.7.5 TLS handshake: invalid peer certificate: certificate expired",
        ("The server's certificate has expired.", "Renew the certificate."),
    ),
    (
        "4.7.5 TLS handshake: invalid peer certificate: certificate not valid for name",
        (
            "The server's certificate is for another name.",
            "Enter a name that is in the certificate, or get a certificate for this name.",
        ),
    ),
    (
        "4.7.5 TLS handshake: invalid peer certificate",
        (
            "We cannot trust the server's certificate.",
            "Install one from a public authority, with its intermediates. Or allow any certificate.",
        ),
    ),
    ("4.7.5 TLS handshake: no TLSA record", DANE),
    ("4.7.5 TLS handshake: under the authority of TLSA", DANE),
    ("4.7.5 TLSA of", DANE),
    ("4.7.5 the * of * * not secured by DNSSEC", DANE),
    ("4.7.5 * has no * TLSA record", DANE),
    ("4.7.5 * is no name, and DANE", DANE),
    (
        "4.7.5",
        (
            "The encrypted connection failed.",
            "Check that the server has a certificate and supports TLS 1.2 or later.",
        ),
    ),
    (
        "530",
        (
            "The server demands a login or encryption.",
            "Let it take your domain's mail from our addresses without a login, usually on port 25.",
        ),
    ),
    (
        "* 5.1.1",
        ("The server does not know this mailbox.", "Check the address, or create the mailbox there."),
    ),
    (
        "5",
        (
            "The mail was refused.",
            "Check that the server accepts this domain and mailbox from our addresses.",
        ),
    ),
    ("4.", ("We could not hand the mail over.", "Ask support if this lasts.")),
];

const NO_NAME: Advice =
    ("This name does not exist in DNS.", "Check the spelling, or publish an A record for it.");
const TURNED_AWAY: Advice = ("The server turned us away.", SEE_LOG);
const CLOSED: Advice = ("The server closed the connection.", SEE_LOG);
const OURSELVES: Advice = (
    "This host is our own service, so mail would go in a circle.",
    "Enter the server that holds your mailboxes: usually your former MX.",
);
const SILENT: Advice = (
    "The server does not answer.",
    "Check the name and the port, and that your firewall allows our addresses.",
);
const DANE: Advice = (
    "The server cannot be verified by DANE.",
    "Sign its zone with DNSSEC and publish a TLSA record for its key, or choose other encryption.",
);
const LATER: Advice = (
    "The server asked us to try again later.",
    "If this lasts, allow our addresses there, and exempt them from greylisting and rate limits.",
);

/// The advice when a check had only the postmaster's address to try, and the server lacks it.
pub const UNKNOWN_POSTMASTER: Advice = (
    "The server answers, but does not know the mailbox postmaster, and we have no other to try.",
    "Send a test mail to an address that exists, or add your mailboxes and check again.",
);

/// Words a host's refusal of the session: its `reply` to `command`, or else its greeting.
/// [`is_turned_away`] reads this format.
pub fn session_refusal(host: &str, command: Option<&str>, reply: &str) -> String {
    match command {
        None => format!("{host} greeted with {reply}"),
        Some(command) => format!("{host} answered {command} with {reply}"),
    }
}

/// True if a host refused the session permanently. Of its reply, only the code counts.
pub fn is_turned_away(diagnostic: &str) -> bool {
    let Some((ours, reply)) = diagnostic.split_once(" with ") else { return false };
    let is_refusal = [" greeted", " answered HELO", " answered LHLO"].iter().any(|step| ours.ends_with(step));
    ours.starts_with("4.4.2 ") && is_refusal && reply.starts_with('5')
}

/// Explains a failure: a host's reply, or a diagnostic of this relay.
pub fn explain(diagnostic: &str) -> Advice {
    ADVICE.iter().find(|(form, _)| begins_as(diagnostic, form)).map_or(LATER, |(_, advice)| *advice)
}

/// True if each word of `form` begins the word of `diagnostic` at its place.
fn begins_as(diagnostic: &str, form: &str) -> bool {
    let mut words = diagnostic.split(' ');
    form.split(' ').all(|wanted| words.next().is_some_and(|word| wanted == "*" || word.starts_with(wanted)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_a_hosts_own_words_choose_no_advice() {
        let blocked = |why: &str| format!("4.7.1 host itself.example is not contacted: {why}");
        let untrusted = "4.7.5 TLS handshake: invalid peer certificate: no trusted authority issued it; \
                         expired-tlsa.example needs a valid certificate";
        let refusal = "4.7.1 it refuses addresses that it took before: 550 5.1.1 the server itself is full";
        for (diagnostic, finding) in [
            (blocked("it has an address of this mail service itself").as_str(), "our own service"),
            (&blocked("port 80 is not one of the mail ports"), "to this port"),
            (&blocked("it has a private address"), "no public address"),
            (refusal, "that it took before"),
            (untrusted, "cannot trust"),
            ("4.7.5 the addresses of mx.example are not secured by DNSSEC", "DANE"),
            ("4.7.5 mx.example has no secure TLSA record for port 25", "DANE"),
            (
                "4.4.1 connect to [2001:db8::1]:25: Connection refused; check the port",
                "refused the connection",
            ),
            ("4.4.2 connection.example takes no data", "does not answer"),
            ("4.4.3 host mx.example: it does not exist", "does not exist"),
            ("550 5.1.1 no such user", "does not know this mailbox"),
            ("554 5.7.1 see section 5.1.1 of our terms", "was refused"),
            ("451 4.7.1 greylisted", "try again later"),
        ] {
            assert!(explain(diagnostic).0.contains(finding), "{diagnostic}: {:?}", explain(diagnostic));
        }
    }

    #[test]
    fn only_the_code_of_a_reply_makes_a_refusal_permanent() {
        for command in [None, Some("HELO"), Some("LHLO")] {
            let judge = |reply| is_turned_away(&format!("4.4.2 {}", session_refusal("mx", command, reply)));
            assert!(judge("554 away with you") && !judge("421 our backend greeted with 554"));
        }
    }
}

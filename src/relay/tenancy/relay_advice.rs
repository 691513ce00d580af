//! Pure. Puts the diagnostics of delivery into plain words, each with its remedy.

/// A finding and its remedy.
pub type Advice = (&'static str, &'static str);

const SEE_LOG: &str = "Look in the server's log for the reason, and check that it allows all our addresses.";

/// The start of a diagnostic, words that it contains in any case, and the advice. The first match wins.
const ADVICE: &[(&str, &str, Advice)] = &[
    ("4.7.1 ", "itself", OURSELVES),
    (
        "4.7.1 ",
        "mail ports",
        ("We do not connect to this port.", "Use port 25, 465, 587 or 2525, or 24 for LMTP."),
    ),
    (
        "4.7.1 ",
        "",
        (
            "This host has no public address, so we do not connect to it.",
            "Point the name to your server's public address, or enter that address.",
        ),
    ),
    ("4.4.6 ", "", OURSELVES),
    (
        "4.4.3 ",
        "does not exist",
        ("This name does not exist in DNS.", "Check the spelling, or publish an A record for it."),
    ),
    (
        "4.4.3 ",
        "",
        (
            "DNS gave no usable answer for this name.",
            "Check the domain's name servers and DNSSEC, then try again.",
        ),
    ),
    (
        "4.4.4 ",
        "",
        ("This name has no address in DNS.", "Check the spelling, or publish an A record for it."),
    ),
    (
        "4.4.1 ",
        "refused",
        (
            "The server refused the connection.",
            "Check that it runs, that the port is right, and that your firewall allows our addresses.",
        ),
    ),
    (
        "4.4.1 ",
        "network is unreachable",
        (
            "Our network has no way to this address.",
            "That does no harm if another address of the server answers.",
        ),
    ),
    ("4.4.1 ", "", SILENT),
    ("4.4.2 ", "greeted with", ("The server turned us away.", SEE_LOG)),
    ("4.4.2 ", " answered ", ("The server turned us away.", SEE_LOG)),
    ("4.4.2 ", "connection", ("The server closed the connection.", SEE_LOG)),
    ("4.4.2 ", "", SILENT),
    ("4.5.0 ", "", ("The answer is not that of a mail server.", "Check the name and the port.")),
    (
        "4.7.4 ",
        "",
        (
            "The server does not offer encryption.",
            "Turn on STARTTLS there, and check that no firewall removes it. Or choose weaker encryption.",
        ),
    ),
    ("4.7.5 ", "expired", ("The server's certificate has expired.", "Renew the certificate.")),
    (
        "4.7.5 ",
        "not valid for name",
        (
            "The server's certificate is for another name.",
            "Enter a name that is in the certificate, or get a certificate for this name.",
        ),
    ),
    ("4.7.5 ", "tlsa", DANE),
    ("4.7.5 ", "dnssec", DANE),
    (
        "4.7.5 ",
        "invalid peer certificate",
        (
            "We cannot trust the server's certificate.",
            "Install one from a public authority, with its intermediates. Or allow any certificate.",
        ),
    ),
    (
        "4.7.5 ",
        "",
        (
            "The encrypted connection failed.",
            "Check that the server has a certificate and supports TLS 1.2 or later.",
        ),
    ),
    (
        "530 ",
        "",
        (
            "The server demands a login or encryption.",
            "Let it take your domain's mail from our addresses without a login, usually on port 25.",
        ),
    ),
    (
        "5",
        " 5.1.1",
        ("The server does not know this mailbox.", "Check the address, or create the mailbox there."),
    ),
    (
        "5",
        "",
        (
            "The mail was refused.",
            "Check that the server accepts this domain and mailbox from our addresses.",
        ),
    ),
    ("4.", "", ("We could not hand the mail over.", "Ask support if this lasts.")),
];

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
///
/// Queue and checks store only the diagnostic, so this is a format, which [`is_turned_away`] reads.
pub(crate) fn session_refusal(host: &str, command: Option<&str>, reply: &str) -> String {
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
    let text = diagnostic.to_ascii_lowercase();
    let found = ADVICE.iter().find(|(start, words, _)| text.starts_with(start) && text.contains(words));
    found.map_or(LATER, |(.., advice)| *advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_of_a_reply_makes_a_refusal_permanent() {
        for command in [None, Some("HELO"), Some("LHLO")] {
            let judge = |reply| is_turned_away(&format!("4.4.2 {}", session_refusal("mx", command, reply)));
            assert!(judge("554 away with you") && !judge("421 our backend greeted with 554"));
        }
    }
}

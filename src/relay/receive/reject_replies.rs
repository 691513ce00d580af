//! Pure. Replies to rejected commands and recipients (RFC 5321 §4.2, RFC 3463).

use holdfast_core::smtp::address::{BadAddress, Mailbox};
use holdfast_core::smtp::command::BadCommand;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::maillog::address_for_log;

use super::policy::recipient_policy::RejectReason;

/// Answers a rejected recipient.
pub(crate) fn to_recipient(why: RejectReason, mailbox: &Mailbox) -> Reply {
    match why {
        // Cause: The domain has no route and the client may not relay, or an untrusted client put
        // `%`, `!` or `@` in the local part. Remedy: Add a route for the domain, or let the client
        // relay on that listener.
        RejectReason::Relaying => {
            Reply::new(550, "5.7.1", &format!("<{}>: Relay access denied", address_for_log(mailbox)))
        }
        RejectReason::OnlyBounces => only_bounces(),
        // Cause: The address is not in the domain's recipient list, or its server denies it.
        // Remedy: Run `holdfast mailbox add ADDRESS`. If a directory feeds the list, check
        // `holdfast directory list`.
        RejectReason::NoMailbox => {
            Reply::new(550, "5.1.1", &format!("<{}>: No such mailbox", address_for_log(mailbox)))
        }
        // Cause: A customer's outgoing mail names an address literal or a bare host name. Remedy:
        // Correct the address.
        RejectReason::NoDomain => Reply::new(
            550,
            "5.1.3",
            &format!("<{}>: A recipient needs a full domain name", address_for_log(mailbox)),
        ),
        // Cause: The client is on a DNS block list, whose reason follows. Remedy: To accept it
        // anyway, add its address to `[smtp] exempt_networks`.
        RejectReason::Blocked(why) => Reply::new(554, "5.7.1", &format!("Service unavailable; {why}")),
        // Cause: The route requires TLS of senders. Remedy: Turn on STARTTLS in the client, or set
        // `--require-sender-tls false`.
        RejectReason::Unencrypted => {
            let text = format!("<{}>: Must issue a STARTTLS command first", address_for_log(mailbox));
            Reply::new(530, "5.7.0", &text)
        }
        // Cause: The sender's domain is a TLS partner of the recipient's. Remedy: Turn on STARTTLS in the
        // client, which tries again, or take the domain out of `--tls-partners`.
        RejectReason::PartnerUnencrypted => {
            let text = format!("<{}>: Your domain is a TLS partner; use STARTTLS", address_for_log(mailbox));
            Reply::new(451, "4.7.10", &text)
        }
        // Cause: The bounce may come from a TLS partner, or quote its mail. Remedy: Turn on STARTTLS in
        // the client, which tries again.
        RejectReason::BounceUnencrypted => {
            let text =
                format!("<{}>: Bounces to this address need TLS; use STARTTLS", address_for_log(mailbox));
            Reply::new(451, "4.7.10", &text)
        }
        // Cause: The route greylists, and the client is new. Remedy: The client retries. If that
        // keeps failing, add its address to `[smtp] exempt_networks`.
        RejectReason::Greylisted => Reply::new(
            450,
            "4.7.1",
            &format!("<{}>: Greylisted, come again in some minutes", address_for_log(mailbox)),
        ),
        RejectReason::SenderBlocked => {
            Reply::filter_refusal(&format!("blocked sender for <{}>", address_for_log(mailbox)))
        }
        // Cause: The customer is suspended. Remedy: Run `holdfast customer resume` when the
        // suspension should end.
        RejectReason::Suspended => Reply::new(
            450,
            "4.2.1",
            &format!("<{}>: Mail for this domain is suspended", address_for_log(mailbox)),
        ),
        // Cause: The address is not in the recipient list, and the domain's server does not answer
        // the recipient check. Remedy: Fix that server, or add the address to the list.
        RejectReason::Unverified | RejectReason::NotAsked => Reply::new(
            451,
            "4.4.3",
            &format!("<{}>: The mailbox cannot be verified now, try again later", address_for_log(mailbox)),
        ),
        RejectReason::FilterAway => filter_away(),
        // Cause: A disk, the queue or the memory for incoming mail is full, the rest of the
        // queue is reserved for clients that may relay, or too much of their mail is rejected.
        // Remedy: Run `holdfast status`. Free disk space (disks.md), retry or remove the rejected
        // mail, or raise `[queue] messages_max` or `[smtp] receive_memory`.
        RejectReason::Full => Reply::new(452, "4.3.1", "Error: no room, try again later"),
        // Cause: For all recipients: the node is behind or has had no quorum since its start, or the
        // cluster has never had a route. For unknown recipients only: the node's settings may be
        // outdated, so it defers what it would refuse. In a fleet, that lasts while a datacenter is
        // unreachable or lost, even after a takeover. Remedy: Wait for the node. In an empty cluster,
        // add a route or restore a backup. In a fleet, bring that datacenter back or remove it.
        RejectReason::RoutesIncomplete => {
            Reply::new(451, "4.3.0", &format!("<{}>: Temporary lookup failure", address_for_log(mailbox)))
        }
    }
}

/// Defers mail that the filter cannot judge now.
pub(super) fn filter_away() -> Reply {
    // Cause: A scanner is failing. Remedy: Check the scanner that `holdfast status` names.
    Reply::new(451, "4.7.1", "Error: the content filter is not available, try again later")
}

/// Answers DATA or BDAT after all recipients were rejected.
pub(crate) fn no_valid_recipients(why: &RejectReason) -> Reply {
    match why {
        RejectReason::OnlyBounces => only_bounces(),
        _ => all_rejected(why.is_temporary()),
    }
}

fn only_bounces() -> Reply {
    // Cause: The recipient is the rewritten sender of forwarded mail, and the message is no bounce.
    // Remedy: Write to the address in From instead.
    Reply::new(550, "5.7.1", "Error: this address takes only bounces")
}

/// True if `reply` only repeats that the recipients were rejected.
pub(super) fn repeats_rejection(reply: &Reply) -> bool {
    [false, true].map(all_rejected).contains(reply)
}

fn all_rejected(is_temporary: bool) -> Reply {
    if !is_temporary {
        // Cause: All recipients were refused. Remedy: Look up the earlier reply to RCPT.
        Reply::new(554, "5.5.1", "Error: no valid recipients")
    } else {
        // Cause: All recipients were deferred. Remedy: Look up the earlier reply to RCPT.
        Reply::new(451, "4.3.0", "Error: no valid recipients, try again later")
    }
}

/// Answers parameters of extensions that are not offered (RFC 5321 §4.1.1.11).
pub(crate) fn not_offered(parameters: &str) -> Reply {
    // Cause: The client used an extension that was not offered to it. Remedy: Fix the client.
    Reply::new(555, "5.5.4", &format!("Unsupported option: {parameters} are not offered"))
}

/// Answers a malformed EHLO or HELO, without an enhanced status code (RFC 2034 §4).
pub(crate) fn bad_helo() -> Reply {
    // Cause: The name in EHLO or HELO is missing or malformed. Remedy: Set the client's host name.
    Reply::plain(501, vec!["Syntax: a host name or an address in brackets is required".into()])
}

/// Answers a command that cannot be parsed.
pub(crate) fn refusal(bad: BadCommand) -> Reply {
    match bad {
        // Cause: The BDAT command is malformed. Remedy: Fix the client.
        BadCommand::Chunk => Reply::new(501, "5.5.4", "Syntax: BDAT octets [LAST]"),
        // Cause: The line is no SMTP command. Remedy: See `command=` in the mail log for what the
        // client sent.
        BadCommand::Unknown => Reply::new(500, "5.5.2", "Error: command not recognized"),
        // Cause: The command is malformed. Remedy: See `command=` in the mail log for what the
        // client sent.
        BadCommand::Syntax(why) => Reply::new(501, "5.5.4", &format!("Syntax: {why}")),
        // Cause: The address is not ASCII, and MAIL did not announce that. Remedy: Turn on SMTPUTF8
        // in the client, or use an ASCII address.
        BadCommand::Address(BadAddress::NotAscii) | BadCommand::Sender(BadAddress::NotAscii) => {
            Reply::new(553, "5.6.7", "Error: an address beyond ASCII takes SMTPUTF8 at MAIL")
        }
        // Cause: The recipient's address is malformed or too long. Remedy: Correct the address.
        BadCommand::Address(e) => Reply::new(501, "5.1.3", &format!("Error: {e}")),
        // Cause: The sender's address is malformed or too long. Remedy: Correct the address.
        BadCommand::Sender(e) => Reply::new(501, "5.1.7", &format!("Error: {e}")),
        // Cause: MAIL or RCPT has an unknown parameter. Remedy: Fix the client.
        BadCommand::UnknownParameter(name) => {
            let shown: String = name.chars().filter(|c| c.is_ascii_graphic()).take(40).collect();
            Reply::new(555, "5.5.4", &format!("Unsupported option: {shown}"))
        }
    }
}

/// Answers a command that is not valid in the session's state.
pub(crate) fn bad_sequence() -> Reply {
    // Cause: The command is not valid at this point of the session. Remedy: Look for an earlier
    // refusal that the client ignored.
    Reply::new(503, "5.5.1", "Error: bad sequence of commands")
}

/// Answers a command that comes before required TLS has begun (RFC 3207 §4).
pub(crate) fn tls_required() -> Reply {
    // Cause: The listener or `[smtp] tls_networks` requires TLS. Remedy: Turn on STARTTLS in the
    // client.
    Reply::new(530, "5.7.0", "Must issue a STARTTLS command first")
}

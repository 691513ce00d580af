//! Pure. Replies to rejected commands and recipients (RFC 5321 §4.2, RFC 3463).

use holdfast_core::smtp::address::{BadAddress, Mailbox};
use holdfast_core::smtp::command::BadCommand;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::maillog::address_for_log;

use super::policy::recipient_policy::RejectReason;

/// Answers a rejected recipient.
pub(crate) fn to_recipient(why: RejectReason, mailbox: &Mailbox) -> Reply {
    match why {
        RejectReason::Relaying => {
            Reply::new(550, "5.7.1", &format!("<{}>: Relay access denied", address_for_log(mailbox)))
        }
        RejectReason::OnlyBounces => only_bounces(),
        RejectReason::NoMailbox => {
            Reply::new(550, "5.1.1", &format!("<{}>: No such mailbox", address_for_log(mailbox)))
        }
        RejectReason::NoDomain => Reply::new(
            550,
            "5.1.3",
            &format!("<{}>: A recipient needs a full domain name", address_for_log(mailbox)),
        ),
        RejectReason::Blocked(why) => Reply::new(554, "5.7.1", &format!("Service unavailable; {why}")),
        RejectReason::Unencrypted => {
            let text = format!("<{}>: Must issue a STARTTLS command first", address_for_log(mailbox));
            Reply::new(530, "5.7.0", &text)
        }
        RejectReason::Greylisted => Reply::new(
            450,
            "4.7.1",
            &format!("<{}>: Greylisted, come again in some minutes", address_for_log(mailbox)),
        ),
        RejectReason::SenderBlocked => {
            Reply::filter_refusal(&format!("blocked sender for <{}>", address_for_log(mailbox)))
        }
        RejectReason::Suspended => Reply::new(
            450,
            "4.2.1",
            &format!("<{}>: Mail for this domain is suspended", address_for_log(mailbox)),
        ),
        RejectReason::Unverified | RejectReason::NotAsked => Reply::new(
            451,
            "4.4.3",
            &format!("<{}>: The mailbox cannot be verified now, try again later", address_for_log(mailbox)),
        ),
        RejectReason::FilterAway => filter_away(),
        RejectReason::Full => Reply::new(452, "4.3.1", "Error: no room, try again later"),
        RejectReason::RoutesIncomplete => {
            Reply::new(451, "4.3.0", &format!("<{}>: Temporary lookup failure", address_for_log(mailbox)))
        }
    }
}

/// Defers mail that the filter cannot judge now.
pub(super) fn filter_away() -> Reply {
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
    Reply::new(550, "5.7.1", "Error: this address takes only bounces")
}

/// True if `reply` only repeats that the recipients were rejected.
pub(super) fn repeats_rejection(reply: &Reply) -> bool {
    [false, true].map(all_rejected).contains(reply)
}

fn all_rejected(is_temporary: bool) -> Reply {
    if !is_temporary {
        Reply::new(554, "5.5.1", "Error: no valid recipients")
    } else {
        Reply::new(451, "4.3.0", "Error: no valid recipients, try again later")
    }
}

/// Answers parameters of extensions that are not offered (RFC 5321 §4.1.1.11).
pub(crate) fn not_offered(parameters: &str) -> Reply {
    Reply::new(555, "5.5.4", &format!("Unsupported option: {parameters} are not offered"))
}

/// Answers a malformed EHLO or HELO, without an enhanced status code (RFC 2034 §4).
pub(crate) fn bad_helo() -> Reply {
    Reply::plain(501, vec!["Syntax: a host name or an address in brackets is required".into()])
}

/// Answers a command that cannot be parsed.
pub(crate) fn refusal(bad: BadCommand) -> Reply {
    match bad {
        BadCommand::Chunk => Reply::new(501, "5.5.4", "Syntax: BDAT octets [LAST]"),
        BadCommand::Unknown => Reply::new(500, "5.5.2", "Error: command not recognized"),
        BadCommand::Syntax(why) => Reply::new(501, "5.5.4", &format!("Syntax: {why}")),
        BadCommand::Address(BadAddress::NotAscii) | BadCommand::Sender(BadAddress::NotAscii) => {
            Reply::new(553, "5.6.7", "Error: an address beyond ASCII takes SMTPUTF8 at MAIL")
        }
        BadCommand::Address(e) => Reply::new(501, "5.1.3", &format!("Error: {e}")),
        BadCommand::Sender(e) => Reply::new(501, "5.1.7", &format!("Error: {e}")),
        BadCommand::UnknownParameter(name) => {
            let shown: String = name.chars().filter(|c| c.is_ascii_graphic()).take(40).collect();
            Reply::new(555, "5.5.4", &format!("Unsupported option: {shown}"))
        }
    }
}

/// Answers a command that is not valid in the session's state.
pub(crate) fn bad_sequence() -> Reply {
    Reply::new(503, "5.5.1", "Error: bad sequence of commands")
}

/// Answers a command that comes before required TLS has begun (RFC 3207 §4).
pub(crate) fn tls_required() -> Reply {
    Reply::new(530, "5.7.0", "Must issue a STARTTLS command first")
}

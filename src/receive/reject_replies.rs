//! Pure. What a client is told of what is not taken (RFC 5321 §4.2, RFC 3463).

use super::policy::recipient_policy::RejectReason;
use crate::maillog::address_for_log;
use crate::smtp::address::{BadAddress, Mailbox};
use crate::smtp::command::BadCommand;
use crate::smtp::reply::Reply;

/// To a recipient that is not taken.
pub(crate) fn to_recipient(why: RejectReason, mailbox: &Mailbox) -> Reply {
    match why {
        RejectReason::Relaying => {
            Reply::new(550, "5.7.1", &format!("<{}>: Relay access denied", address_for_log(mailbox)))
        }
        RejectReason::NoMailbox => {
            Reply::new(550, "5.1.1", &format!("<{}>: No such mailbox", address_for_log(mailbox)))
        }
        RejectReason::Blocked(why) => Reply::new(554, "5.7.1", &format!("Service unavailable; {why}")),
        RejectReason::Greylisted => Reply::new(
            450,
            "4.7.1",
            &format!("<{}>: Greylisted, come again in some minutes", address_for_log(mailbox)),
        ),
        RejectReason::Full => Reply::new(452, "4.3.1", "Error: no room, try again later"),
        RejectReason::RoutesIncomplete => {
            Reply::new(451, "4.3.0", &format!("<{}>: Temporary lookup failure", address_for_log(mailbox)))
        }
    }
}

/// To data for nobody.
pub(crate) fn no_valid_recipients(why: &RejectReason) -> Reply {
    match why.is_temporary() {
        false => Reply::new(554, "5.5.1", "Error: no valid recipients"),
        true => Reply::new(451, "4.3.0", "Error: no valid recipients, try again later"),
    }
}

/// To parameters of extensions that are not offered now (RFC 5321 §4.1.1.11).
pub(crate) fn not_offered(parameters: &str) -> Reply {
    Reply::new(555, "5.5.4", &format!("Unsupported option: {parameters} are not offered"))
}

/// To an EHLO or HELO that names nobody: without an enhanced status code (RFC 2034 §4).
pub(crate) fn no_greeting() -> Reply {
    Reply::plain(501, vec!["Syntax: a host name or an address in brackets is required".into()])
}

/// To a command that cannot be taken.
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

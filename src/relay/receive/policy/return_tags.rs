//! Pure. Recognises the return addresses that a customer's server makes up for its outgoing mail.
//!
//! No mailbox list has them, but bounces are sent to them. Only the customer's server can verify a
//! tag, so the address is relayed unchanged.
//!
//! | local part | scheme | is accepted |
//! | --- | --- | --- |
//! | `prvs=TAG=ann`, `prvs=ann/TAG`, `prvs=ann=TAG`, `msprvs1=TAG=ann` | BATV | if `ann` is |
//! | `btv1==TAG==ann` | Barracuda | if `ann` is |
//! | `SRS0=...`, `SRS1=...`, also with `+` or `-` | SRS | from the null sender |
//! | `bounces+SRS=...` | Microsoft's SRS | from the null sender |

use holdfast_core::queue::tables::mailboxes::{MailboxLookup, address, name};
use holdfast_core::smtp::address::{Mailbox, ReversePath};
use holdfast_tenancy::import::tags;

/// Looks up `mailbox` with `lookup`, and if it is missing, the mailbox within its tags.
pub(super) fn look_up(
    sender: &ReversePath,
    mailbox: &Mailbox,
    lookup: impl Fn(&Mailbox) -> MailboxLookup,
) -> MailboxLookup {
    let listing = lookup(mailbox);
    if listing != MailboxLookup::Missing {
        return listing;
    }
    let is_listed = |name: &str| {
        Mailbox::parse_international(&address(name, mailbox.domain()))
            .is_ok_and(|inner| lookup(&inner) == MailboxLookup::Found)
    };
    let tagged = name(mailbox.local());
    let mut layers = tags::layers(&tagged);
    let is_known = |name: &str| sender.0.is_none() && is_srs(name) || name != tagged && is_listed(name);
    if layers.any(is_known) { MailboxLookup::Found } else { MailboxLookup::Missing }
}

/// True for the sender of a forwarded mail. It names a mailbox of another domain, not one of the list.
fn is_srs(name: &str) -> bool {
    let rest = name.strip_prefix("srs0").or(name.strip_prefix("srs1"));
    rest.is_some_and(|rest| rest.starts_with(['=', '+', '-']) && rest.contains('=')) || name.contains("+srs=")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_opens_no_mailbox_but_the_one_within_it() {
        let is_found = |from: Option<&str>, local: &str| {
            let sender = ReversePath(from.map(|from| Mailbox::parse(from).unwrap()));
            let list = |to: &Mailbox| {
                if ["ann", "a=b", "front desk"].contains(&&*name(to.local())) {
                    MailboxLookup::Found
                } else {
                    MailboxLookup::Missing
                }
            };
            let to = Mailbox::parse(&format!("{local}@d.example")).unwrap();
            look_up(&sender, &to, list) == MailboxLookup::Found
        };
        for (local, as_bounce, as_mail) in [
            ("prvs=0123a4b5c6=ann", true, true),
            ("PRVS=0123A4B5C6=Ann", true, true),
            ("prvs=0123a4b5c6=a=b", true, true),
            ("\"prvs=0123a4b5c6=front desk\"", true, true),
            ("prvs=ann/0123a4b5c6", true, true),
            ("prvs=ann=0123a4b5c6", true, true),
            ("msprvs1=19000xYz=ann", true, true),
            ("btv1==8841f0c2d7e==ann", true, true),
            ("btv1==8841f0c2d7e==prvs=0123a4b5c6=ann", true, true),
            ("SRS0=Hh4x=TT=e.example=eve", true, false),
            ("srs0+Hh4x=TT=e.example=eve", true, false),
            ("SRS1=Kk2p=f.example==Hh4x=TT=e.example=eve", true, false),
            ("prvs=0123a4b5c6=SRS0=Hh4x=TT=e.example=eve", true, false),
            ("bounces+SRS=Hh4x=TT", true, false),
            ("prvs=0123a4b5c6=eve", false, false),
            ("prvs=0123a4b5c6=", false, false),
            ("prvs=ann", false, false),
            ("prvs=1=prvs=2=prvs=3=prvs=4=ann", false, false),
            ("btv1==8841f0c2d7e==eve", false, false),
            ("other=1=ann", false, false),
            ("SRS2=Hh4x=TT=e.example=ann", false, false),
            ("srs0-team", false, false),
        ] {
            let found = (is_found(None, local), is_found(Some("x@e.example"), local));
            assert_eq!(found, (as_bounce, as_mail), "{local}");
        }
    }
}

//! Pure. The rules for domain aliases, and for the other settings that name a domain or an address.
//!
//! The route table keeps an alias's settings equal to those of its main domain.

use holdfast_core::queue::settings::RecipientCheck;
use holdfast_core::queue::tables::mailboxes::{address, name};
use holdfast_core::queue::{DomainSettings, Queue};
use holdfast_core::smtp::address::Mailbox;

use super::error::{ServiceError, ServiceResult, sentence};
use super::pasted;
use crate::import::address::{domain, shown};

/// A setting's name, and its fault with the remedy.
pub type Fault = (&'static str, String);

/// Brings `alias_of` and `control_address` into their stored form, and checks them.
pub fn normalize(settings: &mut DomainSettings) -> Result<(), Fault> {
    let given = |typed: &mut Option<String>| typed.take().filter(|it| !it.trim().is_empty());
    if let Some(typed) = given(&mut settings.alias_of) {
        settings.alias_of = Some(domain(&typed).map_err(|why| ("alias_of", why.to_string()))?);
    }
    let fault = |text: String| Err(("control_address", text));
    let Some(typed) = given(&mut settings.control_address) else {
        return match settings.recipient_check {
            RecipientCheck::List => Ok(()),
            _ => fault("asking the server needs a control address: name one that always exists".into()),
        };
    };
    let Ok(control) = Mailbox::parse_international(&pasted::address(&typed)) else {
        return fault(format!("{} is no address; write it like info@example.org", shown(&typed)));
    };
    if name(control.local()) == "postmaster" {
        return fault(
            "servers take mail for postmaster even while they refuse all else; name another address".into(),
        );
    }
    settings.control_address = Some(address(&name(control.local()), control.domain()));
    Ok(())
}

/// Checks that the control address belongs to the route `name`.
pub fn check_control(name: &str, settings: &DomainSettings) -> Result<(), Fault> {
    let Some(control) = settings.control_address.as_ref().filter(|_| settings.alias_of.is_none()) else {
        return Ok(());
    };
    let ending = if name.starts_with('.') { name.into() } else { format!("@{name}") };
    let fault = || ("control_address", format!("the control address must be one of {name}"));
    control.ends_with(&ending).ok_or_else(fault)
}

/// Returns the settings with which `name` follows `main`, whose own are `of_main`.
///
/// `has_aliases` says whether any domain follows `name`.
pub fn following(
    name: &str,
    has_aliases: bool,
    main: &str,
    of_main: Option<&DomainSettings>,
) -> Result<DomainSettings, String> {
    Err(match of_main {
        _ if name == main => "a domain cannot be its own alias".into(),
        _ if name.starts_with(['.', '*']) => "only a single domain can be an alias".into(),
        _ if has_aliases => format!("other domains are aliases of {name}; make them aliases of {main} first"),
        Some(DomainSettings { alias_of: Some(further), .. }) => {
            format!("the domain {main} is itself an alias; choose {further}")
        }
        Some(settings) if !settings.hosts.is_empty() => return Ok(settings.for_alias_of(main)),
        _ => format!("the domain {main} has no destination server to follow; name its mail server first"),
    })
}

/// Moves the control address of a former alias into its own domain `name`.
pub fn detach(name: &str, settings: &mut DomainSettings) {
    let local = settings.control_address.as_ref().and_then(|it| it.rsplit_once('@'));
    settings.control_address = local.map(|(local, _)| format!("{local}@{name}"));
}

/// Returns the reason why a change to the domain `name` must be made elsewhere, if it is an alias.
pub fn why_fixed(queue: &Queue, name: &str) -> Option<String> {
    let main = queue.alias_of(name)?;
    Some(format!("the domain {name} is an alias of {main}; make the change there, or end the alias first"))
}

/// Returns the reason why the domain `name` must stay, if it has aliases.
pub fn why_needed(queue: &Queue, name: &str) -> Option<String> {
    let first = queue.aliases_of(name).into_iter().next()?;
    Some(format!("the domain {first} is an alias of {name}; remove it or end the alias first"))
}

/// Refuses if the domain `name` is an alias.
pub fn require_own(queue: &Queue, name: &str) -> ServiceResult<()> {
    why_fixed(queue, name).map_or(Ok(()), |why| Err(ServiceError::Refused(sentence(&why))))
}

/// Refuses if the domain `name` has aliases.
pub fn require_unfollowed(queue: &Queue, name: &str) -> ServiceResult<()> {
    why_needed(queue, name).map_or(Ok(()), |why| Err(ServiceError::Refused(sentence(&why))))
}

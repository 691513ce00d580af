//! Pure. Checks of names, domains and addresses that people type. Each returns the stored form.

use holdfast_core::queue::drill_domain;
use holdfast_core::smtp::address::{Mailbox, is_host_name};

use super::error::{ServiceError, ServiceResult};
use super::pasted;

/// Most characters in the name of a customer, person or key.
pub const NAME_CHARS_MAX: usize = 100;

/// True for characters that break a line or reverse the text around them.
pub fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Checks a name: one line of text that is not empty.
pub fn name(field: &str, typed: &str) -> ServiceResult<String> {
    let name = typed.trim();
    let fault = match name.chars().count() {
        0 => "Enter a name.".into(),
        chars if chars > NAME_CHARS_MAX => format!("Shorten the name to {NAME_CHARS_MAX} characters."),
        _ if name.contains(is_unprintable) => {
            "Write the name on one line, without control characters.".into()
        }
        _ => return Ok(name.into()),
    };
    Err(ServiceError::invalid(field, fault))
}

/// Checks a domain. Returns it in lower case, with A-labels and without a final dot.
pub fn domain(field: &str, typed: &str) -> ServiceResult<String> {
    let typed = typed.trim();
    let name = idna::domain_to_ascii(typed.strip_suffix('.').unwrap_or(typed)).unwrap_or_default();
    let has_top_level = name.rsplit_once('.').is_some_and(|(_, top)| top.contains(char::is_alphabetic));
    let fault = if typed.contains('@') {
        "Enter only the part after the @, such as example.com."
    } else if !has_top_level || !is_host_name(&name) || Mailbox::parse(&format!("postmaster@{name}")).is_err()
    {
        "Enter a domain such as example.com: letters, digits and hyphens, with single dots between the parts."
    } else if drill_domain::is_reserved(&name) {
        "This domain is reserved. Enter a domain of your own."
    } else {
        return Ok(name);
    };
    Err(ServiceError::invalid(field, fault))
}

/// Checks the address of a person. Returns it in lower case, with A-labels.
pub fn address(field: &str, typed: &str) -> ServiceResult<String> {
    let is_plain = |mailbox: &Mailbox| mailbox.is_ascii() && !mailbox.local().starts_with('"');
    match Mailbox::parse_international(&pasted::address(typed)) {
        Ok(mailbox) if is_plain(&mailbox) && domain(field, mailbox.domain()).is_ok() => {
            Ok(mailbox.to_string().to_ascii_lowercase())
        }
        _ => Err(ServiceError::invalid(field, "Enter one email address, such as it@example.com.")),
    }
}

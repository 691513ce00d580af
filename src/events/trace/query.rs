//! Pure. The subject of a search, as operators and customers type it.

use holdfast_core::queue::MessageId;
use holdfast_core::queue::quarantine::ItemId;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::import::address::trim;
use holdfast_tenancy::pasted;
use holdfast_tenancy::pasted_list::Pasted;
use holdfast_tenancy::sending::srs;
use memchr::memmem;

use crate::mail_event::{MailEvent, unbracket};

/// Longest query.
const QUERY_BYTES_MAX: usize = 1000;
/// Characters that people put around a query.
const AROUND: &str = "\"'`“”„‘’‚«»‹›()*";

/// The subject of a search. Its text is in lower case, and spelt as the journal spells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// A queue id.
    Id(MessageId),
    /// The spellings of an address or Message-ID. The two cannot be told apart.
    Names(Vec<String>),
    /// A domain with its subdomains. A local part such as `ann.lee` looks the same, and matches too.
    Domain(String),
    /// The spellings of a Message-ID, or of a part of an address. One with a dot or an `@` must
    /// begin where a word does, so that `ann@` does not find `joann@`.
    Parts(Vec<String>),
}

impl Query {
    /// Parses a queue id, a Message-ID, an address or a domain.
    ///
    /// # Errors
    /// A description of the expected forms.
    pub fn parse(text: &str) -> Result<Query, String> {
        let text = text.trim();
        if let Some(id) = MessageId::parse(text).or(ItemId::parse(text).map(|item| item.message)) {
            return Ok(Query::Id(id));
        }
        let bare = text.trim_start_matches(['*', '@']);
        if let Ok(mailbox) = Mailbox::parse_international(&format!("x@{bare}"))
            && bare.contains('.')
        {
            return Ok(Query::Domain(mailbox.domain().into()));
        }
        let name = unbracket(text);
        let mailbox = Mailbox::parse_international(name).ok();
        let has_parts =
            name.split_once('@').is_some_and(|(left, right)| !left.is_empty() && !right.is_empty());
        let is_word =
            (1..=QUERY_BYTES_MAX).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_graphic());
        if mailbox.is_none() && !(is_word && (has_parts || name != text)) {
            return Err("expected a queue id of 16 characters, a <Message-ID>, an address or a domain".into());
        }
        let mut names = vec![spelling(name)];
        names.extend(mailbox.map(|mailbox| spelling(&mailbox.to_string())));
        names.dedup();
        Ok(Query::Names(names))
    }

    /// As [`Query::parse`], for customers: also takes what people paste, and parts of addresses.
    pub fn parse_leniently(text: &str) -> Option<Query> {
        let text = trim(text).trim_end_matches([',', ';']);
        let text = text.rfind('<').map(|at| &text[at..]).filter(|it| it.ends_with('>')).unwrap_or(text);
        let name = pasted::name(text);
        let name = if name.contains("\"@") { &name } else { name.trim_matches(|c| AROUND.contains(c)) };
        let is_part = (1..=QUERY_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_whitespace);
        Some(match Query::parse(name) {
            Ok(Query::Id(id)) => Query::Id(id),
            Ok(Query::Names(names)) => Query::Parts(names),
            Ok(Query::Domain(domain)) => Query::Parts(vec![domain]),
            _ if is_part => Query::Parts(vec![spelling(name)]),
            // One address among words, as in a line that a mail program quotes.
            _ => match &Pasted::of(text).entries[..] {
                [one] if one.contains('@') && one.len() < text.len() && text.len() <= QUERY_BYTES_MAX => {
                    Query::parse_leniently(one)?
                }
                _ => return None,
            },
        })
    }

    /// Lists words in lower case, of which each match contains one.
    pub fn words(&self) -> Vec<String> {
        match self {
            Query::Id(id) => vec![id.to_string().to_ascii_lowercase()],
            Query::Names(names) => names.clone(),
            Query::Domain(name) => vec![name.clone()],
            Query::Parts(parts) => {
                let locals =
                    parts.iter().filter_map(|part| part.rsplit_once('@')).filter(|it| !it.0.is_empty());
                let within =
                    locals.flat_map(|(local, domain)| [format!("{local}+"), format!("{domain}={local}")]);
                parts.iter().cloned().chain(within).collect()
            }
        }
    }

    /// False if no record of `batch` can match.
    pub fn may_match(&self, batch: &str) -> bool {
        if let Query::Id(id) = self {
            return contains(batch, &id.to_string());
        }
        let batch = batch.to_ascii_lowercase();
        self.words().iter().any(|word| contains(&batch, word))
    }

    /// True if a sender or recipient, as the journal spells it, matches.
    pub fn matches_address(&self, address: &str) -> bool {
        match self {
            Query::Id(_) => false,
            Query::Names(names) => names.iter().any(|name| name.eq_ignore_ascii_case(address)),
            Query::Parts(parts) => {
                let address = address.to_ascii_lowercase();
                let base = address
                    .rsplit_once('@')
                    .and_then(|(local, domain)| Some(format!("{}@{domain}", local.split_once('+')?.0)));
                let forms = [base, srs::split(&address).map(|it| it.2), Some(address)];
                forms.iter().flatten().any(|form| parts.iter().any(|part| has_part(form, part)))
            }
            Query::Domain(name) => {
                let address = address.to_ascii_lowercase();
                let above = address.strip_suffix(name).is_some_and(|rest| rest.ends_with(['@', '.']));
                above || address.strip_prefix(name).is_some_and(|rest| rest.starts_with('@'))
            }
        }
    }

    /// True if a message matches for all its recipients: by its id, its sender or its Message-ID.
    pub fn matches_message(&self, id: Option<MessageId>, sender: Option<&str>, header: Option<&str>) -> bool {
        match self {
            Query::Id(wanted) => id == Some(*wanted),
            Query::Names(names) | Query::Parts(names)
                if header.is_some_and(|it| names.contains(&unbracket(it).to_ascii_lowercase())) =>
            {
                true
            }
            _ => sender.is_some_and(|sender| self.matches_address(sender)),
        }
    }

    /// True if `event` shows that its message matches for all recipients.
    pub(super) fn matches_message_of(&self, event: &MailEvent<'_>) -> bool {
        match (self, event) {
            // The filter's refusal tells the sender an id.
            (Query::Id(id), MailEvent::RefusedRecipient { text, .. }) => contains(text, &id.to_string()),
            _ => {
                let sender = event.sender().map(|sender| sender.to_string());
                self.matches_message(event.message(), sender.as_deref(), event.message_id())
                    || event.author().is_some_and(|it| self.matches_address(it))
            }
        }
    }

    /// True if `event` matches in any way.
    pub(super) fn matches(&self, event: &MailEvent<'_>) -> bool {
        self.matches_message_of(event)
            || event.recipients().iter().any(|to| self.matches_address(&to.to_string()))
    }
}

fn has_part(address: &str, part: &str) -> bool {
    let needs_start = part.contains(['@', '.']) && part.starts_with(char::is_alphanumeric);
    address.match_indices(part).any(|(at, _)| !needs_start || !address[..at].ends_with(char::is_alphanumeric))
}

/// Returns `name` in lower case, with the characters replaced that the mail log replaces.
fn spelling(name: &str) -> String {
    name.to_ascii_lowercase().replace(|c: char| c.is_whitespace() || "<>()".contains(c), "?")
}

pub(super) fn contains(batch: &str, word: &str) -> bool {
    memmem::find(batch.as_bytes(), word.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_found_as_people_type_it() {
        for (typed, matches) in [
            (" ANN.lee@Mail.Far.example ", true),
            ("Lee, Ann <ann.lee@mail.far.example>", true),
            ("far.example", true),
            ("@mail.far.example", true),
            ("*@far.example", true),
            ("ann.lee", true),
            ("lee", true),
            ("ar.example", false),
            ("ee@mail.far.example", false),
            ("lee@", true),
            ("ann.l", true),
            ("mail.far", true),
            ("ann.lee@mail", true),
            ("“lee”", true),
            ("„lee@mail.far.example“", true),
            ("«ann.lee@»", true),
            ("(ann.lee@mail.far.example)", true),
            ("From: Ann Lee [mailto:ann.lee@mail.far.example]", true),
            ("'ann.lee@mail.far.example';", true),
            ("MAILTO:ann.lee@mail.far.example?subject=Hi", true),
        ] {
            let query = Query::parse_leniently(typed).unwrap();
            for address in ["Ann.Lee@mail.far.example", "ann.lee+xray@mail.far.example"] {
                assert_eq!(query.matches_address(address), matches, "{typed}");
                assert!(!matches || query.may_match(&format!("to=<{address}>")), "{typed}");
            }
        }
        assert_eq!(Query::parse("bücher.example"), Ok(Query::Domain("xn--bcher-kva.example".into())));
        assert!(Query::parse("lee").is_err() && Query::parse_leniently("two words").is_none());
    }
}

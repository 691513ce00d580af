//! Judges a whole record. A check ends at its first match, and so misses the faults behind it.

use super::evaluation::{LOOKUPS_MAX, MAIL_HOSTS_MAX, VOID_LOOKUPS_MAX};
use super::macros::Template;
use super::record::{self, Mechanism};
use crate::resolver::Resolver;
use crate::verdict::Verdict;

/// Counts the lookups for a client that no term matches. Names with macros are not followed.
///
/// # Errors
/// `PermError` beyond [`LOOKUPS_MAX`], if a record is missing or malformed, or if too many names
/// lead nowhere, or one to too many MX hosts. Else `TempError`.
pub async fn count_lookups(resolver: &dyn Resolver, domain: &str) -> Result<usize, Verdict> {
    let mut unread = vec![domain.to_owned()];
    let mut lookups = 0;
    let mut void = 0;
    while let Some(name) = unread.pop() {
        let mut texts = resolver.texts(&name).await.or(Err(Verdict::TempError))?;
        texts.retain(|text| record::is_spf(text));
        let [text] = &texts[..] else { return Err(Verdict::PermError) };
        let record = record::parse(text).ok_or(Verdict::PermError)?;
        let terms = record.directives.into_iter().map(|(_, mechanism)| mechanism);
        let fixed = |target: Option<Template<'_>>| target.map_or(Some(name.clone()), |it| it.fixed_name());
        for term in terms.chain(record.redirect.map(Mechanism::Include)) {
            let (host, is_mx) = match term {
                Mechanism::All => break,
                Mechanism::Network(..) => continue,
                Mechanism::Include(target) => {
                    unread.extend(target.fixed_name());
                    (None, false)
                }
                Mechanism::A(target, _) => (fixed(target), false),
                Mechanism::Mx(target, _) => (fixed(target), true),
                Mechanism::Exists(target) => (target.fixed_name(), false),
                Mechanism::Ptr(_) => (None, false),
            };
            let found = match host {
                Some(host) if is_mx => resolver.mail_hosts(&host).await.map(|it| it.len()),
                Some(host) => resolver.addresses(&host, false).await.map(|it| it.len()),
                None => Ok(1),
            };
            let found = found.or(Err(Verdict::TempError))?;
            lookups += 1;
            void += usize::from(found == 0);
            if lookups > LOOKUPS_MAX || void > VOID_LOOKUPS_MAX || is_mx && found > MAIL_HOSTS_MAX {
                return Err(Verdict::PermError);
            }
        }
    }
    Ok(lookups)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::zone::{Zone, finish};

    #[test]
    fn terms_count_up_to_the_end_of_the_record() {
        for (terms, expected) in [
            ("ip4:0.0.0.0/0 include:b.example mx -all a redirect=b.example", Ok(5)),
            ("include:%{i}.c.example redirect=B.example.", Ok(5)),
            ("include:b.example include:b.example a mx", Ok(10)),
            ("include:b.example include:b.example a mx ptr", Err(Verdict::PermError)),
            ("include:a.example", Err(Verdict::PermError)),
            ("a:gone.example mx exists:gone.example", Err(Verdict::PermError)),
            ("ip4:0.0.0.0/0 include:gone.example", Err(Verdict::PermError)),
            ("ip4:0.0.0.0/0 mx:large.example", Err(Verdict::PermError)),
        ] {
            let mut zone = Zone::default()
                .with_text("a.example", &format!("v=spf1 {terms}"))
                .with_text("b.example", "v=spf1 ptr ptr exists:%{i}.b.example ~all");
            zone.mail_hosts
                .insert("large.example".into(), Vec::from_iter((0..11).map(|n| format!("{n}.example"))));
            assert_eq!(finish(count_lookups(&zone, "a.example")), expected, "{terms}");
        }
    }
}

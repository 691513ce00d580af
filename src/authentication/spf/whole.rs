//! Judges a whole record. A check ends at its first match, and so misses the faults behind it.

use super::evaluation::LOOKUPS_MAX;
use super::record::{self, Mechanism};
use crate::resolver::Resolver;
use crate::verdict::Verdict;

/// Counts the lookups for a client that no term matches. Names with macros are not followed.
///
/// # Errors
/// `PermError` beyond [`LOOKUPS_MAX`], or if a record is missing or malformed. Else `TempError`.
pub async fn count_lookups(resolver: &dyn Resolver, domain: &str) -> Result<usize, Verdict> {
    let (mut unread, mut lookups) = (vec![domain.to_owned()], 0);
    while let Some(name) = unread.pop() {
        let mut texts = resolver.texts(&name).await.or(Err(Verdict::TempError))?;
        texts.retain(|text| record::is_spf(text));
        let [text] = &texts[..] else { return Err(Verdict::PermError) };
        let record = record::parse(text).ok_or(Verdict::PermError)?;
        let terms = record.directives.into_iter().map(|(_, mechanism)| mechanism);
        for term in terms.chain(record.redirect.map(Mechanism::Include)) {
            match term {
                Mechanism::All => break,
                Mechanism::Network(..) => continue,
                Mechanism::Include(target) => unread.extend(target.fixed_name()),
                Mechanism::A(..) | Mechanism::Mx(..) | Mechanism::Ptr(_) | Mechanism::Exists(_) => {}
            }
            lookups += 1;
        }
        if lookups > LOOKUPS_MAX {
            return Err(Verdict::PermError);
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
            ("ip4:0.0.0.0/0 include:gone.example", Err(Verdict::PermError)),
        ] {
            let zone = Zone::default()
                .with_text("a.example", &format!("v=spf1 {terms}"))
                .with_text("b.example", "v=spf1 a mx exists:%{i}.b.example ~all");
            assert_eq!(finish(count_lookups(&zone, "a.example")), expected, "{terms}");
        }
    }
}

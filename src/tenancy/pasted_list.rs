//! Pure. Cuts a pasted list into addresses, domains and networks, and names the rest.

use std::collections::BTreeSet;

use crate::import::address::trim;
use crate::import::verdict::Verdict;

/// Most left-out texts that a warning names.
const NAMED_MAX: usize = 5;
/// Characters that end an item of a list.
const SEPARATORS: [char; 8] = [',', ';', '\t', '>', '|', '，', '、', '；'];
/// Bullets and brackets that are no part of an address.
const AROUND: [char; 10] = ['•', '·', '◦', '▪', '–', '<', '[', ']', '«', '»'];

/// A pasted list.
#[derive(Debug, Default)]
pub struct Pasted {
    /// The entries, for the caller to parse. Mere words count as entries, so that the error names them.
    pub entries: Vec<String>,
    /// Headings, comments and other words.
    left_out: Vec<String>,
    /// The places of the entries that stand beside words or cells, and so may only describe an address.
    doubtful: BTreeSet<usize>,
    /// The lines with another verdict than the one that the list is pasted for.
    contrary: Vec<String>,
}

/// Splits at `separators`, except within quotes or parentheses that are closed again.
fn split<'t>(text: &'t str, separators: &[char]) -> Vec<&'t str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut closer = None;
    let last_parenthesis = text.rfind(')');
    // A quote right before a word opens the next name, and closes nothing.
    let is_closed =
        |rest: &str| rest.split_once('"').is_some_and(|(_, after)| !after.starts_with(char::is_alphanumeric));
    for (at, c) in text.char_indices() {
        match (closer, c) {
            (Some(end), _) => closer = closer.filter(|_| c != end),
            (None, '"') if is_closed(&text[at + 1..]) => closer = Some('"'),
            (None, '(') if Some(at) < last_parenthesis => closer = Some(')'),
            _ if separators.contains(&c) => {
                parts.push(&text[start..at + usize::from(c == '>')]);
                start = at + c.len_utf8();
            }
            _ => {}
        }
    }
    parts.into_iter().chain([&text[start..]]).map(trim).filter(|part| !part.is_empty()).collect()
}

/// True for a word that looks like a domain or an IP address, and not like a date or an abbreviation.
fn is_host(word: &str) -> bool {
    let word = word.trim_end_matches('.');
    let has_top_label =
        word.rsplit_once('.').is_some_and(|(_, top)| top.chars().filter(|c| c.is_alphabetic()).count() > 1);
    !word.starts_with('(')
        && (has_top_label
            || word.matches('.').count() == 3
            || word.contains("::")
            || word.matches(':').count() == 7)
}

/// Removes bullets, brackets and a final colon.
fn unwrap(word: &str) -> &str {
    // An address literal keeps its brackets, for the error to name.
    if !word.contains('@') || word.contains("@[") {
        return word.trim_start_matches(&AROUND[..5]);
    }
    word.trim_end_matches(':').trim_matches(AROUND)
}

/// Splits off a heading that begins a line, as in `Suppliers: a.example, b.example`.
fn split_heading(line: &str) -> (&str, &str) {
    let is_heading = |(heading, rest): &(&str, &str)| {
        let is_prefix = ["mailto", "smtp", "sip"].iter().any(|it| heading.to_ascii_lowercase().ends_with(it));
        let first = rest.split(SEPARATORS).next().unwrap_or(rest);
        heading.chars().all(|c| c.is_alphabetic() || c == ' ')
            && !is_prefix
            && !first.starts_with("//")
            && if rest.starts_with(' ') { first.split_whitespace().all(is_host) } else { first.contains('@') }
    };
    line.split_once(':').filter(is_heading).unwrap_or(("", line))
}

/// True for a line such as `x.example users`, but not for `x.example REJECT` or `x.example - spam`.
fn names_a_group(line: &str) -> bool {
    let is_word = |it: &str| it.chars().all(char::is_alphabetic) && it.contains(char::is_lowercase);
    line.split_once(' ').is_some_and(|(first, rest)| {
        first.starts_with(char::is_alphabetic)
            && !first.contains(['@', ':', ','])
            && is_host(first)
            && rest.split_whitespace().all(is_word)
    })
}

impl Pasted {
    /// Reads senders that are to get the verdict `wanted`. Leaves out each line that has another.
    ///
    /// A heading with a verdict, such as `Allowed senders:`, counts for the lines below it.
    pub fn for_verdict(text: &str, wanted: Verdict) -> Pasted {
        let mut kept = String::new();
        let mut contrary = Vec::new();
        let mut heading = None;
        for line in text.split(['\n', '\r']).map(trim).filter(|line| !line.is_empty()) {
            let own = Verdict::of_line(line);
            if !line.contains(['@', '.']) && !line.contains("::") {
                heading = own;
            } else if own.or(heading).is_some_and(|it| it != wanted) {
                contrary.push(line.to_owned());
                continue;
            }
            kept.extend([line, "\n"]);
        }
        let mut pasted = Pasted { contrary, ..Pasted::of(&kept) };
        // A heading that is left alone is no entry.
        if !pasted.contrary.is_empty() && !kept.contains(['@', '.']) && !kept.contains("::") {
            pasted.entries.clear();
        }
        pasted.left_out.retain(|it| it.contains(' ') || Verdict::of_line(it) != Some(wanted));
        pasted
    }

    /// Names the lines that have another verdict, if there are any.
    pub fn contradiction(&self) -> Option<String> {
        let named = named(Vec::from_iter(&self.contrary));
        let remedy = "To add them, paste the addresses alone.";
        named.map(|it| format!("We left out these lines, because they say otherwise: {it}. {remedy}"))
    }

    /// Reads `text`.
    pub fn of(text: &str) -> Pasted {
        let mut pasted = Pasted::default();
        let mut lines = text.split(['\n', '\r']).map(trim).filter(|line| !line.is_empty()).peekable();
        while let Some(line) = lines.next() {
            let is_remark = line.starts_with("//")
                || names_a_group(line) && lines.peek().is_some_and(|next| next.contains('@'))
                || line.starts_with('#') && (line.contains(' ') || !line.contains('@'))
                || line.ends_with(':') && !line.ends_with("::");
            let comment = [" # ", "\t#", " //"].iter().filter_map(|it| line.find(it)).min();
            let (list, remark) = line.split_at(if is_remark { 0 } else { comment.unwrap_or(line.len()) });
            let (heading, list) = split_heading(list);
            let earlier = pasted.entries.len();
            pasted.leave_out(heading);
            pasted.add_all(list);
            pasted.leave_out(remark);
            if list.contains('\t') {
                pasted.doubtful.extend(earlier..pasted.entries.len());
            }
        }
        pasted.leave_out_descriptions();
        if pasted.entries.is_empty() && !pasted.left_out.iter().any(|it| it.contains(['@', '.'])) {
            pasted.entries = std::mem::take(&mut pasted.left_out);
        }
        pasted
    }

    fn leave_out(&mut self, text: &str) {
        self.left_out.extend(text.contains(char::is_alphanumeric).then(|| trim(text).into()));
    }

    /// Leaves out a domain that only describes listed addresses, as in a spreadsheet's column of domains.
    fn leave_out_descriptions(&mut self) {
        let entries = std::mem::take(&mut self.entries);
        let addresses = entries.iter().filter_map(|it| it.rsplit_once('@')).filter(|it| !it.0.is_empty());
        let domains = BTreeSet::from_iter(addresses.map(|(_, domain)| domain.to_lowercase()));
        for (at, entry) in entries.into_iter().enumerate() {
            let describes = self.doubtful.contains(&at) && domains.contains(&entry.to_lowercase());
            if describes { &mut self.left_out } else { &mut self.entries }.push(entry);
        }
    }

    fn add_all(&mut self, list: &str) {
        let items = split(list, &SEPARATORS);
        for (at, item) in items.iter().enumerate() {
            self.add(
                item,
                items.get(at + 1).is_some_and(|next| next.ends_with('>') && !next.starts_with(['<', '"'])),
            );
        }
    }

    /// Reads the text between two separators. It `may_be_name` as in `Shop.com, Inc. <a@shop.com>`.
    fn add(&mut self, item: &str, may_be_name: bool) {
        // A spreadsheet puts quotes around a cell that has separators.
        if let Some(cell) =
            item.strip_prefix('"').and_then(|it| it.strip_suffix('"')).filter(|it| !it.contains('"'))
        {
            return self.add_all(cell);
        }
        let (text, in_angle) = match item.strip_suffix('>').and_then(|it| it.rsplit_once('<')) {
            Some((name, address)) => (name, Some(trim(address))),
            None => (item, None),
        };
        let mut others = Vec::new();
        let mut follows_word = false;
        let earlier = self.entries.len();
        let is_sentence = text
            .split_whitespace()
            .any(|it| it.contains(char::is_alphabetic) && !it.contains('@') && !is_host(it));
        for word in split(text, &[' ', '\u{a0}']).into_iter().filter(|it| it.contains(char::is_alphanumeric))
        {
            let word = unwrap(word);
            let is_repeated =
                in_angle.is_some_and(|it| word.trim_matches(['\'', '"']).eq_ignore_ascii_case(it));
            let is_name = in_angle.is_some() && word.ends_with('"');
            // A domain in a sentence or in a name is not meant, and blocking it would refuse much mail.
            let is_first = !follows_word
                && in_angle.is_none()
                && !((may_be_name || is_sentence) && word.starts_with(char::is_uppercase))
                && !(is_sentence && self.entries.len() > earlier);
            match word.trim_start_matches('@').contains('@') && !word.starts_with('(')
                || is_first && is_host(word)
            {
                _ if is_repeated || is_name && !word.contains('@') => {}
                true if !is_name => self.entries.push(word.into()),
                _ => {
                    follows_word |= word.contains(char::is_alphabetic);
                    others.push(word);
                }
            }
        }
        if is_sentence {
            self.doubtful.extend(earlier..self.entries.len());
        }
        if in_angle.is_none() || others.iter().any(|word| is_host(word) || word.contains('@')) {
            self.leave_out(&others.join(" "));
        }
        self.entries.extend(in_angle.map(String::from));
    }

    /// Names what was left out, if anything was.
    pub fn warning(&self) -> Option<String> {
        let mut texts = Vec::from_iter(&self.left_out);
        // Possible addresses must be among the named ones.
        if texts.len() > NAMED_MAX {
            texts.sort_by_key(|text| (!text.contains('@'), !text.contains('.')));
        }
        let left_out = named(texts).map(|it| format!("We left out this text: {it}."));
        self.contradiction().into_iter().chain(left_out).reduce(|first, second| first + " " + &second)
    }
}

/// Quotes the first few of `texts`.
fn named(texts: Vec<&String>) -> Option<String> {
    let mut named = Vec::from_iter(texts.iter().take(NAMED_MAX).map(|text| format!("\"{text:.60}\"")));
    named.extend((texts.len() > NAMED_MAX).then(|| format!("and {} more", texts.len() - NAMED_MAX)));
    (!named.is_empty()).then(|| named.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_is_taken_or_named() {
        for (text, entries, left_out) in [
            ("a@x.org, Night Ward <b@x.org>; c@x.org", "a@x.org|b@x.org|c@x.org", ""),
            ("a@x.org B <b@x.org> c@x.org y.org", "a@x.org|b@x.org|c@x.org|y.org", ""),
            (
                "\"Lee, Ann\" <a@x.org>, b@x.org <b@x.org>, Kim, Bo <c@x.org>",
                "a@x.org|b@x.org|c@x.org",
                "Kim",
            ),
            ("\u{feff}Email\tNote\r\na@x.org\tfax\r\n", "a@x.org", "Email|Note|fax"),
            (
                "Pests of x.org\n# b@x.org\n- y.org # since 1.2.2024",
                "y.org",
                "Pests of x.org|# b@x.org|# since 1.2.2024",
            ),
            (
                "Shop.com <a@x.org>, b@x.org (was: c@x.org, d@x.org)",
                "a@x.org|b@x.org",
                "Shop.com|(was: c@x.org, d@x.org)",
            ),
            ("\"a@x.org, b@x.org\",\"c, d\"@x.org", "a@x.org|b@x.org|\"c, d\"@x.org", ""),
            ("@x.org *.y.org 192.0.2.0/24 2001:db8::1", "@x.org|*.y.org|192.0.2.0/24|2001:db8::1", ""),
            ("two words", "two words", ""),
            ("y.org, Bo <b@x.org>", "y.org|b@x.org", ""),
            (
                "Shop.com, Inc. <a@x.org>\nb@y.org - y.org user\n#c@x.org",
                "a@x.org|b@y.org|#c@x.org",
                "Shop.com|y.org user",
            ),
            ("# Bo <b@x.org>", "", "# Bo <b@x.org>"),
            ("\"Bo <b@x.org>, c@x.org, \"Di\" <d@x.org>", "b@x.org|c@x.org|d@x.org", ""),
            ("\"a@x.org\" <a@x.org>, \"b@x.org\" <c@x.org>", "a@x.org|c@x.org", "\"b@x.org\""),
            ("Labs: x.org, y.org\nWard:a@z.org;", "x.org|y.org|a@z.org", "Labs|Ward"),
            ("Note: x.org is fine\nmailto:a@y.org\nfd::1", "mailto:a@y.org|fd::1", "Note: x.org is fine"),
            ("•a@x.org|b@x.org: fax\nJo [mailto:c@x.org]", "a@x.org|b@x.org|mailto:c@x.org", "fax|Jo"),
            ("Jo <a@x.org<mailto:a@x.org>>", "a@x.org|mailto:a@x.org", ""),
            ("Mail.com senders\ny.org REJECT", "y.org", "Mail.com senders|REJECT"),
            ("x.org users\na@x.org\nb@y.org\ty.org", "a@x.org|b@y.org", "x.org users|y.org"),
            (
                "x.org Staff\n\na@y.org\nz.org reject\nw.org spam",
                "a@y.org|z.org|w.org",
                "x.org Staff|reject|spam",
            ),
            ("a@x.org, x.org", "a@x.org|x.org", ""),
        ] {
            let pasted = Pasted::of(text);
            assert_eq!([pasted.entries.join("|"), pasted.left_out.join("|")], [entries, left_out], "{text}");
        }
    }

    #[test]
    fn no_sender_is_stored_against_the_verdict_of_its_line() {
        for text in [
            "pest.example REJECT\nlab.example OK\nother.example DUNNO",
            "Sender,Action\r\npest.example,Block\r\nlab.example,Allow\r\n",
            "Action\tSender\nAllow\tlab.example\nDeny\tpest.example",
            "Allowed senders:\nlab.example\n\n# Blocked\npest.example",
        ] {
            for (verdict, own, other) in [(Verdict::Block, "pest", "lab"), (Verdict::Allow, "lab", "pest")] {
                let pasted = Pasted::for_verdict(text, verdict);
                assert_eq!(pasted.entries, [format!("{own}.example")], "{text}");
                assert!(pasted.warning().unwrap().contains(other), "{text}");
            }
        }
    }

    #[test]
    fn the_work_grows_with_the_length_alone() {
        // With quadratic work this takes hours.
        assert_eq!(Pasted::of(&("1 ".repeat(500_000) + "a@x.org")).entries, ["a@x.org"]);
    }
}

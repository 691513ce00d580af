//! Pure. Removes the tags that a mail server puts around the sender of its outgoing mail (BATV).

/// Most tags around one name. A server and the gateway behind it may each add one.
const TAGS_MAX: usize = 3;

/// Yields a name in lower case, and then what lies within each of its tags.
pub fn layers(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| without_tag(name)).take(TAGS_MAX + 1)
}

/// Removes the outermost tag from a name in lower case.
fn without_tag(name: &str) -> Option<&str> {
    if let Some(rest) = name.strip_prefix("btv1==") {
        return rest.split_once("==").map(|(_, inner)| inner);
    }
    let rest = name.strip_prefix("prvs=").or(name.strip_prefix("msprvs1="))?;
    let is_tag = |text: &str| text.len() >= 9 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let usual = rest.split_once('=');
    // Early implementations put the tag last.
    match rest.rsplit_once(['=', '/']) {
        Some((inner, tag)) if is_tag(tag) && !usual.is_some_and(|(first, _)| is_tag(first)) => Some(inner),
        _ => usual.map(|(_, inner)| inner),
    }
}

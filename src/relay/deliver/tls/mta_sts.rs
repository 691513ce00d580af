//! Pure. Parses MTA-STS records and policies (RFC 8461), and decides when to fetch a policy again.

use std::time::Duration;

use holdfast_core::smtp::address::is_domain;

/// Size limit of a policy, in bytes (RFC 8461 §3.3).
pub const POLICY_BYTES_MAX: usize = 64 * 1024;
/// Limit of a policy's `max_age`: one year, in seconds (RFC 8461 §3.2).
const AGE_MAX_S: u64 = 31_557_600;
/// Most MX patterns in one policy.
const PATTERNS_MAX: usize = 128;
/// Pause after a failed fetch of a policy (RFC 8461 §3.3).
const FAILED_PAUSE: Duration = Duration::from_secs(300);
/// Pause after a successful fetch, regardless of the policy's age and the announced id.
const FETCHED_PAUSE: Duration = Duration::from_secs(60);

/// The mode of a policy: what it demands of senders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Mail goes only to a listed MX, over authenticated TLS.
    Enforce,
    /// Failures are reported, but stop no mail.
    Testing,
    /// The domain has withdrawn its policy.
    None,
}

/// A domain's policy (RFC 8461 §3.2).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Policy {
    /// The mode.
    pub mode: Mode,
    /// MX patterns in lower case: a host name, or `*.` and a domain.
    pub mx: Vec<String>,
    /// Lifetime of the policy, in seconds.
    pub max_age_s: u64,
}

/// Finds the policy's id in the TXT records of `_mta-sts.DOMAIN` (RFC 8461 §3.1). Returns `None`
/// unless exactly one is an MTA-STS record.
pub fn record_id(records: &[String]) -> Option<String> {
    let mut ours = records.iter().filter_map(|record| {
        let rest = record.strip_prefix("v=STSv1")?.trim_start_matches([' ', '\t']);
        rest.starts_with(';').then_some(rest)
    });
    let (record, None) = (ours.next()?, ours.next()) else { return None };
    let mut ids = record.split(';').filter_map(|field| field.trim_matches([' ', '\t']).strip_prefix("id="));
    let id = ids.next()?;
    let good = (1..=32).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_alphanumeric());
    good.then(|| id.to_string())
}

impl Policy {
    /// Parses a policy.
    ///
    /// # Errors
    /// Names the field that is missing or invalid.
    pub fn parse(text: &str) -> Result<Policy, &'static str> {
        let mut version = None;
        let mut mode = None;
        let mut age = None;
        let mut patterns = Vec::new();
        for line in text.split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line)) {
            let Some((key, value)) = line.split_once(':') else { continue };
            let value = value.trim_matches([' ', '\t']);
            // The first value counts if a field other than `mx` is repeated.
            match key.trim_matches([' ', '\t']) {
                "version" => version = version.or(Some(value)),
                "mode" => mode = mode.or(Some(value)),
                "max_age" => age = age.or(Some(value)),
                "mx" => patterns.push(value.trim_end_matches('.').to_ascii_lowercase()),
                _ => {}
            }
        }
        if version != Some("STSv1") {
            return Err("its version is not STSv1");
        }
        let mode = match mode {
            Some("enforce") => Mode::Enforce,
            Some("testing") => Mode::Testing,
            Some("none") => Mode::None,
            _ => return Err("it has no mode that is known"),
        };
        let digits = |text: &&str| (1..=10).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
        let age = age.filter(digits).and_then(|text| text.parse::<u64>().ok()).ok_or("it has no max_age")?;
        if patterns.len() > PATTERNS_MAX || patterns.iter().any(|pattern| pattern.is_empty()) {
            return Err("an mx of it is no name, or there are too many");
        }
        // Patterns that are no domain names are dropped: they match no host, and would reach the
        // log.
        let is_name = |pattern: &String| is_domain(pattern.strip_prefix("*.").unwrap_or(pattern));
        let mx: Vec<String> = patterns.into_iter().filter(is_name).collect();
        if mode != Mode::None && mx.is_empty() {
            return Err("it names no mx");
        }
        Ok(Policy { mode, mx, max_age_s: age.min(AGE_MAX_S) })
    }

    /// True if the policy lists the MX host `name` (RFC 8461 §4.1).
    pub fn lists(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let matches = |pattern: &String| match pattern.strip_prefix("*.") {
            Some(rest) => {
                name.split_once('.').is_some_and(|(first, others)| !first.is_empty() && others == rest)
            }
            None => *pattern == name,
        };
        self.mode != Mode::None && self.mx.iter().any(matches)
    }

    /// Returns the policy's lines, in the format of RFC 8461 §3.2.
    pub fn texts(&self) -> Vec<String> {
        let mode = match self.mode {
            Mode::Enforce => "enforce",
            Mode::Testing => "testing",
            Mode::None => "none",
        };
        let mut texts = vec!["version: STSv1".into(), format!("mode: {mode}")];
        texts.extend(self.mx.iter().map(|pattern| format!("mx: {pattern}")));
        texts.push(format!("max_age: {}", self.max_age_s));
        texts
    }

    /// Estimates the policy's size in memory, in bytes.
    pub fn weight(&self) -> usize {
        self.mx.iter().map(|pattern| pattern.len() + 32).sum::<usize>() + 64
    }
}

/// The policy that a domain's TXT records announce.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StsRecord {
    /// A policy with this id is announced.
    Id(String),
    /// No usable record exists.
    Nothing,
}

/// Age at which a policy is fetched again at the latest, in seconds.
const RENEWED_S: u64 = 86_400;

/// A cached policy, or a remembered failure to fetch one. Times are on a monotonic clock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CachedPolicy {
    /// The id under which the policy was announced.
    pub id: String,
    /// The policy; `None` if a fetch failed while no valid policy was cached.
    pub policy: Option<Policy>,
    /// Time of the fetch.
    pub fetched: Duration,
    /// Earliest time of the next fetch.
    pub not_before: Duration,
}

impl CachedPolicy {
    /// Returns the policy unless it has expired.
    pub fn valid(&self, now: Duration) -> Option<&Policy> {
        let policy = self.policy.as_ref()?;
        (now < self.fetched + Duration::from_secs(policy.max_age_s)).then_some(policy)
    }

    /// Returns the cache entry after a successful fetch.
    pub fn after_fetch(id: &str, policy: Policy, now: Duration) -> CachedPolicy {
        CachedPolicy { id: id.into(), policy: Some(policy), fetched: now, not_before: now + FETCHED_PAUSE }
    }

    /// Returns the entry that replaces `kept`, given `other` from another node. Returns `None` if
    /// `kept` has a policy that is at least as recent.
    pub fn newer(kept: Option<&CachedPolicy>, other: CachedPolicy) -> Option<CachedPolicy> {
        match kept {
            Some(kept) if kept.policy.is_some() && other.fetched <= kept.fetched => None,
            Some(kept) => Some(CachedPolicy { not_before: kept.not_before, ..other }),
            None => Some(other),
        }
    }

    /// Returns the cache entry after a failed fetch. A valid policy in `kept` stays.
    pub fn after_failure(kept: Option<&CachedPolicy>, id: &str, now: Duration) -> CachedPolicy {
        let not_before = now + FAILED_PAUSE;
        match kept {
            Some(kept) if kept.valid(now).is_some() => CachedPolicy { not_before, ..kept.clone() },
            _ => CachedPolicy { id: id.into(), policy: None, fetched: now, not_before },
        }
    }
}

/// Returns the id of the policy to fetch now, if one is due.
///
/// A policy is due if it is unknown, has a new id, is a day old, or is past half its lifetime.
/// Renewing early bridges outages of its host, and replaces a copy that was stale when fetched. A
/// valid policy is renewed even without an announcement, so that blocking DNS cannot make it expire
/// (RFC 8461 §3.3, §10.2).
pub fn fetch(kept: Option<&CachedPolicy>, announced: &StsRecord, now: Duration) -> Option<String> {
    // A policy with mode `none` may expire, because its domain has left MTA-STS.
    let counts = |kept: &&CachedPolicy| kept.valid(now).is_some_and(|policy| policy.mode != Mode::None);
    let known = kept.filter(counts).map(|kept| &kept.id);
    let id = if let StsRecord::Id(id) = announced { id } else { known? };
    let wanted = kept.is_none_or(|kept| {
        let fresh = kept.valid(now).is_some_and(|policy| {
            now < kept.fetched + Duration::from_secs(RENEWED_S.min(policy.max_age_s / 2))
        });
        now >= kept.not_before && !(fresh && kept.id == *id)
    });
    wanted.then(|| id.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str =
        "version: STSv1\r\nmode: enforce\r\nmx: mail.example.com\r\nmx: *.example.net\r\nmax_age: 604800\r\n";

    #[test]
    fn exactly_one_valid_txt_record_gives_the_policy_id() {
        let id = |records: &[&str]| record_id(&records.iter().map(|r| r.to_string()).collect::<Vec<_>>());
        assert_eq!(id(&["v=spf1 -all", "v=STSv1; id=20160831085700Z;"]).as_deref(), Some("20160831085700Z"));
        assert_eq!(id(&["v=STSv1 ;x=y;  id=1"]).as_deref(), Some("1"));
        for bad in [
            &[][..],
            &["v=STSv1; id=1", "v=STSv1; id=2"],
            &["v=STSv2; id=1"],
            &["v=STSv1x; id=1"],
            &[" v=STSv1; id=1"],
            &["v=STSv1; id="],
            &["v=STSv1; id=1-2"],
            &["v=STSv1; id=123456789012345678901234567890123"],
            &["v=STSv1;"],
        ] {
            assert_eq!(id(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn policies_are_parsed_and_invalid_ones_refused() {
        let policy = Policy::parse(GOOD).unwrap();
        assert_eq!((policy.mode, policy.mx.len(), policy.max_age_s), (Mode::Enforce, 2, 604_800));
        assert_eq!(Policy::parse(&GOOD.replace("\r\n", "\n")).unwrap(), policy);
        let twice = format!("{GOOD}mode: none\r\nmax_age: 1\r\nfuture: field\r\nnonsense\r\n");
        assert_eq!(Policy::parse(&twice).unwrap(), policy, "the first counts, and what is unknown does not");
        assert_eq!(Policy::parse("version:STSv1\nmode: none\nmax_age:0").unwrap().mx, Vec::<String>::new());
        let long = Policy::parse(&GOOD.replace("604800", "9999999999")).unwrap();
        assert_eq!(long.max_age_s, AGE_MAX_S);
        for (old, new) in [
            ("STSv1", "STSv2"),
            ("enforce", "Enforce"),
            ("604800", "-1"),
            ("604800", "99999999999"),
            ("604800", ""),
            ("mx: mail.example.com\r\nmx: *.example.net\r\n", ""),
            ("mail.example.com", ""),
        ] {
            assert!(Policy::parse(&GOOD.replace(old, new)).is_err(), "{old} -> {new}");
        }
        assert!(Policy::parse(&format!("{GOOD}{}", "mx: a.example\n".repeat(PATTERNS_MAX))).is_err());
    }

    /// A wildcard matches exactly one label.
    #[test]
    fn names_of_mx_hosts() {
        let policy = Policy::parse(GOOD).unwrap();
        for (name, listed) in [
            ("mail.example.com", true),
            ("MAIL.example.com.", true),
            ("a.example.net", true),
            ("a.b.example.net", false),
            ("example.net", false),
            (".example.net", false),
            ("mail.example.com.evil", false),
            ("evilexample.net", false),
        ] {
            assert_eq!(policy.lists(name), listed, "{name}");
        }
        assert!(!Policy { mode: Mode::None, ..policy }.lists("mail.example.com"));
    }

    /// Blocking DNS or the policy's host gains an attacker nothing until the cached policy expires.
    #[test]
    fn a_known_policy_survives_until_its_end() {
        let at = Duration::from_secs;
        let announced = |id: &str| StsRecord::Id(id.into());
        assert_eq!(fetch(None, &announced("1"), at(0)).as_deref(), Some("1"));
        assert_eq!(fetch(None, &StsRecord::Nothing, at(0)), None);
        let policy = Policy { max_age_s: 1000, ..Policy::parse(GOOD).unwrap() };
        let kept = CachedPolicy::after_fetch("1", policy, at(100));
        assert!(kept.valid(at(1099)).is_some() && kept.valid(at(1100)).is_none());
        let wants = |kept: &CachedPolicy, announced, now| fetch(Some(kept), &announced, at(now)).is_some();
        assert!(!wants(&kept, announced("1"), 599), "it is known");
        assert!(wants(&kept, announced("1"), 600), "half of its time is over");
        assert!(wants(&kept, announced("2"), 160), "there is a newer one");
        assert!(!wants(&kept, announced("2"), 159), "but not at once");
        assert!(!wants(&kept, StsRecord::Nothing, 2000), "there is none to fetch");
        assert!(!wants(&kept, StsRecord::Nothing, 599) && wants(&kept, StsRecord::Nothing, 600));
        // A year-long policy is renewed daily too, because its host may have served a stale copy.
        let long = CachedPolicy::after_fetch(
            "1",
            Policy::parse(&GOOD.replace("604800", "31557600")).unwrap(),
            at(0),
        );
        assert!(!wants(&long, announced("1"), 86_399) && wants(&long, announced("1"), 86_400));
        let failed = CachedPolicy::after_failure(Some(&kept), "2", at(200));
        assert_eq!(failed.valid(at(1099)), kept.valid(at(1099)), "what was known counts on");
        assert!(!wants(&failed, announced("2"), 499) && wants(&failed, announced("2"), 500));
        let gone = CachedPolicy::after_failure(Some(&kept), "2", at(1100));
        assert_eq!(gone.valid(at(1100)), None);
        assert!(!wants(&gone, announced("2"), 1399) && wants(&gone, announced("2"), 1400));
        assert_eq!(CachedPolicy::after_failure(None, "1", at(5)).valid(at(5)), None);
    }

    /// A new leader adopts the last leader's policies, and a returning leader those fetched since.
    #[test]
    fn the_most_recently_fetched_policy_wins() {
        let at = Duration::from_secs;
        let fetched = |id, when| CachedPolicy::after_fetch(id, Policy::parse(GOOD).unwrap(), at(when));
        let old = fetched("1", 100);
        let new = fetched("2", 200);
        assert_eq!(CachedPolicy::newer(None, old.clone()), Some(old.clone()));
        assert_eq!(CachedPolicy::newer(Some(&old), new.clone()).map(|kept| kept.id).as_deref(), Some("2"));
        assert_eq!(CachedPolicy::newer(Some(&new), old.clone()), None);
        assert_eq!(CachedPolicy::newer(Some(&old), old.clone()), None, "it is the same");
        let failed = CachedPolicy::after_failure(None, "3", at(300));
        let learned = CachedPolicy::newer(Some(&failed), old.clone()).unwrap();
        assert_eq!((&learned.policy, learned.not_before), (&old.policy, failed.not_before));
    }
}

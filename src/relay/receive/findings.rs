//! Pure. The results of SPF, DKIM and DMARC for a message: their field, and their refusals.
//!
//! | DMARC | the author's policy | a domain that follows | any other |
//! | --- | --- | --- | --- |
//! | `fail` | `reject` | 550 5.7.26 | records |
//! | `temperror` | `reject` | 451 4.4.3 | records |
//! | any other pair | | records | records |

use holdfast_authentication::dmarc::Policy;
use holdfast_authentication::results::Field;
use holdfast_authentication::verdict::Verdict;
use holdfast_authentication::{dkim, dmarc, spf};
use holdfast_core::queue::MessageId;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::MailEvent;

/// The results of the three checks.
pub(super) struct Findings {
    /// `None` if a proxy did not name the client.
    pub(super) spf: Option<spf::Outcome>,
    pub(super) dkim: Vec<dkim::Outcome>,
    pub(super) dmarc: dmarc::Outcome,
}

impl Findings {
    /// Returns the reply by which a domain that follows DMARC refuses the message.
    pub(super) fn refusal(&self) -> Option<Reply> {
        let author = self.dmarc.domain.as_deref().filter(|_| self.dmarc.policy == Some(Policy::Reject))?;
        match self.dmarc.verdict {
            Verdict::Fail => {
                // Cause: The message fails DMARC, and the route follows the author's policy.
                // Remedy: The sender must correct their SPF or DKIM.
                let text =
                    format!("Error: neither SPF nor DKIM passes for {author}, whose DMARC policy is reject");
                Some(Reply::new(550, "5.7.26", &text))
            }
            Verdict::TempError => Some(self.deferral()),
            _ => None,
        }
    }

    /// Returns the author's policy if the message fails DMARC.
    pub(super) fn failed_policy(&self) -> Option<Policy> {
        self.dmarc.policy.filter(|_| self.dmarc.verdict == Verdict::Fail)
    }

    /// True if SPF or DKIM has the result `wanted` for the author's domain or one below it.
    fn author_has(&self, wanted: Verdict) -> bool {
        let by_spf = self.spf.iter().map(|it| (&it.domain, it.verdict));
        let mut results = by_spf.chain(self.dkim.iter().map(|it| (&it.domain, it.verdict)));
        let is_aligned = |domain: &str| {
            format!(".{domain}").to_ascii_lowercase().ends_with(&format!(".{}", self.author()))
        };
        self.dmarc.domain.is_some()
            && results.any(|(domain, verdict)| verdict == wanted && is_aligned(domain))
    }

    /// Returns a deferral if only a failure of DNS may stand between the author and their proof.
    pub(super) fn why_undecided(&self) -> Option<Reply> {
        let has_failed = self.dmarc.verdict == Verdict::TempError || self.author_has(Verdict::TempError);
        (has_failed && !self.is_authenticated()).then(|| self.deferral())
    }

    fn deferral(&self) -> Reply {
        // Cause: An SPF, DKIM or DMARC lookup failed, and its result decides what happens to the
        // message. Remedy: If only one sending domain is affected, notify its owner. Otherwise
        // check the node's name servers.
        let text =
            format!("Error: DNS gives no answer for SPF or DKIM of {}, try again later", self.author());
        Reply::new(451, "4.4.3", &text)
    }

    /// True if DMARC passes, or without a usable policy SPF or DKIM does for the author's domain or one below it.
    pub(super) fn is_authenticated(&self) -> bool {
        match self.dmarc.verdict {
            Verdict::None | Verdict::PermError | Verdict::TempError => self.author_has(Verdict::Pass),
            verdict => verdict == Verdict::Pass,
        }
    }

    /// True if SPF passes for the envelope sender's `domain`, or that is the authenticated author's.
    pub(super) fn vouches_for(&self, domain: &str) -> bool {
        self.spf.as_ref().is_some_and(|it| it.verdict == Verdict::Pass && !it.is_helo)
            || self.is_authenticated() && self.author().eq_ignore_ascii_case(domain)
    }

    /// Returns the results as `config/filter/holdfast.lua` reads them.
    pub(super) fn for_scanner(&self) -> String {
        let [spf, dkim, dmarc] = self.verdicts().map(Verdict::as_str);
        format!(
            "spf={spf} dkim={dkim} dmarc={dmarc} policy={} author={}",
            self.dmarc.policy.map_or("none", Policy::as_str),
            if self.is_authenticated() { "pass" } else { "none" }
        )
    }

    /// Returns our `Authentication-Results` field.
    pub(super) fn field(&self, identifier: &str) -> Vec<u8> {
        let mut field = Field::new(identifier);
        if let Some(spf) = &self.spf {
            let property = if spf.is_helo { "smtp.helo" } else { "smtp.mailfrom" };
            field.add("spf", spf.verdict, None, &[(property, &spf.domain)]);
        }
        if self.dkim.is_empty() {
            field.add("dkim", Verdict::None, None, &[]);
        }
        for it in &self.dkim {
            let properties =
                [("header.d", &*it.domain), ("header.s", &it.selector), ("header.b", &it.signature_start)];
            field.add("dkim", it.verdict, it.reason, &properties);
        }
        let policy = self.dmarc.policy.map_or("", Policy::as_str);
        field.add(
            "dmarc",
            self.dmarc.verdict,
            None,
            &[("header.from", self.author()), ("policy.dmarc", policy)],
        );
        field.finish()
    }

    /// Returns one result for each check. That of DKIM is a pass if any signature passes.
    pub(super) fn verdicts(&self) -> [Verdict; 3] {
        let dkim = self.dkim.iter().find(|it| it.verdict == Verdict::Pass).or(self.dkim.first());
        let spf = self.spf.as_ref().map_or(Verdict::None, |it| it.verdict);
        [spf, dkim.map_or(Verdict::None, |it| it.verdict), self.dmarc.verdict]
    }

    /// Returns the line of the mail log.
    pub(super) fn event(&self, id: MessageId) -> MailEvent<'_> {
        let [spf, dkim, dmarc] = self.verdicts().map(Verdict::as_str);
        MailEvent::Checked { id, spf, dkim, dmarc, author: self.author() }
    }

    fn author(&self) -> &str {
        self.dmarc.domain.as_deref().unwrap_or_default()
    }
}

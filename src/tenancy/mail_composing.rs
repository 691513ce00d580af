//! Pure. Composes a mail for its reader: under their reseller's name, with times in their zone.

use holdfast_core::queue::notice::{Html, Notice};
use holdfast_core::smtp::address::Mailbox;

use super::error::ServiceResult;
use super::filter::digest_zone;
use super::logo::Logo;
use super::mail::Mail;
use super::mail_html;
use super::person::PersonRef;
use super::site::Site;
use super::view::View;
use super::zone::Zone;

impl Mail {
    /// Returns the zone of the reader's account, or else that of the customer's digests.
    fn zone(&self, view: &View<'_>) -> ServiceResult<Zone> {
        let account = view.peek(&PersonRef::address_key(&self.to.to_string(), &self.realm))?;
        let name = account.map(|it| view.peek(&it.key())).transpose()?.flatten().and_then(|it| it.zone);
        match (name.as_deref().and_then(Zone::named), self.realm.customer()) {
            (None, Some(customer)) => digest_zone::of(view, customer, self.to.domain()),
            (own, _) => Ok(own.unwrap_or_default()),
        }
    }

    /// Gives the mail its sender, its design and its last lines. `site` and `logo` are the service's own.
    pub fn compose(
        self,
        view: &View<'_>,
        sender: &Mailbox,
        site: &Site,
        logo: Option<&Logo>,
    ) -> ServiceResult<Notice> {
        let site = site.of(view, &self.realm)?;
        let zone = self.zone(view)?;
        let logo = match &site.reseller {
            Some((id, _)) => Logo::of_reseller(view, id)?,
            None => logo.filter(|it| it.fits_mail()).cloned(),
        };
        let Mail { to, subject, text, html, .. } = self;
        let text = if html.is_some() { text } else { zone.with_times(&text) };
        let content = html.unwrap_or_else(|| mail_html::of_text(&text, &site.url));
        let document = mail_html::document(&site, logo.is_some(), &subject, &content);
        Ok(Notice {
            sender: sender.clone(),
            recipient: to,
            subject,
            body: site.signed(text),
            sender_name: site.name,
            html: Some(Html { document, logo: logo.map(|it| (it.media_type, it.bytes)) }),
        })
    }
}

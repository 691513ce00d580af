//! The results of page handlers: a screen, a redirect or a file.

use holdfast_tenancy::pasted_list::Pasted;
use holdfast_tenancy::site::Site;
use maud::Markup;

use super::failure::Failure;
use super::ui::Tone;

/// The result of a page handler.
pub type PageResult = Result<Reply, Failure>;

/// The content of a page, without its frame.
pub struct Screen {
    pub(super) title: String,
    pub(super) body: Markup,
    pub(super) lead: Option<String>,
    pub(super) actions: Option<Markup>,
    pub(super) is_narrow: bool,
    pub(super) refresh_s: Option<u64>,
    pub(super) tab: Option<&'static str>,
    pub(super) site: Option<Site>,
}

impl Screen {
    /// Starts a page with this heading.
    pub fn new(title: impl Into<String>, body: Markup) -> Screen {
        Screen {
            title: title.into(),
            body,
            lead: None,
            actions: None,
            is_narrow: false,
            refresh_s: None,
            tab: None,
            site: None,
        }
    }

    /// Adds a sentence below the heading.
    pub fn lead(self, text: impl Into<String>) -> Screen {
        Screen { lead: Some(text.into()), ..self }
    }

    /// Adds buttons beside the heading.
    pub fn actions(self, buttons: Markup) -> Screen {
        Screen { actions: Some(buttons), ..self }
    }

    /// Centres the page in a narrow column.
    pub fn narrow(self) -> Screen {
        Screen { is_narrow: true, ..self }
    }

    /// Names the page's tab, where its path does not tell.
    pub fn tab(self, label: &'static str) -> Screen {
        Screen { tab: Some(label), ..self }
    }

    /// Gives the page the face that its reader knows, where no login tells that.
    pub fn site(self, site: Site) -> Screen {
        Screen { site: Some(site), ..self }
    }

    /// Reloads the page at this interval, until the user stops it.
    pub fn refresh(self, seconds: u64) -> Screen {
        Screen { refresh_s: Some(seconds), ..self }
    }

    /// Converts the screen to a reply.
    pub fn reply(self) -> Reply {
        Reply::of(Content::Screen(Box::new(self)))
    }

    /// Converts the screen to a handler's result.
    pub fn ok(self) -> PageResult {
        self.reply().ok()
    }
}

pub(super) enum Content {
    Screen(Box<Screen>),
    Redirect(String),
    Download { name: String, media_type: String, bytes: Vec<u8> },
}

/// An answer to a browser.
pub struct Reply {
    pub(super) content: Content,
    pub(super) notice: Option<(Tone, String)>,
    /// The new session cookie. An empty one logs out.
    pub(super) session: Option<String>,
}

impl Reply {
    /// Sends the browser to a path on this site.
    pub fn redirect(path: impl Into<String>) -> Reply {
        Reply::of(Content::Redirect(path.into()))
    }

    /// Offers a file for saving.
    pub fn download(name: impl Into<String>, media_type: &str, bytes: Vec<u8>) -> Reply {
        Reply::of(Content::Download { name: name.into(), media_type: media_type.into(), bytes })
    }

    /// Shows a confirmation once, on the next screen.
    pub fn notice(self, text: impl Into<String>) -> Reply {
        Reply { notice: Some((Tone::Good, text.into())), ..self }
    }

    /// Shows a warning likewise.
    pub fn warning(self, text: String) -> Reply {
        Reply { notice: Some((Tone::Warn, text)), ..self }
    }

    /// Shows a confirmation, which names what was left out of a pasted list.
    pub fn notice_of(self, text: &str, pasted: &Pasted) -> Reply {
        match pasted.warning() {
            Some(warning) => self.warning(format!("{text} {warning}")),
            None => self.notice(text),
        }
    }

    /// Sets the session cookie.
    pub fn session(self, token: impl Into<String>) -> Reply {
        Reply { session: Some(token.into()), ..self }
    }

    /// Deletes the session cookie.
    pub fn end_session(self) -> Reply {
        self.session("")
    }

    /// Converts the reply to a handler's result.
    pub fn ok(self) -> PageResult {
        Ok(self)
    }

    fn of(content: Content) -> Reply {
        Reply { content, notice: None, session: None }
    }
}

//! A person with an account: the invitation and the login.

use super::browser::Browser;
use super::http::Response;
use super::totp::Totp;

/// Everybody's password.
pub const PASSWORD: &str = "harbour lantern gravel 42";

/// Somebody who has accepted an invitation.
#[derive(Debug)]
pub struct Person {
    /// The address to log in with.
    pub address: String,
    /// `/staff`, `/customers/ID` or `/resellers/ID`: the path above the person's `people` and `keys`.
    pub scope: String,
    /// The second factor. The invitation used one code, so one more is ready at once.
    pub totp: Totp,
    /// A browser that is logged in.
    pub browser: Browser,
}

impl Person {
    /// Opens an invitation and sets [`PASSWORD`] and a second factor.
    pub fn accept(browser: Browser, link: &str, scope: &str, address: &str) -> Person {
        let page = browser.open(link).assert_ok();
        let totp = Totp::new(&page.text_of("totp-key"));
        let form = page.form_with("password").set("password", PASSWORD).set("password_again", PASSWORD);
        let home = browser.submit(form.set("code", &totp.next_code()));
        assert!(home.path != page.path, "the invitation was not accepted: {home}");
        Person { address: address.into(), scope: scope.into(), totp, browser }
    }

    /// Creates recovery codes, which uses one code of the second factor.
    pub fn recovery_codes(&self) -> Vec<String> {
        let form = self.browser.open("/account/recovery-codes").form_with("current_code");
        let form = form.set("current_password", PASSWORD).set("current_code", &self.totp.next_code());
        self.browser.submit(form).recovery_codes()
    }

    /// Logs in with another browser, and returns the page that follows.
    pub fn log_in(&self, browser: &Browser) -> Response {
        let form = browser.open("/login").form_with("password").set("address", &self.address);
        browser.submit(form.set("password", PASSWORD).set("code", &self.totp.next_code()))
    }
}

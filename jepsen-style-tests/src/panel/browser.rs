//! Client for the panel's pages: it keeps cookies, follows links and submits forms.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use super::form::Form;
use super::html::elements;
use super::http::{Endpoint, Request, Response};
use crate::tools::lock;

const REDIRECTS_MAX: usize = 8;

/// A browser without a screen. Clones share their cookies, like tabs.
#[derive(Clone, Debug)]
pub struct Browser {
    endpoint: Endpoint,
    cookies: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Browser {
    /// A browser without cookies.
    pub fn new(endpoint: Endpoint) -> Browser {
        Browser { endpoint, cookies: Arc::default() }
    }

    /// The same browser, talking to another node.
    pub fn on(&self, node: u64) -> Browser {
        let mut tab = self.clone();
        tab.endpoint.node = node;
        tab
    }

    /// The same browser, coming from another loopback address such as `127.0.9.1`.
    pub fn from(&self, source: &str) -> Browser {
        let mut tab = self.clone();
        tab.endpoint.source = source.parse().expect("an IP address");
        tab
    }

    /// The value of its `Cookie` header.
    pub fn cookies(&self) -> String {
        let pairs: Vec<_> =
            lock(&self.cookies).iter().map(|(name, value)| format!("{name}={value}")).collect();
        pairs.join("; ")
    }

    /// Sends one request with the cookies, and follows no redirect.
    pub fn send(&self, request: Request) -> Response {
        let cookies = self.cookies();
        let request = if cookies.is_empty() { request } else { request.or_header("Cookie", &cookies) };
        let response = self.endpoint.send(request);
        for (_, cookie) in response.headers.iter().filter(|(name, _)| name == "set-cookie") {
            let pair = cookie.split(';').next().and_then(|pair| pair.split_once('='));
            let (name, value) = pair.expect("a cookie has a name and a value");
            if cookie.contains("Max-Age=0") {
                lock(&self.cookies).remove(name);
            } else {
                lock(&self.cookies).insert(name.into(), value.into());
            }
        }
        if let Some(folder) = std::env::var_os("HOLDFAST_PAGES").filter(|_| response.is_html()) {
            self.save(&response, Path::new(&folder));
        }
        response
    }

    /// Follows redirects to their end.
    pub fn follow(&self, mut response: Response) -> Response {
        for _ in 0..REDIRECTS_MAX {
            match response.header("location") {
                Some(target) if response.status / 100 == 3 => {
                    response = self.send(Request::new("GET", target))
                }
                _ => return response,
            }
        }
        panic!("too many redirects: {response}");
    }

    /// Gets a path or a URL of the panel, and follows redirects.
    pub fn open(&self, path: &str) -> Response {
        self.follow(self.send(Request::new("GET", path)))
    }

    /// Opens the link with this text.
    pub fn click(&self, page: &Response, text: &str) -> Response {
        self.open(&page.link(text))
    }

    /// Submits a form and follows redirects.
    pub fn submit(&self, form: Form) -> Response {
        self.follow(self.send(Request::of_form(&form)))
    }

    /// Writes a page and its assets to `folder`, for `browser/screenshots.py`.
    fn save(&self, page: &Response, folder: &Path) {
        static SAVED: AtomicUsize = AtomicUsize::new(0);
        let write = |name: &str, text: &str| {
            let written =
                std::fs::create_dir_all(folder).and_then(|()| std::fs::write(folder.join(name), text));
            written.expect("HOLDFAST_PAGES names a writable folder");
        };
        let mut html = page.body.clone();
        let assets = elements(&page.body).filter(|element| matches!(element.tag, "link" | "img"));
        let paths = assets.filter_map(|asset| asset.attribute("href").or(asset.attribute("src")));
        for path in paths.filter(|path| path.starts_with('/')) {
            let name = path.split('?').next().unwrap_or_default().replace('/', "_");
            write(&name, &self.endpoint.send(Request::new("GET", &path)).body);
            html = html.replace(&format!("\"{path}\""), &format!("\"{name}\""));
        }
        let words: Vec<_> =
            page.path.split(['/', '?']).filter(|word| (1..16).contains(&word.len())).collect();
        let number = SAVED.fetch_add(1, Ordering::Relaxed);
        write(&format!("{number:03}-{:.100}-{}.html", words.join("-"), page.status), &html);
    }
}

//! Collects every answer that one person can get, in a form that two clusters share.

use std::collections::BTreeSet;

use jepsen_style_tests::panel::{Api, Browser, ORIGIN, Panel, Request, Response, normalise};
use serde_json::json;

/// Most addresses of one crawl. More means that links multiply without end.
const PAGES_MAX: usize = 1500;

/// Values for the parameters of routes.
#[derive(Clone)]
pub struct Target {
    pub reseller: String,
    pub customer: String,
    pub domain: String,
    /// Values for any other parameter.
    pub items: Vec<String>,
}

/// A person with a session and an API key.
pub struct Crawler {
    pub browser: Browser,
    pub api: Api,
    /// Each request and its answer.
    pub answers: Vec<(String, String)>,
    form_token: String,
    /// The random port of the customers' mail server, with its colon.
    port: String,
}

impl Crawler {
    pub fn new(panel: &Panel, browser: &Browser, api: &Api) -> Crawler {
        let form_token = browser.open("/account").form_with("form_token").value("form_token").unwrap().into();
        let port = format!(":{}", panel.server_port());
        Crawler { browser: browser.clone(), api: api.clone(), answers: Vec::new(), form_token, port }
    }

    /// Keeps status, headers and body of an answer.
    pub fn note(&mut self, method: &str, response: Response) -> Response {
        assert!(response.status < 500, "{response}");
        let headers = response.headers.iter().filter(|(name, _)| name != "date" && name != "content-length");
        let headers: String = headers.map(|(name, value)| format!("{name}: {value}\n")).collect();
        let text = format!("{}\n{headers}\n{}", response.status, response.body);
        let text = text.replace(&self.form_token, "TOKEN").replace(&self.port, ":PORT");
        // From here on, the evidence counts the cluster's seconds.
        let text = text
            .split("<dt>Availability</dt>")
            .next()
            .filter(|_| response.path.ends_with("/evidence"))
            .unwrap_or(&text)
            .to_owned();
        // A new second factor is random, and so are its code and its key.
        let factor = text
            .find("<svg")
            .zip(text.find("The six digits"))
            .filter(|_| response.path == "/account/second-factor");
        let text = factor.map_or(text.clone(), |(from, to)| [&text[..from], &text[to..]].concat());
        let mut text = normalise(&text);
        // The evidence sorts rows by their second and then by their text, so the order depends on timing.
        if response.path.contains("/evidence?") && response.path.ends_with(".csv") {
            let mut rows = Vec::from_iter(text.lines());
            rows.sort_unstable();
            text = rows.join("\n");
        }
        self.answers.push((format!("{method} {}", normalise(&response.path)), text));
        response
    }

    /// Returns method and pattern of every route that the node serves.
    fn routes(&self) -> Vec<(String, String)> {
        let list = self.browser.open("/routes.txt").assert_ok().body;
        list.lines().filter_map(|line| line.split_once(' ')).map(|(a, b)| (a.into(), b.into())).collect()
    }

    /// Gets every route for every target, each of `extra`, and all that the answers link to.
    pub fn read_all(&mut self, targets: &[&Target], extra: &[String]) {
        let mut paths = extra.to_vec();
        for (_, pattern) in self.routes().iter().filter(|(method, _)| method == "GET") {
            paths.extend(targets.iter().flat_map(|target| fill(pattern, target)));
        }
        let mut seen = BTreeSet::new();
        while let Some(path) = paths.pop() {
            if !seen.insert(path.clone()) {
                continue;
            }
            assert!(seen.len() < PAGES_MAX, "{path}");
            let response = match path.strip_prefix("/api/v1") {
                Some(below) => self.api.get(below),
                None => self.browser.send(Request::new("GET", &path)),
            };
            let response = self.note("GET", response);
            let links = response.links().into_iter().map(|(_, link)| link);
            let local = links.filter(|link| link.starts_with('/'));
            paths.extend(local.map(|link| link.split('#').next().unwrap().to_string()));
        }
    }

    /// Sends every change that has a parameter to `target`.
    pub fn write_all(&mut self, target: &Target) {
        let fields = format!("form_token={}&version=*", self.form_token);
        for (method, pattern) in
            self.routes().iter().filter(|(method, path)| method != "GET" && path.contains('{'))
        {
            for path in fill(pattern, target) {
                let response = match path.strip_prefix("/api/v1") {
                    Some(below) => {
                        self.api.send(Request::new(method, below).header("If-Match", "*").json(&json!({})))
                    }
                    None => {
                        let request = Request::new(method, &path).header("Origin", ORIGIN);
                        self.browser
                            .send(request.body("application/x-www-form-urlencoded", fields.as_bytes()))
                    }
                };
                self.note(method, response);
            }
        }
    }
}

fn fill(pattern: &str, target: &Target) -> Vec<String> {
    let path = pattern
        .replace("{reseller}", &target.reseller)
        .replace("{customer}", &target.customer)
        .replace("{domain}", &target.domain)
        .replace("{mailbox}/", "info/");
    match (path.split_once('{'), path.split_once('}')) {
        (Some((before, _)), Some((_, after))) => {
            target.items.iter().map(|it| format!("{before}{it}{after}")).collect()
        }
        _ => vec![path],
    }
}

/// Describes each request whose answers differ, with the text around the first difference.
pub fn differences(a: &Crawler, b: &Crawler) -> Vec<String> {
    let mut found = Vec::new();
    for ((request_a, a), (request_b, b)) in a.answers.iter().zip(&b.answers).filter(|(a, b)| a != b) {
        let same = a.chars().zip(b.chars()).take_while(|(a, b)| a == b).count();
        let [a, b] =
            [a, b].map(|text| text.chars().skip(same.saturating_sub(100)).take(220).collect::<String>());
        found.push(format!("{request_a}: {a:?}\n{request_b}: {b:?}\n"));
    }
    if a.answers.len() != b.answers.len() {
        found.push(format!("{} answers against {}", a.answers.len(), b.answers.len()));
    }
    found
}

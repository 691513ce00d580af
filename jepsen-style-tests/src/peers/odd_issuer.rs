//! An OpenID issuer whose tokens a test writes. Its code is the token itself, so it stops no replay.

use std::time::UNIX_EPOCH;

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

use super::tls_server::{Certificate, query_of, with_port};
use crate::tools::free_port;

/// The text of the link that leads to an issuer.
pub const CONTINUE: &str = "Continue with single sign-on";
/// The client's secret, with characters that must be encoded.
pub const SECRET: &str = "Open:Sesame=+4711~";

/// The issuer, at `relay.example`.
pub struct OddIssuer {
    /// Its URL.
    pub url: String,
    port: u16,
    certificate: Certificate,
}

impl OddIssuer {
    /// Starts it on a free port.
    pub fn start() -> OddIssuer {
        OddIssuer::start_at(free_port())
    }

    /// Starts it on this port.
    pub fn start_at(port: u16) -> OddIssuer {
        let url = format!("https://relay.example:{port}");
        let certificate = Certificate::new(&["relay.example"]);
        let configuration = json!({
            "issuer": url, "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
            "token_endpoint_auth_methods_supported": ["client_secret_post"],
        });
        certificate.serve_http(port, move |asked| match asked.fields.get("client_secret") {
            None => (200, 0, configuration.clone()),
            Some(secret) if secret == SECRET => (200, 0, json!({ "id_token": asked.fields["code"] })),
            Some(_) => (401, 0, json!({ "error": "invalid_client" })),
        });
        OddIssuer { url, port, certificate }
    }

    /// Returns a node file that may reach it.
    pub fn admitted_in(&self, node_file: &str) -> String {
        self.certificate.trusted_in(&with_port(node_file, self.port))
    }

    /// Returns the body that sets it up for a customer.
    pub fn settings(&self) -> Value {
        json!({ "issuer": self.url, "client_id": "panel", "client_secret": SECRET })
    }

    /// Returns the URL to which a browser comes back from `link`, as `subject`.
    pub fn way_back(&self, link: &str, subject: &str) -> String {
        self.way_back_with(link, json!({ "sub": subject }))
    }

    /// Does the same with a good token that has these `changes`, among which `alg` counts too.
    pub fn way_back_with(&self, link: &str, changes: Value) -> String {
        let query = query_of(link);
        let end_s = UNIX_EPOCH.elapsed().expect("a clock").as_secs() + 600;
        let mut claims = json!({ "alg": "RS256", "iss": self.url, "aud": query["client_id"], "exp": end_s, "nonce": query["nonce"] });
        changes.as_object().into_iter().flatten().for_each(|(name, value)| claims[name] = value.clone());
        let token = [json!({ "alg": claims["alg"] }), claims, json!("signature")]
            .map(|it| BASE64URL_NOPAD.encode(it.to_string().as_bytes()));
        format!("{}?state={}&code={}", query["redirect_uri"], query["state"], token.join("."))
    }
}

//! A mock of Microsoft's token endpoint and of Graph, on port 443 of a test's own network.
//!
//! It follows Microsoft's documents: certificate credentials with PS256 and `x5t#S256`; a token for
//! one cloud; `$top` up to 999 and an opaque `@odata.nextLink`; `proxyAddresses` only by `$select`;
//! 429 with `Retry-After`; 401 for an expired token; 403 without consent.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{RSA_PSS_2048_8192_SHA256, UnparsedPublicKey};
use data_encoding::BASE64URL_NOPAD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::ParsedCertificate;
use serde_json::{Value, json};

use super::tls_server::{Answer, Asked, Certificate};
use crate::tools::lock;

/// The tenant's id.
pub const TENANT: &str = "0a0a0a0a-1b1b-2c2c-3d3d-4e4e4e4e4e4e";
/// The application's id.
pub const CLIENT: &str = "5f5f5f5f-6a6a-7b7b-8c8c-9d9d9d9d9d9d";
/// Each cloud with its two hosts.
pub const CLOUDS: [[&str; 3]; 3] = [
    ["global", "login.microsoftonline.com", "graph.microsoft.com"],
    ["gcc_high", "login.microsoftonline.us", "graph.microsoft.us"],
    ["dod", "login.microsoftonline.us", "dod-graph.microsoft.us"],
];

/// What happens to one request for a page.
pub enum Incident {
    /// Nothing.
    None,
    /// The token has expired.
    Expiry,
    /// It gets this answer.
    Answer(Answer),
}

/// The state of the tenant.
#[derive(Default)]
pub struct Tenant {
    /// Its place in [`CLOUDS`].
    pub cloud: usize,
    /// The uploaded certificate in PEM.
    pub certificate: String,
    /// The users.
    pub users: Vec<Value>,
    /// The groups; `None` without consent to read them.
    pub groups: Option<Vec<Value>>,
    /// The mail contacts; `None` without consent to read them.
    pub contacts: Option<Vec<Value>>,
    /// The incidents of the next requests.
    pub incidents: VecDeque<Incident>,
    /// Requests that came before a `Retry-After` was over.
    pub early_requests: usize,
    throttled_until: Option<Instant>,
    token: Option<String>,
    assertion_ids: BTreeSet<String>,
}

/// The running mock.
pub struct Graph {
    /// The certificate of all its hosts.
    pub certificate: Certificate,
    tenant: Arc<Mutex<Tenant>>,
}

fn error(status: u16, code: &str) -> Answer {
    (status, 0, json!({ "error": { "code": code, "message": code } }))
}

impl Tenant {
    fn verify(&mut self, asked: &Asked) -> Option<()> {
        let [_, login, graph] = CLOUDS[self.cloud];
        let (signed, signature) = asked.fields.get("client_assertion")?.rsplit_once('.')?;
        let decode = |text: &str| BASE64URL_NOPAD.decode(text.as_bytes()).ok();
        let parts: Vec<Value> =
            signed.split('.').map(|it| serde_json::from_slice(&decode(it)?).ok()).collect::<Option<_>>()?;
        let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes()).ok()?;
        let key = ParsedCertificate::try_from(&certificate).ok()?.subject_public_key_info();
        UnparsedPublicKey::new(&RSA_PSS_2048_8192_SHA256, &*key)
            .verify(signed.as_bytes(), &decode(signature)?)
            .ok()?;
        let [header, claims] = parts.first_chunk()?;
        let now_s = UNIX_EPOCH.elapsed().ok()?.as_secs();
        let (from_s, until_s) = claims["nbf"].as_u64().zip(claims["exp"].as_u64())?;
        let endpoint = format!("https://{login}/{TENANT}/oauth2/v2.0/token");
        let is_good = header["alg"] == "PS256"
            && header["x5t#S256"] == BASE64URL_NOPAD.encode(digest(&SHA256, &certificate).as_ref())
            && format!("https://{}{}", asked.headers["host"], asked.path) == endpoint
            && claims["aud"] == endpoint
            && claims["iss"] == CLIENT
            && claims["sub"] == CLIENT
            && asked.fields["client_id"] == CLIENT
            && (from_s..until_s).contains(&now_s)
            && until_s - from_s <= 600
            && self.assertion_ids.insert(claims["jti"].as_str()?.into())
            && asked.fields["grant_type"] == "client_credentials"
            && asked.fields["client_assertion_type"]
                == "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
            && asked.fields["scope"] == format!("https://{graph}/.default");
        is_good.then_some(())
    }

    fn token(&mut self, asked: &Asked) -> Answer {
        if self.verify(asked).is_none() {
            return (
                401,
                0,
                json!({ "error": "invalid_client", "error_description": "AADSTS700027: unknown certificate" }),
            );
        }
        self.token = Some(format!("token{}", self.assertion_ids.len()));
        (200, 0, json!({ "token_type": "Bearer", "expires_in": 3599, "access_token": self.token }))
    }

    fn page(&mut self, asked: &Asked) -> Answer {
        self.early_requests +=
            usize::from(self.throttled_until.take().is_some_and(|end| Instant::now() < end));
        match self.incidents.pop_front() {
            Some(Incident::Expiry) => self.token = None,
            Some(Incident::Answer(answer)) => {
                self.throttled_until = Some(Instant::now() + Duration::from_secs(answer.1));
                return answer;
            }
            Some(Incident::None) | None => {}
        }
        let host = CLOUDS[self.cloud][2];
        if asked.headers["host"] != host
            || asked.headers["authorization"].strip_prefix("Bearer ") != self.token.as_deref()
        {
            return error(401, "InvalidAuthenticationToken");
        }
        let number = |name: &str| {
            asked.fields.get(name).and_then(|it| it.trim_matches(['X', '\'']).parse::<usize>().ok())
        };
        let from = number("$skiptoken").unwrap_or(0);
        let top = number("$top").unwrap_or(100);
        let selected = &asked.fields["$select"];
        let all = match (&*asked.path, &self.groups, &self.contacts) {
            _ if top > 999 => return error(400, "Request_UnsupportedQuery"),
            ("/v1.0/users", ..) => &self.users,
            ("/v1.0/groups", Some(groups), _) => groups,
            ("/v1.0/contacts", _, Some(contacts)) => contacts,
            _ => return error(403, "Authorization_RequestDenied"),
        };
        let select =
            |object: &Value| Value::from_iter(selected.split(',').map(|name| (name, object[name].clone())));
        let mut page = json!({ "value": Value::from_iter(all.iter().skip(from).take(top).map(select)) });
        if from + top < all.len() {
            page["@odata.nextLink"] = format!(
                "https://{host}{}?$select={selected}&$top={top}&$skiptoken=X%27{}%27",
                asked.path,
                from + top
            )
            .into();
        }
        (200, 0, page)
    }
}

impl Graph {
    /// Starts it with an empty tenant.
    pub fn start() -> Graph {
        let hosts = Vec::from_iter(CLOUDS.iter().flat_map(|cloud| [cloud[1], cloud[2]]));
        let graph = Graph { certificate: Certificate::new(&hosts), tenant: Arc::default() };
        let tenant = graph.tenant.clone();
        graph.certificate.serve_http(443, move |asked| {
            if asked.path.ends_with("/token") {
                lock(&tenant).token(&asked)
            } else {
                lock(&tenant).page(&asked)
            }
        });
        graph
    }

    /// Returns the tenant, to be read or changed.
    pub fn tenant(&self) -> MutexGuard<'_, Tenant> {
        lock(&self.tenant)
    }
}

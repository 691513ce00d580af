//! Our key for a customer's application at Microsoft, and the assertions that it signs (RFC 7523).

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PSS_SHA256, RsaKeyPair};
use data_encoding::BASE64URL_NOPAD;
use holdfast_base::clock;
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::directory::settings::GraphKey;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_RSA_SHA256, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde_json::json;

const VALID_S: u64 = 730 * 86_400;
/// Time before and after now in which an assertion holds. Microsoft asks for ten minutes at most.
const MARGIN_S: u64 = 300;

/// Makes a key with its certificate. Takes up to a second.
pub(crate) fn generate(service: &str) -> anyhow::Result<GraphKey> {
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256)?;
    let mut params = CertificateParams::default();
    let now_s = clock::unix_s();
    let at = |unix_s| date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(unix_s);
    params.distinguished_name.push(DnType::CommonName, format!("{service:.40} directory sync"));
    params.not_before = at(now_s - MARGIN_S);
    params.not_after = at(now_s + VALID_S);
    Ok(GraphKey {
        private: key.serialize_pem(),
        certificate: params.self_signed(&key)?.pem(),
        expires_at: Timestamp(now_s + VALID_S),
    })
}

/// Signs the claim to be `client_id`, for the token endpoint `audience`.
pub(super) fn assertion(key: &GraphKey, client_id: &str, audience: &str) -> anyhow::Result<String> {
    let thumbprint = digest(&SHA256, &CertificateDer::from_pem_slice(key.certificate.as_bytes())?);
    let now_s = clock::unix_s();
    let id = String::from_iter((0..4).map(|_| format!("{:08x}", clock::random())));
    let parts = [
        json!({ "alg": "PS256", "typ": "JWT", "x5t#S256": BASE64URL_NOPAD.encode(thumbprint.as_ref()) }),
        json!({
            "aud": audience, "iss": client_id, "sub": client_id, "jti": id,
            "iat": now_s, "nbf": now_s - MARGIN_S, "exp": now_s + MARGIN_S,
        }),
    ];
    let signed = parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
    let private = RsaKeyPair::from_pkcs8(
        PrivatePkcs8KeyDer::from_pem_slice(key.private.as_bytes())?.secret_pkcs8_der(),
    )?;
    let mut signature = vec![0; private.public_modulus_len()];
    private.sign(&RSA_PSS_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut signature)?;
    Ok(format!("{signed}.{}", BASE64URL_NOPAD.encode(&signature)))
}

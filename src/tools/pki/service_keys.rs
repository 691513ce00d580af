//! Makes the keys of a new service.

use anyhow::Context;
use holdfast_core::text::hex;
use holdfast_relay::signing::Signing;
use holdfast_storage::Keyring;
use holdfast_tenancy::dkim_keys::DkimKeys;

fn random() -> anyhow::Result<[u8; 32]> {
    let mut secret = [0; 32];
    aws_lc_rs::rand::fill(&mut secret).ok().context("the system gives no random numbers")?;
    Ok(secret)
}

/// Returns the text of a `key_file` with one key.
pub fn keyring() -> anyhow::Result<String> {
    Ok(hex(&random()?) + "\n")
}

/// Returns the text of `[authentication] first_key_file`: a DKIM key that `keyring` wraps.
pub fn first_dkim_key(domain: &str, keyring: &str) -> anyhow::Result<String> {
    let signing = Signing::new(domain.into(), Keyring::parse(keyring)?);
    let key = signing.generate(&DkimKeys::of_service(domain)).map_err(anyhow::Error::msg)?;
    Ok(serde_json::to_string(&key)? + "\n")
}

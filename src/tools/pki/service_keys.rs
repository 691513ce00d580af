//! Makes the keys of a new service.

use anyhow::Context;
use aws_lc_rs::agreement::{PrivateKey, X25519};
use bech32::{Bech32, Hrp};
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

/// Returns the text of a file as `age-keygen` writes it, and its public key.
pub fn age_identity() -> anyhow::Result<(String, String)> {
    let secret = random()?;
    let public =
        PrivateKey::from_private_key(&X25519, &secret).ok().and_then(|it| it.compute_public_key().ok());
    let public = bech32::encode::<Bech32>(Hrp::parse("age")?, public.context("no X25519 key")?.as_ref())?;
    let secret = bech32::encode_upper::<Bech32>(Hrp::parse("age-secret-key-")?, &secret)?;
    Ok((format!("# public key: {public}\n{secret}\n"), public))
}

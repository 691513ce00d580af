//! The fuzz targets for what customers' directories and issuers send.

use data_encoding::BASE64URL_NOPAD;
use holdfast_core::queue::tables::mailboxes::NAME_BYTES_MAX;
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::directory::reading::Reading;
use holdfast_tenancy::sso::settings::Sso;
use holdfast_tenancy::sso::token;

/// No value yields a catch-all, a name that a list would refuse, or one for another domain.
pub(super) fn directory_values(input: &[u8]) -> u64 {
    let mut reading = Reading::default();
    let text = String::from_utf8_lossy(input);
    reading
        .add(&[("a.example".into(), "a.example".into())].into(), text.split('|').map(String::from), false)
        .unwrap();
    for name in reading.names.remove("a.example").unwrap_or_default() {
        assert!((1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control), "{name:?}");
    }
    assert!(reading.names.is_empty());
    [reading.counts.addresses, reading.counts.foreign, reading.counts.malformed]
        .iter()
        .fold(0, |all, it| 4 * all + *it.min(&3) as u64)
}

/// Claims pass only with our issuer and nonce.
pub(super) fn id_tokens(input: &[u8]) -> u64 {
    let sso = Sso { issuer: "i".into(), client_id: "c".into(), ..Sso::default() };
    let token =
        Vec::from_iter(input.split(|it| *it == b'|').map(|part| BASE64URL_NOPAD.encode(part))).join(".");
    let checked = token::identity(&token, &sso, "n", Timestamp(500));
    if checked.is_ok() {
        let claims: serde_json::Value =
            serde_json::from_slice(input.split(|it| *it == b'|').nth(1).unwrap()).unwrap();
        assert!(claims["iss"] == "i" && claims["nonce"] == "n");
    }
    checked.map_or_else(str::len, |it| 100 + it.subject.len()) as u64
}

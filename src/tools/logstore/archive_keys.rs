//! The keys of archives, in the format of `age`. New ones are post-quantum; X25519 keys still work.

use std::io::{self, Read, Write};

use age::armor::{ArmoredReader, ArmoredWriter, Format};
use age::secrecy::ExposeSecret;
use age::{Decryptor, Encryptor, IdentityFile, Recipient, pq};
use anyhow::{Context, anyhow, ensure};

/// Returns the text of a new key file as `age-keygen` writes it, and its public key.
pub fn generate() -> (String, String) {
    let identity = pq::Identity::generate();
    let public = identity.to_public().to_string();
    (format!("# public key: {public}\n{}\n", identity.to_string().expose_secret()), public)
}

/// True if `public` is a post-quantum key.
pub fn is_post_quantum(public: &str) -> bool {
    public.trim().parse::<pq::Recipient>().is_ok()
}

#[expect(deprecated, reason = "superusers and customers may have only an X25519 key")]
fn recipient(public: &str) -> anyhow::Result<Box<dyn Recipient>> {
    let public = public.trim();
    if let Ok(key) = public.parse::<pq::Recipient>() {
        return Ok(Box::new(key));
    }
    let key = public.parse::<age::x25519::Recipient>();
    Ok(Box::new(
        key.map_err(|_| anyhow!("`{public:.16}...` is no whole public key, as `age-keygen -y` prints it"))?,
    ))
}

/// Encrypts `input` to all `recipients`.
pub fn encrypt(mut input: impl Read, recipients: &[String], output: impl Write) -> anyhow::Result<()> {
    let keys = recipients.iter().map(|it| recipient(it)).collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(
        recipients.iter().all(|it| is_post_quantum(it) == is_post_quantum(&recipients[0])),
        "an X25519 key would undo the post-quantum ones; replace each by one from `age-keygen -pq`"
    );
    let mut writer = Encryptor::with_recipients(keys.iter().map(|it| &**it))?.wrap_output(output)?;
    io::copy(&mut input, &mut writer)?;
    Ok(writer.finish()?.flush()?)
}

/// Encrypts a short text to all `recipients`, as ASCII.
pub fn wrap(text: &[u8], recipients: &[String]) -> anyhow::Result<String> {
    let mut armored = ArmoredWriter::wrap_output(Vec::new(), Format::AsciiArmor)?;
    encrypt(text, recipients, &mut armored)?;
    Ok(String::from_utf8(armored.finish()?)?)
}

/// Decrypts a short text with one of the keys in `key_file`, which is that file's content.
pub fn unwrap(wrapped: &str, key_file: &[u8]) -> anyhow::Result<Vec<u8>> {
    let identities =
        IdentityFile::from_buffer(key_file).context("it is no file from age-keygen")?.into_identities()?;
    let decryptor = Decryptor::new(ArmoredReader::new(wrapped.as_bytes()))?;
    let mut text = Vec::new();
    decryptor.decrypt(identities.iter().map(|it| &**it as _))?.read_to_end(&mut text)?;
    Ok(text)
}

#[test]
fn each_recipient_opens_a_wrapped_key_and_nobody_else_does() {
    let [(ann, to_ann), (bob, to_bob), (eve, _)] = [(); 3].map(|()| generate());
    let wrapped = wrap(b"key", &[to_ann.clone(), format!(" {to_bob}\r\n")]).unwrap();
    assert_eq!(unwrap(&wrapped, ann.as_bytes()).unwrap(), b"key");
    assert_eq!(unwrap(&wrapped, bob.replace('\n', "\r\n").as_bytes()).unwrap(), b"key");
    assert!(unwrap(&wrapped, eve.as_bytes()).is_err());
    assert!(wrap(b"", &[to_ann[..500].into()]).unwrap_err().to_string().contains("no whole public key"));
}

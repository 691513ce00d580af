//! The file of one certificate: where it comes from, its chain and its key.
//!
//! One rename replaces all of them, so a key is never served before its certificate has arrived.

use std::collections::BTreeSet;
use std::path::PathBuf;

use holdfast_base::tls::x509::{self, X509};
use holdfast_base::tls::{certificate, pem_file};
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::PrivateKeyDer;

/// What a certificate was ordered under.
pub(super) struct Origin {
    pub(super) directory: String,
    pub(super) names: BTreeSet<String>,
    /// The digest of the key that `[smtp]` names. Whoever replaces that key wants a new public one too.
    pub(super) smtp_key: String,
}

impl Origin {
    fn directory_line(&self) -> String {
        format!("# Issued by {}\n", self.directory)
    }

    fn key_line(&self) -> String {
        format!("# Ordered while [smtp] had the key {}\n", self.smtp_key)
    }
}

/// A file, which need not exist.
pub(super) struct Stored {
    pub(super) file: PathBuf,
    /// The certificate, if the present authority has issued it for all the names.
    pub(super) served: Option<X509>,
    /// The key for the next order, unless that needs a new one.
    pub(super) key: Option<KeyPair>,
    /// The chain, if an earlier version has stored it without its key, which is that of `[smtp]`.
    pub(super) chain_without_key: Option<Vec<X509>>,
}

impl Stored {
    pub(super) fn read(file: PathBuf, origin: &Origin, smtp_key: &PrivateKeyDer<'_>) -> Stored {
        let text = pem_file::read(&file).unwrap_or_default();
        let chain = X509::parse_all(&text).unwrap_or_default();
        let own_key = certificate::key("", &file).ok();
        let lacks_key = own_key.is_none();
        let key = KeyPair::try_from(own_key.as_ref().unwrap_or(smtp_key)).ok();
        let key = key
            .filter(|key| chain.first().is_some_and(|it| it.public_key() == key.subject_public_key_info()));
        let is_usable = key.is_some() && text.starts_with(&origin.directory_line());
        let has_names = |leaf: &&X509| origin.names.iter().all(|name| leaf.has_name(name));
        Stored {
            file,
            served: chain.first().filter(|_| is_usable).filter(has_names).cloned(),
            key: key.filter(|_| lacks_key || text.contains(&origin.key_line())),
            chain_without_key: (lacks_key && is_usable).then_some(chain),
        }
    }

    /// Writes a chain where the next reload finds it.
    pub(super) fn replace(&self, origin: &Origin, chain: &[X509], key: &KeyPair) -> anyhow::Result<()> {
        let text = [origin.directory_line(), origin.key_line(), x509::bundle(chain), key.serialize_pem()];
        pem_file::replace(&self.file, &text.concat(), 0o600)
    }
}

#[test]
fn a_certificate_outlasts_the_key_of_smtp_and_an_earlier_versions_keeps_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("acme.crt");
    let names = vec!["mx.example".to_string()];
    let [old, new] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let leaf = rcgen::CertificateParams::new(names.clone()).unwrap().self_signed(&old).unwrap();
    let chain = [X509::from_der(leaf.der()).unwrap()];
    let origin = |key: &str| Origin {
        directory: "ca".into(),
        names: names.iter().cloned().collect(),
        smtp_key: key.into(),
    };
    let read = |name: &str, key: &KeyPair| {
        let stored =
            Stored::read(file.clone(), &origin(name), &PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        [stored.served.is_some(), stored.key.is_some(), stored.chain_without_key.is_some()]
    };
    assert_eq!(read("old", &old), [false; 3]);
    pem_file::replace(&file, &(origin("old").directory_line() + &x509::bundle(&chain)), 0o600).unwrap();
    assert_eq!([read("old", &old), read("new", &new)], [[true; 3], [false; 3]]);
    let stored = Stored { file: file.clone(), served: None, key: None, chain_without_key: None };
    stored.replace(&origin("old"), &chain, &old).unwrap();
    assert_eq!([read("old", &old), read("new", &new)], [[true, true, false], [true, false, false]]);
}

//! Pure. DANE for SMTP (RFC 7672, RFC 7671): selects usable TLSA records and checks certificates.
//!
//! | usage | what it vouches for | names and dates |
//! | --- | --- | --- |
//! | 0, 1 (PKIX) | nothing here: unusable (RFC 7672 §3.1.3) | |
//! | 2 (DANE-TA) | an authority that the server sends along | checked |
//! | 3 (DANE-EE) | the server's own certificate or key | not looked at (RFC 7672 §3.1.1) |
//!
//! Under usage 2, X.509 version 1 is accepted, and so is a host's name in the common name alone.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, SHA512, digest};
use holdfast_base::tls::raw_key::{RawKeyVerifier, key_of};
use holdfast_core::text::hex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use serde::{Deserialize, Serialize};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Most TLSA records considered for one name; two or three are usual.
const RECORDS_MAX: usize = 32;

/// Most bytes of a record's data that are printed: the length of the longest digest.
const TEXT_BYTES_MAX: usize = 64;

/// Usage of a record that names an authority.
const TRUST_ANCHOR: u8 = 2;
/// Usage of a record that names the server's own certificate or key.
const END_ENTITY: u8 = 3;

/// A TLSA record (RFC 6698 §2.1).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tlsa {
    /// Certificate usage.
    pub usage: u8,
    /// 0 for the whole certificate, 1 for its public key.
    pub selector: u8,
    /// 0 for the octets themselves, 1 for their SHA-256, 2 for their SHA-512.
    pub matching: u8,
    /// The bytes or digest that the selected part must equal.
    pub data: Vec<u8>,
}

impl Tlsa {
    fn is_usable(&self) -> bool {
        let length = match self.matching {
            0 => !self.data.is_empty(),
            1 => self.data.len() == 32,
            2 => self.data.len() == 64,
            _ => false,
        };
        matches!(self.usage, TRUST_ANCHOR | END_ENTITY) && self.selector <= 1 && length
    }

    fn matches(&self, certificate: &CertificateDer<'_>) -> bool {
        // Only the key is parsed, because the rest is irrelevant and may be malformed (RFC 7672
        // §3.1.1).
        let key = if self.selector == 0 { None } else { Some(key_of(certificate)) };
        let selected = match &key {
            None => certificate.as_ref(),
            Some(Ok(key)) => key.as_ref(),
            Some(Err(_)) => return false,
        };
        match self.matching {
            1 => digest(&SHA256, selected).as_ref() == self.data,
            2 => digest(&SHA512, selected).as_ref() == self.data,
            _ => selected == self.data,
        }
    }
}

/// The usable records of a server, and the names that a certificate under an authority may carry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DaneAnchors {
    records: Vec<Tlsa>,
    names: Vec<String>,
    /// True if the records stand for a route's pinned keys.
    are_pins: bool,
}

impl DaneAnchors {
    /// Treats a route's pinned keys as TLSA records `3 1 1` of the host `name`.
    pub fn of_pins(pins: &[[u8; 32]], name: &str) -> Option<DaneAnchors> {
        let pinned =
            |pin: &[u8; 32]| Tlsa { usage: END_ENTITY, selector: 1, matching: 1, data: pin.to_vec() };
        let anchors = DaneAnchors::new(pins.iter().map(pinned).collect(), vec![name.to_owned()])?;
        Some(DaneAnchors { are_pins: true, ..anchors })
    }

    /// Keeps the usable records; `None` if there are none. Only the strongest digest counts for
    /// each usage and selector (RFC 7671 §9). `names` are the server's name and the domain that has
    /// it as MX.
    pub fn new(records: Vec<Tlsa>, names: Vec<String>) -> Option<DaneAnchors> {
        let mut usable: Vec<Tlsa> = records.into_iter().take(RECORDS_MAX).filter(Tlsa::is_usable).collect();
        let strong: Vec<(u8, u8)> =
            usable.iter().filter(|r| r.matching == 2).map(|r| (r.usage, r.selector)).collect();
        usable.retain(|r| r.matching != 1 || !strong.contains(&(r.usage, r.selector)));
        (!usable.is_empty()).then_some(DaneAnchors { records: usable, names, are_pins: false })
    }

    /// True if a record matches a certificate of `chain`. Names, dates and signatures are not
    /// checked.
    pub fn name_one_of(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.records.iter().any(|record| {
            let named = if record.usage == END_ENTITY { chain.get(..1) } else { chain.get(1..) };
            named.is_some_and(|named| named.iter().any(|certificate| record.matches(certificate)))
        })
    }

    /// Returns the records in zone file format.
    pub fn texts(&self) -> Vec<String> {
        let text = |r: &Tlsa| {
            // A digest is printed in full; a whole certificate or key is cut.
            let more = if r.data.len() > TEXT_BYTES_MAX { "..." } else { "" };
            let data = hex(&r.data[..r.data.len().min(TEXT_BYTES_MAX)]);
            format!("{} {} {} {data}{more}", r.usage, r.selector, r.matching)
        };
        self.records.iter().map(text).collect()
    }

    /// Returns "TLSA record" or "pinned key", for messages.
    pub fn what(&self) -> &'static str {
        if self.are_pins { "pinned key" } else { "TLSA record" }
    }

    /// Returns the name to send as SNI (RFC 7672 §8.1).
    pub fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    /// Checks a server's chain against the records.
    ///
    /// # Errors
    /// Says why the chain does not match.
    pub fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
        provider: &CryptoProvider,
    ) -> Result<(), Error> {
        if self.records.iter().any(|r| r.usage == END_ENTITY && r.matches(leaf)) {
            return Ok(());
        }
        let authorities = self.records.iter().filter(|r| r.usage == TRUST_ANCHOR);
        // The server may omit an authority whose whole certificate is in a record.
        let whole = authorities.clone().filter(|r| (r.selector, r.matching) == (0, 0));
        let published: Vec<CertificateDer<'_>> =
            whole.map(|r| CertificateDer::from(r.data.as_slice())).collect();
        let sent = others.iter().filter(|c| authorities.clone().any(|r| r.matches(c)));
        let trusted: Vec<_> =
            sent.clone().chain(&published).filter_map(|c| webpki::anchor_from_trusted_cert(c).ok()).collect();
        if trusted.is_empty() {
            return Err(Error::General(format!("no {} matches the certificate", self.what())));
        }
        let refused = |e: webpki::Error| match e {
            webpki::Error::CertExpired { .. } => CertificateError::Expired.into(),
            e => Error::General(format!("under the authority of TLSA: {e}")),
        };
        let common = common_name(leaf);
        let algorithms = provider.signature_verification_algorithms.all;
        let verified = EndEntityCert::try_from(leaf).and_then(|entity| {
            let usage = KeyUsage::server_auth();
            entity.verify_for_usage(algorithms, &trusted, others, now, usage, None, None)?;
            Ok(entity)
        });
        let entity = match verified {
            Ok(entity) => Some(entity),
            // Version 1 certificates and leaves marked as authorities pass: OpenSSL makes them by
            // default, and other senders accept them.
            Err(webpki::Error::UnsupportedCertVersion | webpki::Error::CaUsedAsEndEntity)
                if sent
                    .clone()
                    .chain(&published)
                    .any(|authority| is_issued_by(leaf, authority, now, algorithms)) =>
            {
                EndEntityCert::try_from(leaf).ok()
            }
            Err(e) => return Err(refused(e)),
        };
        let carries = |name: &String| {
            let is_common = common.as_ref().is_some_and(|common| is_named(common, name));
            let name = ServerName::try_from(name.as_str());
            let is_valid_for =
                |name| entity.as_ref().is_some_and(|e| e.verify_is_valid_for_subject_name(&name).is_ok());
            is_common || name.is_ok_and(is_valid_for)
        };
        if self.names.iter().any(carries) { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

/// True if `authority` signed `leaf` directly, and both are valid at `now`.
fn is_issued_by(
    leaf: &CertificateDer<'_>,
    authority: &CertificateDer<'_>,
    now: UnixTime,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let (Ok((_, leaf)), Ok((_, issuer))) =
        (X509Certificate::from_der(leaf), X509Certificate::from_der(authority))
    else {
        return false;
    };
    let counts = |certificate: &X509Certificate<'_>| {
        let from = certificate.validity().not_before;
        let to = certificate.validity().not_after;
        (from.timestamp()..=to.timestamp()).contains(&(now.as_secs() as i64))
    };
    let Ok(key) = key_of(authority) else { return false };
    leaf.issuer().as_raw() == issuer.subject().as_raw()
        && counts(&leaf)
        && counts(&issuer)
        && RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
            let signed = leaf.tbs_certificate.as_ref();
            let signature = &leaf.signature_value.data;
            algorithms.iter().any(|one| key.verify_signature(*one, signed, signature).is_ok())
        })
}

/// True if the common name matches `name`. A wildcard matches one label.
pub(super) fn is_named(common: &str, name: &str) -> bool {
    let rest = common.strip_prefix("*.").zip(name.split_once('.'));
    common.eq_ignore_ascii_case(name) || rest.is_some_and(|(own, (_, rest))| own.eq_ignore_ascii_case(rest))
}

/// Returns the common name, which counts only without subject alternative names (RFC 7672 §3.2.3).
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    if parsed.subject_alternative_name().ok()?.is_some() {
        return None;
    }
    let name = parsed.subject().iter_common_name().next()?.as_str().ok()?;
    Some(name.into())
}

/// Accepts only a certificate that matches the records.
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) anchors: Arc<DaneAnchors>,
    pub(crate) signatures: RawKeyVerifier,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.anchors.check(leaf, others, now, &self.signatures.provider)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;

    struct Chain {
        leaf: CertificateDer<'static>,
        authority: CertificateDer<'static>,
    }

    fn chain(name: &str, days: i64) -> Chain {
        chain_of(CertificateParams::new(vec![name.to_string()]).unwrap(), days)
    }

    fn chain_of(mut own: CertificateParams, days: i64) -> Chain {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let authority = params.self_signed(&key).unwrap();
        let issuer = Issuer::new(params, key);
        own.not_before = rcgen::date_time_ymd(2020, 1, 1);
        own.not_after = rcgen::date_time_ymd(if days < 0 { 2021 } else { 2120 }, 1, 1);
        let leaf =
            own.signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &issuer).unwrap();
        Chain { leaf: leaf.der().clone(), authority: authority.der().clone() }
    }

    fn record(usage: u8, selector: u8, matching: u8, of: &CertificateDer<'_>) -> Tlsa {
        let (_, parsed) = X509Certificate::from_der(of).unwrap();
        let selected = if selector == 0 { of.as_ref() } else { parsed.public_key().raw };
        let data = match matching {
            1 => digest(&SHA256, selected).as_ref().to_vec(),
            2 => digest(&SHA512, selected).as_ref().to_vec(),
            _ => selected.to_vec(),
        };
        Tlsa { usage, selector, matching, data }
    }

    fn check(records: Vec<Tlsa>, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> bool {
        let Some(anchors) = DaneAnchors::new(records, vec!["mx.example".into(), "example".into()]) else {
            return false;
        };
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_750_000_000));
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        anchors.check(leaf, others, now, &provider).is_ok()
    }

    #[test]
    fn each_usage_selector_and_matching_type_is_checked() {
        let good = chain("mx.example", 100);
        let stranger = chain("stranger.example", 100);
        let old = chain("mx.example", -1);
        let all = [good.authority.clone()];
        for (selector, matching) in [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1), (1, 2)] {
            let of = |usage, certificate| vec![record(usage, selector, matching, certificate)];
            let what = format!("{selector} {matching}");
            assert!(check(of(3, &good.leaf), &good.leaf, &[]), "3 {what}");
            assert!(check(of(3, &stranger.leaf), &stranger.leaf, &[]), "3 {what}: a name is not looked at");
            assert!(check(of(3, &old.leaf), &old.leaf, &[]), "3 {what}: nor is a date");
            assert!(!check(of(3, &stranger.leaf), &good.leaf, &all), "3 {what}: another certificate");
            assert!(!check(of(3, &good.authority), &good.leaf, &all), "3 {what}: not the server's own");
            assert!(check(of(2, &good.authority), &good.leaf, &all), "2 {what}");
            assert!(!check(of(2, &good.leaf), &good.leaf, &all), "2 {what}: not an authority");
            let others = [stranger.authority.clone()];
            assert!(!check(of(2, &stranger.authority), &stranger.leaf, &others), "2 {what}: another name");
            assert!(!check(of(2, &stranger.authority), &good.leaf, &others), "2 {what}: did not sign it");
            assert!(
                !check(of(2, &old.authority), &old.leaf, std::slice::from_ref(&old.authority)),
                "2 {what}: too old"
            );
            let unsent = (selector, matching) == (0, 0);
            assert_eq!(check(of(2, &good.authority), &good.leaf, &[]), unsent, "2 {what}: not sent along");
            for usage in [0, 1] {
                assert!(!check(of(usage, &good.leaf), &good.leaf, &all), "{usage} {what} is unusable");
            }
        }
    }

    /// RFC 7672 §3.2.3: many private authorities write only a common name.
    #[test]
    fn a_common_name_counts_only_without_alternative_names() {
        for (common, others, is_good) in [
            ("MX.example", &[][..], true),
            ("other.example", &[], false),
            ("mx.example", &["b.example"], false),
            ("*.example", &[], true),
            ("*.mx.example", &[], false),
        ] {
            let others: Vec<String> = others.iter().map(|name| name.to_string()).collect();
            let mut params = CertificateParams::new(others).unwrap();
            params.distinguished_name.push(rcgen::DnType::CommonName, common);
            let own = chain_of(params, 100);
            let records = vec![record(2, 1, 1, &own.authority)];
            assert_eq!(check(records, &own.leaf, std::slice::from_ref(&own.authority)), is_good, "{common}");
        }
    }

    /// OpenSSL marks a certificate as an authority by default, and other senders accept such a
    /// leaf.
    #[test]
    fn a_leaf_marked_as_an_authority_is_accepted() {
        let own = |days| {
            let mut params = CertificateParams::new(vec!["mx.example".to_string()]).unwrap();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            chain_of(params, days)
        };
        let good = own(100);
        let old = own(-1);
        let stranger = own(100);
        let by = |chain: &Chain, authority: &Chain| {
            let others = std::slice::from_ref(&authority.authority);
            check(vec![record(2, 1, 1, &authority.authority)], &chain.leaf, others)
        };
        assert!(by(&good, &good) && !by(&old, &old) && !by(&good, &stranger));
    }

    /// Splits a DER value into its elements, each with its header.
    fn parts(der: &[u8]) -> Vec<&[u8]> {
        let size = |der: &[u8]| match der[1] {
            short @ ..0x80 => (2, usize::from(short)),
            long => {
                let octets = &der[2..2 + usize::from(long & 0x7f)];
                (2 + octets.len(), octets.iter().fold(0, |sum, octet| sum << 8 | usize::from(*octet)))
            }
        };
        let mut rest = &der[size(der).0..];
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let (header, content) = size(rest);
            let (part, more) = rest.split_at(header + content);
            rest = more;
            parts = [parts, vec![part]].concat();
        }
        parts
    }

    fn in_der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let length = match content.len() {
            short @ ..0x80 => vec![short as u8],
            long @ ..0x100 => vec![0x81, long as u8],
            long => [&[0x82][..], &(long as u16).to_be_bytes()].concat(),
        };
        [&[tag][..], &length, &content].concat()
    }

    /// Version 1 certificates have no extensions (RFC 5280 §4.1.2.1). Some private authorities
    /// still issue them.
    #[test]
    fn a_version_1_certificate_is_accepted() {
        let mut own = CertificateParams::new(Vec::new()).unwrap();
        own.distinguished_name.push(rcgen::DnType::CommonName, "mx.example");
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let authority = params.self_signed(&key).unwrap().der().clone();
        let signing = &aws_lc_rs::signature::ECDSA_P256_SHA256_ASN1_SIGNING;
        let signer = aws_lc_rs::signature::EcdsaKeyPair::from_pkcs8(signing, key.serialized_der()).unwrap();
        let newer = own
            .signed_by(
                &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
                &Issuer::new(params, key),
            )
            .unwrap();
        let [to_be_signed, algorithm, _] = parts(newer.der())[..] else { panic!("a certificate has three") };
        // Version 1 lacks the first field, the version, and the last, the extensions.
        let older = in_der(0x30, &parts(to_be_signed)[1..7]);
        let by = |signed: &[u8]| {
            let signature = signer.sign(&aws_lc_rs::rand::SystemRandom::new(), signed).unwrap();
            let signature = in_der(3, &[&[0], signature.as_ref()]);
            CertificateDer::from(in_der(0x30, &[&older, algorithm, &signature]))
        };
        let good = by(&older);
        let forged = by(b"another");
        let (_, parsed) = X509Certificate::from_der(&good).unwrap();
        assert_eq!(parsed.version(), x509_parser::x509::X509Version::V1);
        let records = || vec![record(2, 1, 1, &authority)];
        let others = std::slice::from_ref(&authority);
        assert!(check(records(), &good, others) && !check(records(), &forged, others));
        assert!(check(vec![record(3, 1, 1, &good)], &good, &[]));
    }

    #[test]
    fn a_pin_matches_only_its_key() {
        let good = chain("mx.example", 100);
        let stranger = chain("mx.example", 100);
        let pin = |of| record(3, 1, 1, of).data.try_into().unwrap();
        let anchors = DaneAnchors::of_pins(&[[0; 32], pin(&good.leaf)], "mx.example").unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let check = |leaf| anchors.check(leaf, &[], UnixTime::now(), &provider);
        assert!(check(&good.leaf).is_ok());
        assert!(check(&stranger.leaf).unwrap_err().to_string().contains("no pinned key matches"));
        assert_eq!(DaneAnchors::of_pins(&[], "mx.example"), None);
    }

    #[test]
    fn unusable_records_and_weaker_digests_are_ignored() {
        let good = chain("mx.example", 100);
        let short = Tlsa { data: vec![1; 31], ..record(3, 1, 1, &good.leaf) };
        for bad in [
            short,
            Tlsa { matching: 3, ..record(3, 1, 1, &good.leaf) },
            Tlsa { selector: 2, ..record(3, 1, 1, &good.leaf) },
            Tlsa { usage: 255, ..record(3, 1, 1, &good.leaf) },
            Tlsa { data: vec![], ..record(3, 1, 0, &good.leaf) },
        ] {
            assert_eq!(DaneAnchors::new(vec![bad], vec![]), None);
        }
        let wrong = Tlsa { data: vec![7; 64], ..record(3, 1, 2, &good.leaf) };
        assert!(!check(vec![record(3, 1, 1, &good.leaf), wrong.clone()], &good.leaf, &[]));
        // A next key published with a weaker digest than the present one is ignored, so mail waits
        // once it is used.
        let published = DaneAnchors::new(vec![record(3, 1, 1, &good.leaf), wrong.clone()], vec![]).unwrap();
        assert!(!published.name_one_of(std::slice::from_ref(&good.leaf)));
        assert!(check(vec![record(3, 0, 1, &good.leaf), wrong], &good.leaf, &[]), "another selector");
    }
}

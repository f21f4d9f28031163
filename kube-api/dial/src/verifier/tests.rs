use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, date_time_ymd,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, SupportedProtocolVersion};

use super::*;

fn key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

/// What `openssl req -x509` makes.
fn params() -> CertificateParams {
    let mut params = CertificateParams::new(["reg.test".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn self_signed(key: &KeyPair, change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
    let mut params = params();
    change(&mut params);
    params.self_signed(key).unwrap().der().clone()
}

/// The client's error, or nothing; the same in both versions of TLS.
async fn handshake(
    verifier: impl Fn() -> Verifier,
    shown: &CertificateDer<'static>,
    key: &KeyPair,
) -> String {
    let attempt = async |version: &'static SupportedProtocolVersion| {
        let signer =
            ring::sign::any_supported_type(&PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap();
        let shown = SingleCertAndKey::from(CertifiedKey::new(vec![shown.clone()], signer));
        let server = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let server = server.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
        let server = tokio_rustls::TlsAcceptor::from(Arc::new(server.with_cert_resolver(Arc::new(shown))));
        let client = Arc::new(verifier().client_config().unwrap().with_no_client_auth());
        let (near, far) = tokio::io::duplex(64 << 10);
        let connect = tokio_rustls::TlsConnector::from(client).connect("reg.test".try_into().unwrap(), near);
        tokio::join!(connect, server.accept(far)).0.err().map(|error| error.to_string()).unwrap_or_default()
    };
    let found = attempt(&rustls::version::TLS13).await;
    assert_eq!(attempt(&rustls::version::TLS12).await.is_empty(), found.is_empty(), "{found}");
    found
}

#[tokio::test]
async fn a_trusted_self_signed_certificate_is_good_within_its_limits() {
    let key = key();
    let other_name = CertificateParams::new(["other.test".to_owned()]).unwrap().subject_alt_names;
    for (certificate, expected) in [
        (self_signed(&key, |_| {}), ""),
        (self_signed(&key, |params| params.subject_alt_names = other_name), "not valid for name"),
        (self_signed(&key, |params| params.not_after = date_time_ymd(2001, 1, 1)), "Expired"),
        (self_signed(&key, |params| params.not_before = date_time_ymd(3001, 1, 1)), "NotValidYet"),
        (
            self_signed(&key, |params| {
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
            }),
            "InvalidPurpose",
        ),
    ] {
        let found = handshake(|| Verifier::new([certificate.clone()]), &certificate, &key).await;
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{expected}: {found}");
    }
}

#[tokio::test]
async fn a_copy_or_a_lookalike_is_refused() {
    let (trusted, thief) = (self_signed(&key(), |_| {}), key());
    let verifier = || Verifier::new([trusted.clone()]);
    assert!(handshake(verifier, &trusted, &thief).await.contains("BadSignature"));
    let lookalike = self_signed(&thief, |_| {});
    assert!(handshake(verifier, &lookalike, &thief).await.contains("UnknownIssuer"));
    assert_eq!(handshake(Verifier::insecure, &lookalike, &thief).await, "");
    assert!(handshake(Verifier::insecure, &trusted, &thief).await.contains("BadSignature"));
}

#[tokio::test]
async fn a_ca_vouches_for_what_it_has_signed() {
    let (ca_key, key) = (key(), key());
    let mut leaf = CertificateParams::new(["reg.test".to_owned()]).unwrap();
    leaf.distinguished_name.push(rcgen::DnType::CommonName, "leaf");
    let leaf = leaf.signed_by(&key, &Issuer::new(params(), &ca_key)).unwrap().der().clone();
    assert_eq!(handshake(|| Verifier::new([self_signed(&ca_key, |_| {})]), &leaf, &key).await, "");
    assert!(
        handshake(|| Verifier::new([self_signed(&key, |_| {})]), &leaf, &key).await.contains("BadSignature")
    );
}

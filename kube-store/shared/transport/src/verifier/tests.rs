use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, date_time_ymd,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, SupportedProtocolVersion};

use super::*;

fn key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

/// Returns certificate parameters like those of `openssl req -x509`, with `CA:TRUE`.
fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::new(["reg.test".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn self_signed(key: &KeyPair, change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
    let mut params = ca_params();
    change(&mut params);
    params.self_signed(key).unwrap().der().clone()
}

/// Runs a handshake with TLS 1.3 and 1.2, and asserts that both succeed or both fail. Returns the client's
/// error, or an empty string.
async fn handshake(
    verifier: impl Fn() -> Verifier,
    presented: &CertificateDer<'static>,
    key: &KeyPair,
) -> String {
    let attempt = async |version: &'static SupportedProtocolVersion| {
        let provider = crate::crypto_provider();
        let signer =
            provider.key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap();
        let presented = SingleCertAndKey::from(CertifiedKey::new(vec![presented.clone()], signer));
        let server = ServerConfig::builder_with_provider(Arc::new(provider));
        let server = server.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
        let server =
            tokio_rustls::TlsAcceptor::from(Arc::new(server.with_cert_resolver(Arc::new(presented))));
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
async fn trusted_self_signed_cert_is_checked_for_name_validity_and_usage() {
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
async fn verifier_rejects_copied_or_lookalike_certificate() {
    let trusted = self_signed(&key(), |_| {});
    let attacker_key = key();
    let verifier = || Verifier::new([trusted.clone()]);
    assert!(handshake(verifier, &trusted, &attacker_key).await.contains("BadSignature"));
    let lookalike = self_signed(&attacker_key, |_| {});
    assert!(handshake(verifier, &lookalike, &attacker_key).await.contains("BadSignature"));
    assert_eq!(handshake(Verifier::insecure, &lookalike, &attacker_key).await, "");
    assert!(handshake(Verifier::insecure, &trusted, &attacker_key).await.contains("BadSignature"));
}

#[tokio::test]
async fn verifier_accepts_leaf_signed_by_trusted_ca() {
    let ca_key = key();
    let key = key();
    let mut leaf = CertificateParams::new(["reg.test".to_owned()]).unwrap();
    leaf.distinguished_name.push(rcgen::DnType::CommonName, "leaf");
    let leaf = leaf.signed_by(&key, &Issuer::new(ca_params(), &ca_key)).unwrap().der().clone();
    assert_eq!(handshake(|| Verifier::new([self_signed(&ca_key, |_| {})]), &leaf, &key).await, "");
    assert!(
        handshake(|| Verifier::new([self_signed(&key, |_| {})]), &leaf, &key).await.contains("BadSignature")
    );
}

macro_rules! openssl {
    ($name:literal) => {
        CertificateDer::from_pem_slice(include_bytes!(concat!("openssl/", $name, ".pem"))).unwrap()
    };
}

/// Verifies a client chain `days` days after the files in `openssl` were issued. Returns the error, or an
/// empty string.
fn verify_client_after(
    trusted: &CertificateDer<'static>,
    presented: &[&CertificateDer<'static>],
    days: i64,
) -> String {
    let issued_at = x509_parser::parse_x509_certificate(&openssl!("ca-256")).unwrap().1.validity().not_before;
    let now = Duration::from_secs((issued_at.timestamp() + days * 86_400).try_into().unwrap());
    let intermediates: Vec<_> = presented[1..].iter().map(|der| (*der).clone()).collect();
    let result = Verifier::new([trusted.clone()]).verify_client(
        presented[0],
        &intermediates,
        UnixTime::since_unix_epoch(now),
    );
    result.err().map(|error| error.to_string().replace("invalid peer certificate: ", "")).unwrap_or_default()
}

#[test]
fn openssl_generated_certs_are_accepted_and_fully_checked() {
    let unrelated_ca = self_signed(&key(), |_| {});
    for (ca, leaf, name) in [
        (openssl!("ca-256"), openssl!("version-1"), "version-1"),
        (openssl!("ca-256"), openssl!("sha512-256"), "sha512-256"),
        (openssl!("ca-384"), openssl!("sha512-384"), "sha512-384"),
        (openssl!("ca-521"), openssl!("sha512-521"), "sha512-521"),
        (openssl!("ca-521"), openssl!("sha256-521"), "sha256-521"),
    ] {
        assert_eq!(
            [verify_client_after(&ca, &[&leaf], 1), verify_client_after(&leaf, &[&leaf], 1)],
            ["", ""],
            "{name}"
        );
        assert_eq!(
            [verify_client_after(&ca, &[&leaf], -1), verify_client_after(&ca, &[&leaf], 40_000)],
            ["NotValidYet", "Expired"],
            "{name}"
        );
        assert_eq!(verify_client_after(&unrelated_ca, &[&leaf, &ca], 1), "UnknownIssuer", "{name}");
        let mut renamed = leaf.to_vec();
        renamed[leaf.windows(name.len()).position(|part| part == name.as_bytes()).unwrap()] = b'x';
        assert_eq!(verify_client_after(&ca, &[&renamed.into()], 1), "BadSignature", "{name}");
    }
}

#[test]
fn verifier_accepts_only_valid_ca_as_issuer() {
    type CertParamsEdit = fn(&mut CertificateParams);
    let issuer_key = key();
    let named = |name: &str, change: CertParamsEdit| {
        let mut params = ca_params();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        change(&mut params);
        params
    };
    let root = self_signed(&issuer_key, |_| {});
    let changes: [(CertParamsEdit, bool); 5] = [
        (|_| {}, true),
        (|params| params.is_ca = IsCa::ExplicitNoCa, false),
        (|params| params.is_ca = IsCa::NoCa, false),
        (|params| params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature], false),
        (|params| params.not_after = date_time_ymd(2001, 1, 1), false),
    ];
    for (at, (change, signs)) in changes.into_iter().enumerate() {
        let own_key = key();
        let intermediate = named("middle", change);
        let der =
            intermediate.signed_by(&own_key, &Issuer::new(ca_params(), &issuer_key)).unwrap().der().clone();
        let leaf = named("leaf", |_| {})
            .signed_by(&key(), &Issuer::new(intermediate, &own_key))
            .unwrap()
            .der()
            .clone();
        let results = [verify_client_after(&der, &[&leaf], 1), verify_client_after(&root, &[&leaf, &der], 1)];
        assert_eq!(results.each_ref().map(String::is_empty), [signs; 2], "{at}: {results:?}");
    }
}

#[test]
fn client_cert_requires_client_auth_usage_and_trusted_issuer() {
    use ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
    let ca_key = key();
    let ca = self_signed(&ca_key, |_| {});
    for (purpose, expected) in [(ClientAuth, ""), (Any, ""), (ServerAuth, "InvalidPurpose")] {
        let mut leaf = CertificateParams::default();
        leaf.extended_key_usages = vec![purpose];
        let leaf = leaf.signed_by(&key(), &Issuer::new(ca_params(), &ca_key)).unwrap().der().clone();
        assert_eq!(verify_client_after(&ca, &[&leaf], 1), expected);
    }
    assert!(Verifier::insecure().verify_client(&ca, &[], UnixTime::now()).is_err());
}

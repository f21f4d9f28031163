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
    assert!(handshake(verifier, &lookalike, &thief).await.contains("BadSignature"));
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

macro_rules! openssl {
    ($name:literal) => {
        CertificateDer::from_pem_slice(include_bytes!(concat!("openssl/", $name, ".pem"))).unwrap()
    };
}

/// The verdict on a client so many days after the files in `openssl` were made.
fn client(trusted: &CertificateDer<'static>, shown: &[&CertificateDer<'static>], days: i64) -> String {
    let made = x509_parser::parse_x509_certificate(&openssl!("ca-256")).unwrap().1.validity().not_before;
    let now = Duration::from_secs((made.timestamp() + days * 86_400).try_into().unwrap());
    let intermediates: Vec<_> = shown[1..].iter().map(|der| (*der).clone()).collect();
    let verdict = Verifier::new([trusted.clone()]).verify_client(
        shown[0],
        &intermediates,
        UnixTime::since_unix_epoch(now),
    );
    verdict.err().map(|error| error.to_string().replace("invalid peer certificate: ", "")).unwrap_or_default()
}

#[test]
fn what_openssl_makes_is_accepted_with_all_checks() {
    let stranger = self_signed(&key(), |_| {});
    for (ca, leaf, name) in [
        (openssl!("ca-256"), openssl!("version-1"), "version-1"),
        (openssl!("ca-256"), openssl!("sha512-256"), "sha512-256"),
        (openssl!("ca-384"), openssl!("sha512-384"), "sha512-384"),
        (openssl!("ca-521"), openssl!("sha512-521"), "sha512-521"),
        (openssl!("ca-521"), openssl!("sha256-521"), "sha256-521"),
    ] {
        assert_eq!([client(&ca, &[&leaf], 1), client(&leaf, &[&leaf], 1)], ["", ""], "{name}");
        assert_eq!(
            [client(&ca, &[&leaf], -1), client(&ca, &[&leaf], 40_000)],
            ["NotValidYet", "Expired"],
            "{name}"
        );
        assert_eq!(client(&stranger, &[&leaf, &ca], 1), "UnknownIssuer", "{name}");
        let mut renamed = leaf.to_vec();
        renamed[leaf.windows(name.len()).position(|part| part == name.as_bytes()).unwrap()] = b'x';
        assert_eq!(client(&ca, &[&renamed.into()], 1), "BadSignature", "{name}");
    }
}

#[test]
fn only_a_valid_ca_signs_for_others() {
    type Change = fn(&mut CertificateParams);
    let issuer_key = key();
    let named = |name: &str, change: Change| {
        let mut params = params();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        change(&mut params);
        params
    };
    let root = self_signed(&issuer_key, |_| {});
    let changes: [(Change, bool); 5] = [
        (|_| {}, true),
        (|params| params.is_ca = IsCa::ExplicitNoCa, false),
        (|params| params.is_ca = IsCa::NoCa, false),
        (|params| params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature], false),
        (|params| params.not_after = date_time_ymd(2001, 1, 1), false),
    ];
    for (at, (change, signs)) in changes.into_iter().enumerate() {
        let (own_key, middle) = (key(), named("middle", change));
        let der = middle.signed_by(&own_key, &Issuer::new(params(), &issuer_key)).unwrap().der().clone();
        let leaf =
            named("leaf", |_| {}).signed_by(&key(), &Issuer::new(middle, &own_key)).unwrap().der().clone();
        let verdicts = [client(&der, &[&leaf], 1), client(&root, &[&leaf, &der], 1)];
        assert_eq!(verdicts.each_ref().map(String::is_empty), [signs; 2], "{at}: {verdicts:?}");
    }
}

#[test]
fn a_client_needs_its_purpose_and_a_verifier_that_trusts_somebody() {
    use ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
    let ca_key = key();
    let ca = self_signed(&ca_key, |_| {});
    for (purpose, expected) in [(ClientAuth, ""), (Any, ""), (ServerAuth, "InvalidPurpose")] {
        let mut leaf = CertificateParams::default();
        leaf.extended_key_usages = vec![purpose];
        let leaf = leaf.signed_by(&key(), &Issuer::new(params(), &ca_key)).unwrap().der().clone();
        assert_eq!(client(&ca, &[&leaf], 1), expected);
    }
    assert!(Verifier::insecure().verify_client(&ca, &[], UnixTime::now()).is_err());
}

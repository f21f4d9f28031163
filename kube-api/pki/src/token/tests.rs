use super::signed::MAX_TOKEN_BYTES;
use super::*;

const NOW: i64 = 1_800_000_000;

fn signer(issuer: &str) -> Signer {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    Signer::from_pem(&key.serialize_pem(), issuer).unwrap()
}

fn claims() -> Claims {
    Claims {
        sub: "system:serviceaccount:default:app".into(),
        aud: Audiences(vec!["https://kubernetes.default.svc".into()]),
        exp: NOW + 3600,
        nbf: NOW,
        iat: NOW,
        kubernetes: Kubernetes {
            namespace: "default".into(),
            serviceaccount: Bound { name: "app".into(), uid: "1".into() },
            pod: Some(Bound { name: "app-x".into(), uid: "2".into() }),
            ..Kubernetes::default()
        },
        ..Claims::default()
    }
}

#[test]
fn what_was_signed_is_verified() {
    let signer = signer("https://issuer");
    let verified = signer.verify(&signer.sign(&claims()).unwrap(), NOW).unwrap();
    assert_eq!(verified, claims().issued_by("https://issuer"));
}

#[test]
fn everything_else_is_refused() {
    let signer = signer("https://issuer");
    let token = signer.sign(&claims()).unwrap();
    let parts: Vec<_> = token.split('.').collect();
    let with_header = |json: &str| format!("{}.{}.{}", URL_SAFE_NO_PAD.encode(json), parts[1], parts[2]);
    let raised = token.replace(parts[1], &part(&Claims { sub: "system:admin".into(), ..claims() }).unwrap());
    let kid = signer.public().id();
    let cases = [
        ("", NOW, TokenError::Malformed),
        ("a.b", NOW, TokenError::Malformed),
        ("a.b.c", NOW, TokenError::Malformed),
        (&with_header(&format!(r#"{{"alg":"none","kid":"{kid}"}}"#)), NOW, TokenError::Foreign),
        (&with_header(&format!(r#"{{"alg":"HS256","kid":"{kid}"}}"#)), NOW, TokenError::Foreign),
        (&with_header(r#"{"alg":"ES256","kid":"other"}"#), NOW, TokenError::Foreign),
        (
            &with_header(&format!(r#"{{"alg":"ES256","kid":"{kid}","crit":["exp"]}}"#)),
            NOW,
            TokenError::Foreign,
        ),
        (&raised, NOW, TokenError::Signature),
        (&token, NOW + 3600, TokenError::Time),
        (&token, NOW - 1, TokenError::Time),
        (&"x".repeat(MAX_TOKEN_BYTES * 2).replacen("xx", ".x", 2), NOW, TokenError::Malformed),
    ];
    for (token, now, expected) in cases {
        assert_eq!(signer.verify(token, now), Err(expected), "{token}");
    }
    assert!(signer.verify(&super::tests::signer("https://issuer").sign(&claims()).unwrap(), NOW).is_err());
}

#[test]
fn another_issuer_with_the_same_key_is_refused() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    let token = Signer::from_pem(&key, "https://other").unwrap().sign(&claims()).unwrap();
    let here = Signer::from_pem(&key, "https://issuer").unwrap();
    assert_eq!(here.verify(&token, NOW), Err(TokenError::Issuer));
}

#[test]
fn a_key_that_is_none_is_refused() {
    assert_eq!(Signer::from_pem("nonsense", "i").err(), Some(TokenError::Key));
}

#[test]
fn the_public_key_can_be_published() {
    let jwks = signer("i").jwks();
    assert_eq!(jwks["keys"][0]["x"].as_str().map(str::len), Some(43));
}

/// A key that was made for nothing else, in the form that `openssl genrsa -traditional` writes.
const RSA: &str = include_str!("testdata/rsa.pem");

#[test]
fn keys_of_every_kind_sign_and_are_published() {
    let key = |algorithm| rcgen::KeyPair::generate_for(algorithm).unwrap().serialize_pem();
    for (pem, algorithm) in [
        (RSA.to_owned(), "RS256"),
        (key(&rcgen::PKCS_ECDSA_P256_SHA256), "ES256"),
        (key(&rcgen::PKCS_ECDSA_P384_SHA384), "ES384"),
    ] {
        let signer = Signer::from_pem(&pem, "i").unwrap();
        let token = signer.sign(&claims()).unwrap();
        assert!(signer.verify(&token, NOW).is_ok(), "{algorithm}");
        let [public] = PublicKey::all(&pem).unwrap().try_into().unwrap();
        assert_eq!((&public, public.algorithm()), (signer.public(), algorithm));
        let published = PublicKey::from_jwk(&signer.jwks()["keys"][0]).unwrap();
        assert_eq!(published, public);
        let signed = Signed::parse(&token).unwrap();
        assert!(signed.is_by(&published));
        let other = Signer::from_pem(&key(&rcgen::PKCS_ECDSA_P256_SHA256), "i").unwrap();
        assert!(!signed.is_by(other.public()));
    }
}

#[test]
fn what_the_first_releases_signed_is_still_good() {
    let signer = signer("i");
    let point = URL_SAFE_NO_PAD.decode(signer.jwks()["keys"][0]["x"].as_str().unwrap()).unwrap();
    let y = URL_SAFE_NO_PAD.decode(signer.jwks()["keys"][0]["y"].as_str().unwrap()).unwrap();
    let bare = [&[4][..], &point, &y].concat();
    let id = URL_SAFE_NO_PAD.encode(<sha2::Sha256 as sha2::Digest>::digest(bare));
    assert!(signer.public().is_called(&id) && id != signer.public().id());
}

#[test]
fn files_may_hold_several_keys() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let pem = format!("{RSA}{}{}", certificate.pem(), key.public_key_pem());
    let keys = PublicKey::all(&pem).unwrap();
    assert_eq!(keys.len(), 3);
    assert_eq!(keys[1], keys[2]);
    assert_eq!(PublicKey::all("nonsense"), Err(TokenError::Key));
}

#[test]
fn a_signature_that_openssl_made_on_p521_is_verified() {
    let made: serde_json::Value = serde_json::from_str(include_str!("testdata/es512.json")).unwrap();
    let (key, token) = (PublicKey::from_jwk(&made["jwk"]).unwrap(), made["token"].as_str().unwrap());
    assert!(Signed::parse(token).unwrap().is_by(&key));
    let [ann, eve] = ["ann", "eve"].map(|name| URL_SAFE_NO_PAD.encode(format!(r#"{{"sub":"{name}"}}"#)));
    assert!(!Signed::parse(&token.replace(&ann, &eve)).unwrap().is_by(&key));
}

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
        kubernetes: KubernetesClaim {
            namespace: "default".into(),
            serviceaccount: BoundObjectRef { name: "app".into(), uid: "1".into() },
            pod: Some(BoundObjectRef { name: "app-x".into(), uid: "2".into() }),
            ..KubernetesClaim::default()
        },
        ..Claims::default()
    }
}

#[test]
fn token_round_trips_through_sign_and_verify() {
    let signer = signer("https://issuer");
    let verified = signer.verify(&signer.sign(&claims()).unwrap(), NOW).unwrap();
    assert_eq!(verified, claims().issued_by("https://issuer"));
}

#[test]
fn token_verify_rejects_malformed_forged_and_expired_tokens() {
    let signer = signer("https://issuer");
    let token = signer.sign(&claims()).unwrap();
    let parts: Vec<_> = token.split('.').collect();
    let with_header = |json: &str| format!("{}.{}.{}", URL_SAFE_NO_PAD.encode(json), parts[1], parts[2]);
    let tampered =
        token.replace(parts[1], &encode_segment(&Claims { sub: "system:admin".into(), ..claims() }).unwrap());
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
        (&tampered, NOW, TokenError::Signature),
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
fn token_with_wrong_issuer_is_rejected() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    let token = Signer::from_pem(&key, "https://other").unwrap().sign(&claims()).unwrap();
    let here = Signer::from_pem(&key, "https://issuer").unwrap();
    assert_eq!(here.verify(&token, NOW), Err(TokenError::Issuer));
}

#[test]
fn signer_rejects_invalid_key_pem() {
    assert_eq!(Signer::from_pem("nonsense", "i").err(), Some(TokenError::Key));
}

#[test]
fn ed25519_token_key_is_rejected() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    assert_eq!(Signer::from_pem(&key.serialize_pem(), "i").err(), Some(TokenError::Key));
    for pem in [key.serialize_pem(), key.public_key_pem()] {
        assert_eq!(PublicKey::all_from_pem(&pem), Err(TokenError::Key));
    }
}

#[test]
fn jwks_contains_public_key() {
    let jwks = signer("i").jwks();
    assert_eq!(jwks["keys"][0]["x"].as_str().map(str::len), Some(43));
}

/// A test-only RSA key, in the format that `openssl genrsa -traditional` writes.
const RSA: &str = include_str!("testdata/rsa.pem");

#[test]
fn rsa_and_ecdsa_keys_sign_and_round_trip_through_jwks() {
    let key = |algorithm| rcgen::KeyPair::generate_for(algorithm).unwrap().serialize_pem();
    for (pem, algorithm) in [
        (RSA.to_owned(), "RS256"),
        (key(&rcgen::PKCS_ECDSA_P256_SHA256), "ES256"),
        (key(&rcgen::PKCS_ECDSA_P384_SHA384), "ES384"),
    ] {
        let signer = Signer::from_pem(&pem, "i").unwrap();
        let token = signer.sign(&claims()).unwrap();
        assert!(signer.verify(&token, NOW).is_ok(), "{algorithm}");
        let [public] = PublicKey::all_from_pem(&pem).unwrap().try_into().unwrap();
        assert_eq!((&public, public.algorithm()), (signer.public(), algorithm));
        let published = PublicKey::from_jwk(&signer.jwks()["keys"][0]).unwrap();
        assert_eq!(published, public);
        let signed = UnverifiedToken::parse(&token).unwrap();
        assert!(signed.is_signed_by(&published));
        let other = Signer::from_pem(&key(&rcgen::PKCS_ECDSA_P256_SHA256), "i").unwrap();
        assert!(!signed.is_signed_by(other.public()));
    }
}

#[test]
fn token_with_legacy_key_id_is_accepted() {
    let signer = signer("i");
    let point = URL_SAFE_NO_PAD.decode(signer.jwks()["keys"][0]["x"].as_str().unwrap()).unwrap();
    let y = URL_SAFE_NO_PAD.decode(signer.jwks()["keys"][0]["y"].as_str().unwrap()).unwrap();
    let bare = [&[4][..], &point, &y].concat();
    let id = URL_SAFE_NO_PAD.encode(<sha2::Sha256 as sha2::Digest>::digest(bare));
    assert!(signer.public().has_key_id(&id) && id != signer.public().id());
}

#[test]
fn pem_with_multiple_keys_is_parsed() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let pem = format!("{RSA}{}{}", certificate.pem(), key.public_key_pem());
    let keys = PublicKey::all_from_pem(&pem).unwrap();
    assert_eq!(keys.len(), 3);
    assert_eq!(keys[1], keys[2]);
    assert_eq!(PublicKey::all_from_pem("nonsense"), Err(TokenError::Key));
}

#[test]
fn es512_token_signed_by_openssl_is_verified() {
    let fixture: serde_json::Value = serde_json::from_str(include_str!("testdata/es512.json")).unwrap();
    let key = PublicKey::from_jwk(&fixture["jwk"]).unwrap();
    let token = fixture["token"].as_str().unwrap();
    assert!(UnverifiedToken::parse(token).unwrap().is_signed_by(&key));
    let [ann, eve] = ["ann", "eve"].map(|name| URL_SAFE_NO_PAD.encode(format!(r#"{{"sub":"{name}"}}"#)));
    assert!(!UnverifiedToken::parse(&token.replace(&ann, &eve)).unwrap().is_signed_by(&key));
}

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api_pki::token::{Claims, PublicKey, Signer, UnverifiedToken};

use crate::Target;

/// No changed token verifies, and claims and keys survive encoding. The input is a token, a part of one, or a key.
pub const JWT: Target = Target { name: "jwt", check, seeds, max_memory: 4 << 20 };

const CLAIMS: &str = concat!(
    r#"{"sub":"größe","aud":"api","exp":20,"nbf":5,"#,
    r#""kubernetes.io":{"namespace":"a","serviceaccount":{"name":"b","uid":"1"},"warnafter":15}}"#,
);
const NOW: i64 = 10;

static SIGNER: LazyLock<Signer> = LazyLock::new(|| {
    let key = include_str!("../../../../../kube-api/pki/src/token/testdata/rsa.pem");
    Signer::from_pem(key, "issuer").expect("the key is valid")
});
static TOKEN: LazyLock<String> = LazyLock::new(|| {
    let claims = serde_json::from_str(CLAIMS).expect("the claims are valid");
    SIGNER.sign(&claims).expect("the key signs")
});

fn check(input: &[u8]) -> bool {
    let encoded = URL_SAFE_NO_PAD.encode(input);
    let mut is_accepted = check_token(&String::from_utf8_lossy(input));
    for part in TOKEN.split('.').take(2) {
        is_accepted |= check_token(&TOKEN.replace(part, &encoded));
    }
    check_key(input) || is_accepted
}

fn check_token(token: &str) -> bool {
    assert_eq!(SIGNER.verify(token, NOW).is_ok(), token == *TOKEN);

    let Ok(claims) = UnverifiedToken::parse(token).and_then(|token| token.claims::<Claims>()) else {
        return false;
    };
    let json = serde_json::to_vec(&claims).expect("claims are plain data");
    assert_eq!(serde_json::from_slice(&json).ok(), Some(claims));
    true
}

fn check_key(input: &[u8]) -> bool {
    if let Ok(key) = PublicKey::from_der(input) {
        return PublicKey::from_jwk(&key.jwk()).is_some();
    }

    let Some(key) = serde_json::from_slice(input).ok().and_then(|jwk| PublicKey::from_jwk(&jwk)) else {
        return false;
    };
    assert_eq!(PublicKey::from_jwk(&key.jwk()).as_ref(), Some(&key));
    let token = UnverifiedToken::parse(&TOKEN).expect("the token is valid");
    assert_eq!(token.is_signed_by(&key), key == *SIGNER.public());
    true
}

fn seeds() -> Vec<Vec<u8>> {
    // The DER of a P-256 public key, up to its coordinates.
    let der_prefix = b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\0\x04";
    vec![
        TOKEN.as_str().into(),
        CLAIMS.into(),
        format!(r#"{{"alg":"none","kid":"{}","crit":null}}"#, SIGNER.public().id()).into(),
        SIGNER.public().jwk().to_string().into(),
        r#"{"kty":"EC","crv":"P-521","x":"AAEC","y":"AwQ="}"#.into(),
        [&der_prefix[..], &[7; 64]].concat(),
    ]
}

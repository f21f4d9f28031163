//! The public keys of an external signer, and the checks on its responses.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api_pki::token::{PublicKey, UnverifiedToken};
use serde::Deserialize;

use super::super::signature_cache::SignatureCache;
use super::SignerError;
use super::client::{FetchKeysResponse, Key, SignResponse};

pub(super) const MAX_KEY_ID_BYTES: usize = 1024;
const ALGORITHMS: [&str; 4] = ["RS256", "ES256", "ES384", "ES512"];

#[derive(Debug, PartialEq, Eq)]
struct SignerKey {
    public: PublicKey,
    /// Whether the key is published. One that is not only verifies tokens that were issued earlier.
    is_published: bool,
}

/// The signer's keys at one time. The cache is dropped with them, so a withdrawn key verifies nothing.
#[derive(Debug, Default)]
pub(super) struct SignerKeys {
    keys: Vec<SignerKey>,
    verified: SignatureCache,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenHeader {
    alg: String,
    kid: String,
    typ: String,
}

impl SignerKeys {
    pub(super) fn parse(response: &FetchKeysResponse) -> Result<Self, SignerError> {
        if response.keys.is_empty() || response.data_timestamp.is_none() || response.refresh_hint_seconds <= 0
        {
            return Err(SignerError::IncompleteKeys);
        }
        let keys = response.keys.iter().map(parse_key).collect::<Result<_, _>>()?;
        Ok(Self { keys, verified: SignatureCache::default() })
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.keys == other.keys
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.keys.iter().any(|key| key.public.id() == id)
    }

    pub(super) fn is_verify_only(&self, id: &str) -> bool {
        self.keys.iter().any(|key| key.public.id() == id && !key.is_published)
    }

    pub(super) fn published(&self) -> Vec<PublicKey> {
        self.keys.iter().filter(|key| key.is_published).map(|key| key.public.clone()).collect()
    }

    pub(super) fn verify(&self, token: &str, parsed: &UnverifiedToken<'_>) -> bool {
        self.verified.check(token, || self.keys.iter().any(|key| parsed.is_signed_by(&key.public)))
    }
}

fn parse_key(key: &Key) -> Result<SignerKey, SignerError> {
    check_key_id(&key.key_id)?;
    let public = PublicKey::from_der(&key.key)
        .map_err(|_| SignerError::UnsupportedKey { key_id: key.key_id.clone() })?;
    Ok(SignerKey {
        public: public.with_id(key.key_id.clone()),
        is_published: !key.exclude_from_oidc_discovery,
    })
}

fn check_key_id(id: &str) -> Result<(), SignerError> {
    if id.is_empty() || id.len() > MAX_KEY_ID_BYTES {
        return Err(SignerError::InvalidKeyId);
    }
    Ok(())
}

/// Validates the signer's parts of a token, and returns the ID of the key that it used.
pub(super) fn signing_key_id(response: &SignResponse) -> Result<String, SignerError> {
    let json = URL_SAFE_NO_PAD.decode(&response.header).map_err(SignerError::HeaderEncoding)?;
    let header: TokenHeader = serde_json::from_slice(&json).map_err(SignerError::HeaderJson)?;

    check_key_id(&header.kid)?;
    if header.typ != "JWT" || !ALGORITHMS.contains(&header.alg.as_str()) {
        return Err(SignerError::UnsupportedHeader { token_type: header.typ, algorithm: header.alg });
    }
    if response.signature.is_empty() {
        return Err(SignerError::EmptySignature);
    }
    Ok(header.kid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_signer_header_is_validated() {
        for (header, signature, is_valid) in [
            (r#"{"alg":"ES256","kid":"a","typ":"JWT"}"#, "s", true),
            (r#"{"alg":"ES256","kid":"a","typ":"JWT"}"#, "", false),
            (r#"{"alg":"none","kid":"a","typ":"JWT"}"#, "s", false),
            (r#"{"alg":"ES256","kid":"","typ":"JWT"}"#, "s", false),
            (r#"{"alg":"ES256","kid":"a"}"#, "s", false),
            (r#"{"alg":"ES256","kid":"a","typ":"JWT","jku":"x"}"#, "s", false),
        ] {
            let response =
                SignResponse { header: URL_SAFE_NO_PAD.encode(header), signature: signature.to_owned() };
            assert_eq!(signing_key_id(&response).is_ok(), is_valid, "{header} {signature:?}");
        }
    }
}

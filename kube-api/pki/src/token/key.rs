//! Public keys for verifying JWT signatures.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_shared_transport::jwt::{SigningKey, VerifyingKey};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::TokenError;

/// A public key and its key ID (`kid`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey {
    id: String,
    material: VerifyingKey,
}

impl PublicKey {
    /// Parses a DER `SubjectPublicKeyInfo`. The key ID is its SHA-256 hash, as upstream.
    pub fn from_der(der: &[u8]) -> Result<Self, TokenError> {
        let material = VerifyingKey::from_der(der).ok_or(TokenError::Key)?;
        // Kubernetes does not support Ed25519 keys for tokens.
        if material.supports("EdDSA") {
            return Err(TokenError::Key);
        }
        Ok(Self { id: URL_SAFE_NO_PAD.encode(Sha256::digest(der)), material })
    }

    /// Replaces the key ID with the one that the key's owner has chosen.
    #[must_use]
    pub fn with_id(self, id: String) -> Self {
        Self { id, ..self }
    }

    pub(super) fn from_private_key(key: &SigningKey) -> Result<Self, TokenError> {
        Self::from_der(&key.public_key_der().ok_or(TokenError::Key)?)
    }

    /// Parses a JSON Web Key. Returns `None` unless it is a signature key of a supported type.
    pub fn from_jwk(jwk: &Value) -> Option<Self> {
        let id = jwk.get("kid").and_then(Value::as_str).unwrap_or_default().to_owned();
        Some(Self { id, material: VerifyingKey::from_jwk(jwk)? })
    }

    /// Returns the key as a JSON Web Key.
    pub fn jwk(&self) -> Value {
        let mut jwk = json!({"use": "sig", "alg": self.algorithm(), "kid": self.id});
        for (name, value) in self.material.jwk_parameters() {
            jwk[name] = value.into();
        }
        jwk
    }

    /// Returns whether `id` is this key's ID. Also accepts the legacy ID of early releases (the hash of the
    /// bare EC point), so that their tokens stay valid until they expire.
    pub(crate) fn has_key_id(&self, id: &str) -> bool {
        if self.id == id {
            return true;
        }
        let VerifyingKey::Ec(_, point) = &self.material else { return false };
        URL_SAFE_NO_PAD.encode(Sha256::digest(point)) == id
    }

    /// Returns the key ID, which a token names in its `kid` header.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the JWT `alg` that is used for signing with this key.
    pub fn algorithm(&self) -> &'static str {
        self.material.default_algorithm()
    }

    /// Verifies a signature over `message`. Returns false if `algorithm` does not fit the key type.
    pub(crate) fn verify_signature(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        self.material.verify(algorithm, message, signature)
    }
}

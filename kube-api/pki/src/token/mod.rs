//! Service account tokens: JSON Web Tokens with the claims Kubernetes binds them by.
//!
//! This module signs and verifies; whether the pod, node or account that a token is bound to still exists is for the
//! caller to ask. Keys are RSA ones (`RS256`) or on the curves P-256 and P-384 (`ES256`, `ES384`); P-521 (`ES512`) only verifies. A token's header chooses neither
//! algorithm nor key: it names one of those that are trusted, or is refused.

mod claims;
mod key;
mod pem;
mod signed;

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::SigningKey;
use serde::Serialize;
use serde_json::json;

pub use claims::{Audiences, Bound, Claims, Kubernetes};
#[doc(hidden)]
pub use key::PublicKey;
#[doc(hidden)]
pub use signed::Signed;

/// Why a token is refused, or could not be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The text holds no key that tokens are signed with.
    #[error("not an RSA, P-256 or P-384 key in PEM")]
    Key,
    /// The token is not three base64url parts with JSON claims.
    #[error("the token is malformed")]
    Malformed,
    /// The header names another algorithm or key than this signer's.
    #[error("the token was not issued by this signer")]
    Foreign,
    /// The signature is not the key's.
    #[error("invalid token signature")]
    Signature,
    /// The token was issued by somebody else.
    #[error("invalid token issuer")]
    Issuer,
    /// The token is used before or after its time.
    #[error("the token is not valid at this time")]
    Time,
    /// The token is meant for others.
    #[error("the token's audiences do not match the requested audiences")]
    Audience,
    /// What the token is bound to is gone.
    #[error("service account token has been invalidated")]
    Bound,
    /// What the token says of its owner makes nobody of them who is known here.
    #[error("invalid token claims: {0}")]
    Claims(String),
    /// Whoever knows the token could not be asked.
    #[error("the token could not be looked up: {0}")]
    Unavailable(String),
    /// Signing failed.
    #[error("the token could not be signed")]
    Sign,
}

/// Signs tokens and verifies those it signed.
pub struct Signer {
    key: Arc<dyn SigningKey>,
    public: PublicKey,
    issuer: String,
}

// Signing changes nothing.
impl std::panic::UnwindSafe for Signer {}
impl std::panic::RefUnwindSafe for Signer {}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.public.id();
        f.debug_struct("Signer").field("kid", &id).field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

impl Signer {
    /// A signer with the private key in `pem`, issuing in the name of `issuer` (a URL).
    ///
    /// # Errors
    /// [`TokenError::Key`].
    pub fn from_pem(pem: &str, issuer: impl Into<String>) -> Result<Self, TokenError> {
        let der = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| TokenError::Key)?;
        let key = any_supported_type(&der).map_err(|_| TokenError::Key)?;
        let public = PublicKey::from_der(&key.public_key().ok_or(TokenError::Key)?)?;
        Ok(Self { key, public, issuer: issuer.into() })
    }

    /// The issuer that its tokens name.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    #[doc(hidden)]
    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// The public key as a JSON Web Key Set, for `/openid/v1/jwks`.
    pub fn jwks(&self) -> serde_json::Value {
        json!({"keys": [self.public.jwk()]})
    }

    /// Signs `claims` in this issuer's name.
    ///
    /// # Errors
    /// [`TokenError::Sign`] if the system has no randomness.
    pub fn sign(&self, claims: &Claims) -> Result<String, TokenError> {
        let header = json!({"alg": self.public.algorithm(), "kid": self.public.id()});
        let mut token = format!("{}.{}", part(&header)?, part(&claims.issued_by(&self.issuer))?);
        let signature = self.signature(token.as_bytes()).ok_or(TokenError::Sign)?;
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        Ok(token)
    }

    fn signature(&self, message: &[u8]) -> Option<Vec<u8>> {
        let signer = self.key.choose_scheme(&[self.public.scheme()])?;
        self.public.carried(signer.sign(message).ok()?)
    }

    /// The claims of a token that this signer signed and that is valid at `now` (seconds since 1970). The audience is the
    /// caller's to check.
    ///
    /// # Errors
    /// Every other token is refused, with the reason.
    pub fn verify(&self, token: &str, now: i64) -> Result<Claims, TokenError> {
        let signed = Signed::parse(token)?;
        let is_ours = signed.algorithm() == self.public.algorithm() && self.public.is_called(signed.key_id());
        if !is_ours {
            return Err(TokenError::Foreign);
        }
        if !signed.is_by(&self.public) {
            return Err(TokenError::Signature);
        }
        let claims: Claims = signed.claims()?;
        match claims {
            claims if claims.iss != self.issuer => Err(TokenError::Issuer),
            claims if now >= claims.exp || now < claims.nbf => Err(TokenError::Time),
            claims => Ok(claims),
        }
    }
}

fn part(value: &impl Serialize) -> Result<String, TokenError> {
    serde_json::to_vec(value).map(|json| URL_SAFE_NO_PAD.encode(json)).map_err(|_| TokenError::Sign)
}

#[cfg(test)]
mod tests;

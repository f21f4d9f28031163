//! Service account tokens: JSON Web Tokens with the claims that bind them to Kubernetes objects.
//!
//! This module only signs and verifies. The caller must check that the bound pod, node or service account
//! still exists. Supported keys are RSA (`RS256`), P-256 (`ES256`) and P-384 (`ES384`), plus P-521 (`ES512`)
//! for verification only. A token is rejected unless its header names a trusted key and an algorithm that
//! fits that key.

mod claims;
mod key;
mod pem;
mod signed;

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_shared_transport::jwt::SigningKey;
use serde::Serialize;
use serde_json::json;

pub use claims::{Audiences, BoundObjectRef, Claims, KubernetesClaim};
pub use key::PublicKey;
pub use signed::UnverifiedToken;

/// An error from verifying or signing a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The input contains no supported key.
    #[error("not an RSA, P-256 or P-384 key in PEM")]
    Key,
    /// The token is not three base64url parts with JSON claims.
    #[error("the token is malformed")]
    Malformed,
    /// The token's header names a different algorithm or key than the signer's.
    #[error("the token was not issued by this signer")]
    Foreign,
    /// The signature does not verify against the key.
    #[error("invalid token signature")]
    Signature,
    /// The token's `iss` claim is not the expected issuer.
    #[error("invalid token issuer")]
    Issuer,
    /// The token has expired or is not yet valid.
    #[error("the token is not valid at this time")]
    Time,
    /// The token's audiences include none of the requested audiences.
    #[error("the token's audiences do not match the requested audiences")]
    Audience,
    /// An object that the token is bound to no longer exists.
    #[error("service account token has been invalidated")]
    Bound,
    /// The token's claims cannot be mapped to a valid user.
    #[error("invalid token claims: {0}")]
    Claims(String),
    /// The service that verifies the token is unavailable.
    #[error("the token could not be looked up: {0}")]
    Unavailable(String),
    /// Signing failed.
    #[error("the token could not be signed")]
    Sign,
}

/// Signs service account tokens and verifies its own tokens.
pub struct Signer {
    key: SigningKey,
    public: PublicKey,
    issuer: String,
}

// `Signer` is unwind safe, because signing mutates no state.
impl std::panic::UnwindSafe for Signer {}
impl std::panic::RefUnwindSafe for Signer {}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.public.id();
        f.debug_struct("Signer").field("kid", &id).field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

impl Signer {
    /// Creates a signer from the private key in `pem`, with the URL `issuer` as the `iss` claim.
    ///
    /// # Errors
    /// Returns [`TokenError::Key`] if `pem` contains no supported private key.
    pub fn from_pem(pem: &str, issuer: impl Into<String>) -> Result<Self, TokenError> {
        let key = SigningKey::from_pem(pem.as_bytes()).ok_or(TokenError::Key)?;
        let public = PublicKey::from_private_key(&key)?;
        Ok(Self { key, public, issuer: issuer.into() })
    }

    /// Returns the `iss` claim of this signer's tokens.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the key that verifies this signer's tokens.
    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Returns the public key as a JSON Web Key Set, for `/openid/v1/jwks`.
    pub fn jwks(&self) -> serde_json::Value {
        json!({"keys": [self.public.jwk()]})
    }

    /// Signs `claims`, with `iss` set to this signer's issuer.
    ///
    /// # Errors
    /// Returns [`TokenError::Sign`] if the system's random number generator fails.
    pub fn sign(&self, claims: &Claims) -> Result<String, TokenError> {
        let header = json!({"alg": self.public.algorithm(), "kid": self.public.id()});
        let mut token =
            format!("{}.{}", encode_segment(&header)?, encode_segment(&claims.issued_by(&self.issuer))?);
        let signature = self.key.sign(self.public.algorithm(), token.as_bytes()).ok_or(TokenError::Sign)?;
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        Ok(token)
    }

    /// Verifies that this signer issued the token and that it is valid at `now` (Unix seconds), and returns
    /// its claims. The caller must check the audience.
    ///
    /// # Errors
    /// Returns a [`TokenError`] that tells why the token is invalid.
    pub fn verify(&self, token: &str, now: i64) -> Result<Claims, TokenError> {
        let signed = UnverifiedToken::parse(token)?;
        let is_ours =
            signed.algorithm() == self.public.algorithm() && self.public.has_key_id(signed.key_id());
        if !is_ours {
            return Err(TokenError::Foreign);
        }
        if !signed.is_signed_by(&self.public) {
            return Err(TokenError::Signature);
        }

        let claims: Claims = signed.claims()?;
        if claims.iss != self.issuer {
            return Err(TokenError::Issuer);
        }
        if now >= claims.exp || now < claims.nbf {
            return Err(TokenError::Time);
        }
        Ok(claims)
    }
}

fn encode_segment(value: &impl Serialize) -> Result<String, TokenError> {
    serde_json::to_vec(value).map(|json| URL_SAFE_NO_PAD.encode(json)).map_err(|_| TokenError::Sign)
}

#[cfg(test)]
mod tests;

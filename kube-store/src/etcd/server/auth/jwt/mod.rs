//! JSON Web Tokens (RFC 7519) as etcd auth tokens, which other services can also issue and verify.
//!
//! A token carries the user name, the auth revision and an expiry time. It cannot be extended. As in etcd,
//! any change to users or roles makes it too old for key access, and the client then authenticates again.

mod keys;
#[cfg(test)]
mod tests;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Map, Value, json};

use self::keys::JwtKeys;

/// The signing method, keys and TTL of JWT auth tokens.
///
/// Requires the `server` feature.
#[doc(alias = "JWT")]
pub struct JsonWebTokens {
    /// The signing algorithm's name, as in the `alg` header.
    method: String,
    keys: JwtKeys,
    ttl: Duration,
}

/// Why the JWT keys are unusable, worded as in etcd where it has an equivalent error.
///
/// Requires the `server` feature.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenKeyError {
    /// The signing method is unsupported.
    #[error("unsupported signing method: {0:?}")]
    Method(String),
    /// No key was given.
    #[error("auth: missing key data")]
    Missing,
    /// The private key does not suit the signing method, or its format is unsupported.
    #[error("key is not a valid private key for {0}")]
    Private(String),
    /// The public key does not suit the signing method, or its format is unsupported.
    #[error("key is not a valid public key for {0}")]
    Public(String),
    /// The public and private keys do not match.
    #[error("auth: public and private keys don't match")]
    Mismatch,
}

/// The identity claimed by a verified JWT.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct JwtClaims {
    pub(super) user: String,
    /// The auth revision at which the token was issued.
    pub(super) revision: u64,
}

impl JsonWebTokens {
    /// Configures tokens signed with `method`, such as `RS256`: any RFC 7518 algorithm except `none` and `ES512`, or
    /// `EdDSA`. Keys are PEM, except for the `HS` methods, whose shared secret is the private key verbatim. A private
    /// key is PKCS#8, PKCS#1 for RSA (at least 2048 bits) or SEC 1 for elliptic curves; a public key may be given as a
    /// certificate. Without a private key, tokens are only verified and logins are rejected.
    ///
    /// # Errors
    /// Fails if the method is unsupported or the keys are unusable with it.
    pub fn new(
        method: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Self, TokenKeyError> {
        Ok(Self { method: method.to_owned(), keys: JwtKeys::new(method, private, public)?, ttl })
    }

    /// Issues a token for `user`. Returns `None` in verify-only mode.
    pub(super) fn sign(&self, user: &str, revision: u64, now: u64) -> Option<String> {
        let header = json!({ "alg": self.method, "typ": "JWT" });
        let expiry = now.saturating_add(self.ttl.as_secs());
        let claims = json!({ "username": user, "revision": revision, "exp": expiry });
        let text = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
        let signed = self.keys.sign(text.as_bytes())?;
        Some(format!("{text}.{}", BASE64.encode(signed)))
    }

    /// Verifies a token and returns its claims, or `None` if it is forged, expired or not yet valid. The
    /// `alg` header must match the configured method, and never selects the algorithm.
    pub(super) fn verify(&self, text: &str, now: u64) -> Option<JwtClaims> {
        let (signed, tag) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        if !self.keys.verify(signed.as_bytes(), &BASE64.decode(tag).ok()?) {
            return None;
        }
        let header = decode_json_part(header)?;
        let claims = decode_json_part(claims)?;
        if header.get("alg")?.as_str()? != self.method || !are_time_claims_valid(&claims, now) {
            return None;
        }
        // The cast saturates out-of-range numbers and truncates fractions.
        let revision = claims.get("revision")?.as_f64()? as u64;
        Some(JwtClaims { user: claims.get("username")?.as_str()?.to_owned(), revision })
    }
}

fn decode_json_part(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&BASE64.decode(part).ok()?).ok()
}

/// Validates `exp`, `nbf` and `iat`.
fn are_time_claims_valid(claims: &Map<String, Value>, now: u64) -> bool {
    let now = now as f64;
    is_time_claim_valid(claims.get("exp"), |expiry| now < expiry)
        && is_time_claim_valid(claims.get("nbf"), |not_before| now >= not_before)
        && is_time_claim_valid(claims.get("iat"), |issued_at| now >= issued_at)
}

/// Checks a claim's whole seconds. A claim that is absent or 0 is ignored, but one that is not a number is
/// invalid.
fn is_time_claim_valid(claim: Option<&Value>, check: impl FnOnce(f64) -> bool) -> bool {
    let Some(claim) = claim else { return true };
    let Some(time) = claim.as_f64() else { return false };
    time == 0.0 || check(time.trunc())
}

impl std::fmt::Debug for JsonWebTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JsonWebTokens")
            .field("method", &self.method)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

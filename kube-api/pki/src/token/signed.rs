//! Parses JSON Web Tokens in compact serialization.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{PublicKey, TokenError};

/// The maximum token length, in bytes.
pub(super) const MAX_TOKEN_BYTES: usize = 64 << 10;

/// A parsed JSON Web Token. Its contents are untrusted until [`UnverifiedToken::is_signed_by`] returns true.
#[expect(missing_debug_implementations, reason = "not a public API")]
pub struct UnverifiedToken<'t> {
    header: JwtHeader,
    /// The signed bytes: `header.payload`.
    signing_input: &'t str,
    claims: Vec<u8>,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct JwtHeader {
    alg: String,
    #[serde(default)]
    kid: String,
    /// Critical extensions. None are supported, so a token with this header is rejected.
    crit: Option<IgnoredAny>,
}

fn decode(part: &str) -> Result<Vec<u8>, TokenError> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}

impl<'t> UnverifiedToken<'t> {
    /// Splits and decodes a token, without verifying it.
    ///
    /// # Errors
    /// Fails if the token is too long or malformed, or if its header has critical extensions.
    pub fn parse(token: &'t str) -> Result<Self, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::Malformed);
        }
        let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(TokenError::Malformed)?;
        let header: JwtHeader =
            serde_json::from_slice(&decode(header)?).map_err(|_| TokenError::Malformed)?;
        if header.crit.is_some() {
            return Err(TokenError::Foreign);
        }
        Ok(Self { header, signing_input: message, claims: decode(claims)?, signature: decode(signature)? })
    }

    /// Returns the `alg` header.
    pub fn algorithm(&self) -> &str {
        &self.header.alg
    }

    /// Returns the `kid` header, which may be empty.
    pub fn key_id(&self) -> &str {
        &self.header.kid
    }

    /// Returns the unverified `iss` claim, or an empty string if there is none.
    pub fn issuer(&self) -> String {
        #[derive(Deserialize)]
        struct IssuerClaim {
            #[serde(default)]
            iss: String,
        }
        self.claims::<IssuerClaim>().map(|issued| issued.iss).unwrap_or_default()
    }

    /// Deserializes the unverified claims.
    ///
    /// # Errors
    /// Returns [`TokenError::Malformed`] if they do not match `T`.
    pub fn claims<T: DeserializeOwned>(&self) -> Result<T, TokenError> {
        serde_json::from_slice(&self.claims).map_err(|_| TokenError::Malformed)
    }

    /// Verifies the token's signature with `key`. The `alg` header must be an algorithm that fits the key type.
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        let key_id_matches = self.header.kid.is_empty() || key.has_key_id(&self.header.kid);
        key_id_matches
            && key.verify_signature(&self.header.alg, self.signing_input.as_bytes(), &self.signature)
    }
}

//! Signed tokens taken apart.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{PublicKey, TokenError};

/// The longest token that is looked at, in bytes.
pub(super) const MAX_TOKEN_BYTES: usize = 64 << 10;

/// A JSON Web Token in its compact form. Nothing that it says is true before [`Signed::is_by`] is.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "not a public API")]
pub struct Signed<'t> {
    header: Header,
    /// What the signature is about.
    message: &'t str,
    claims: Vec<u8>,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
    /// Conditions that whoever does not know them must not overlook.
    crit: Option<IgnoredAny>,
}

fn decode(part: &str) -> Result<Vec<u8>, TokenError> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}

impl<'t> Signed<'t> {
    #[doc(hidden)]
    pub fn parse(token: &'t str) -> Result<Self, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::Malformed);
        }
        let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(TokenError::Malformed)?;
        let header: Header = serde_json::from_slice(&decode(header)?).map_err(|_| TokenError::Malformed)?;
        if header.crit.is_some() {
            return Err(TokenError::Foreign);
        }
        Ok(Self { header, message, claims: decode(claims)?, signature: decode(signature)? })
    }

    #[doc(hidden)]
    pub fn algorithm(&self) -> &str {
        &self.header.alg
    }

    /// What the token calls its key; may be empty.
    pub(crate) fn key_id(&self) -> &str {
        &self.header.kid
    }

    /// Who is said to have issued it; empty if nobody is.
    #[doc(hidden)]
    pub fn issuer(&self) -> String {
        #[derive(Deserialize)]
        struct Issued {
            #[serde(default)]
            iss: String,
        }
        self.claims::<Issued>().map(|issued| issued.iss).unwrap_or_default()
    }

    #[doc(hidden)]
    pub fn claims<T: DeserializeOwned>(&self) -> Result<T, TokenError> {
        serde_json::from_slice(&self.claims).map_err(|_| TokenError::Malformed)
    }

    /// Whether the owner of this key has signed it. The token chooses among the algorithms that are made for the key, and no other.
    #[doc(hidden)]
    pub fn is_by(&self, key: &PublicKey) -> bool {
        let is_meant = self.header.kid.is_empty() || key.is_called(&self.header.kid);
        is_meant && key.verifies(&self.header.alg, self.message.as_bytes(), &self.signature)
    }
}

//! Continue tokens for paginated lists.
//!
//! A token is a JSON object in URL-safe base64. It holds the format's version (`v`), the revision of the list
//! (`rv`), the list's key prefix (`p`), and the rest of the last key that was returned (`a`).

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_store::Revision;
use serde_json::json;

const FORMAT_VERSION: &str = "kube-api/v1";
const MAX_TOKEN_BYTES: usize = 4096;
/// The `rv` of an encoded token that resumes at the latest revision.
const ENCODED_LATEST: Revision = 0;

/// The position at which the next page of a list starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContinueToken {
    /// The revision of the whole list. A token that replaces an expired one has none, and resumes at the latest.
    pub(super) revision: Option<Revision>,
    /// The last key of the previous page.
    pub(super) after: Bytes,
}

impl ContinueToken {
    /// Encodes the token for a list of the keys below `prefix`.
    pub(super) fn encode(&self, prefix: &[u8]) -> String {
        let after = self.after.strip_prefix(prefix).unwrap_or_default();
        let fields = json!({
            "v": FORMAT_VERSION,
            "rv": self.revision.unwrap_or(ENCODED_LATEST),
            "p": String::from_utf8_lossy(prefix),
            "a": String::from_utf8_lossy(after),
        });
        URL_SAFE_NO_PAD.encode(fields.to_string())
    }

    /// Decodes a token, rejecting one that was issued for a different key prefix.
    pub(super) fn decode(token: &str, prefix: &[u8]) -> Result<Self> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(invalid_token("too long"));
        }
        let json = URL_SAFE_NO_PAD.decode(token).map_err(invalid_token)?;
        let fields = decode_embedded_json(&json).map_err(invalid_token)?;

        if text(&fields, "/v") != FORMAT_VERSION {
            return Err(invalid_token("server does not recognize this encoded version"));
        }
        if text(&fields, "/p").as_bytes() != prefix {
            return Err(invalid_token("it belongs to another list"));
        }
        let revision = match fields["rv"].as_i64() {
            Some(ENCODED_LATEST) => None,
            Some(revision @ 1..) => Some(revision),
            _ => return Err(invalid_token("incorrect encoded start resourceVersion")),
        };

        let after = text(&fields, "/a");
        if after.is_empty() || after.split('/').any(|segment| segment == "..") {
            return Err(invalid_token("invalid encoded start key"));
        }
        Ok(Self { revision, after: Bytes::from([prefix, after.as_bytes()].concat()) })
    }
}

fn invalid_token(reason: impl Display) -> Error {
    Error::bad_request(format!("invalid continue token: continue key is not valid: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `serde_json` would parse the string as JSON, with a new depth limit.
    #[test]
    fn token_wrapped_in_serde_reserved_key_is_rejected() {
        let inner = json!({"v": "kube-api/v1", "rv": 1, "p": "/pods/", "a": "a"}).to_string();
        let wrapped = json!({"$serde_json::private::RawValue": inner}).to_string();
        assert!(ContinueToken::decode(&URL_SAFE_NO_PAD.encode(inner), b"/pods/").is_ok());
        assert!(ContinueToken::decode(&URL_SAFE_NO_PAD.encode(wrapped), b"/pods/").is_err());
    }
}

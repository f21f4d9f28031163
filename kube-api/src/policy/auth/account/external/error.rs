//! The errors of an external token signer.

use std::time::Duration;

use kube_api_storage::grpc::GrpcError;

use super::MIN_LIFETIME_SECONDS;
use super::keys::MAX_KEY_ID_BYTES;

/// A failed call of the signer, or a response that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(in crate::policy::auth::account) enum SignerError {
    #[error(transparent)]
    Call(#[from] GrpcError),
    #[error("its maximum token lifetime of {seconds}s is less than {MIN_LIFETIME_SECONDS}s")]
    LifetimeTooShort { seconds: i64 },
    #[error("it supports tokens for {supported:?}, less than the maximum of {configured:?}")]
    LifetimeUnsupported { supported: Duration, configured: Duration },
    #[error("the response lacks keys, a data timestamp or a positive refresh hint")]
    IncompleteKeys,
    #[error("key {key_id:?} is not an RSA or ECDSA key")]
    UnsupportedKey { key_id: String },
    #[error("a key ID must have 1 to {MAX_KEY_ID_BYTES} bytes")]
    InvalidKeyId,
    #[error(transparent)]
    EncodeClaims(serde_json::Error),
    #[error("invalid token header: {0}")]
    HeaderEncoding(base64::DecodeError),
    #[error("invalid token header: {0}")]
    HeaderJson(serde_json::Error),
    #[error("invalid token header: unsupported type {token_type:?} or algorithm {algorithm:?}")]
    UnsupportedHeader { token_type: String, algorithm: String },
    #[error("the signature is empty")]
    EmptySignature,
    #[error("the signing key {key_id:?} is excluded from OIDC discovery")]
    UnpublishedKey { key_id: String },
}

impl SignerError {
    /// Whether the same call may succeed later.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Call(error) => error.is_transient(),
            _ => false,
        }
    }
}

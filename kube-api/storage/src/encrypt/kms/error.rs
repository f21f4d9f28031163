//! The errors of the KMS v2 provider, with upstream's messages.

use super::object::{MAX_ANNOTATIONS_BYTES, MAX_DEK_SOURCE_BYTES};
use crate::encrypt::error::CipherError;
use crate::grpc::GrpcError;

/// A failed call of a KMS plugin, or a response or stored value that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KmsError {
    #[error("KMSv1 is deprecated and will only receive security updates going forward. Use KMSv2 instead.")]
    Version1,
    #[error("invalid endpoint {0:?}")]
    InvalidEndpoint(String),

    #[error(transparent)]
    Status(GrpcError),
    #[error("got unexpected healthz status: {0}")]
    Unhealthy(String),
    #[error("expected KMSv2 API version v2, got {0}")]
    UnsupportedVersion(String),
    #[error(transparent)]
    StatusKeyId(KeyIdError),
    #[error("failed to encrypt DEK, error: {0}")]
    EncryptSeed(GrpcError),
    #[error("failed to decrypt DEK, error: {0}")]
    DecryptSeed(GrpcError),
    #[error("failed to rotate DEK, statusKeyIDHash={status_hash:?}, encryptKeyIDHash={encrypt_hash:?}")]
    KeyChanged { status_hash: String, encrypt_hash: String },

    #[error("kmsv2 Provider {provider} is not healthy, and no key is known to write with")]
    NoSeed { provider: String },
    #[error("encryptedDEKSource with keyID hash {key_id_hash:?} expired")]
    SeedExpired { key_id_hash: String },
    #[error(transparent)]
    Cipher(#[from] CipherError),

    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
    #[error("unknown encryptedDEKSourceType: {0}")]
    UnknownSourceType(i32),
    #[error("encrypted data is empty")]
    EmptyData,
    #[error("failed to validate encrypted DEK source: encrypted DEK source is empty")]
    EmptySeed,
    #[error(
        "failed to validate encrypted DEK source: encrypted DEK source is {0} bytes, \
         which exceeds the max size of {MAX_DEK_SOURCE_BYTES}"
    )]
    SeedTooLarge(usize),
    #[error("failed to validate key id: {0}")]
    KeyId(KeyIdError),
    #[error(
        "failed to validate annotations: total size of annotations is {0}, \
         which exceeds the max size of {MAX_ANNOTATIONS_BYTES}"
    )]
    AnnotationsTooLarge(usize),
    #[error(
        "failed to validate annotations: annotations: Invalid value: {0:?}: \
         should be a domain with at least two segments separated by dots"
    )]
    InvalidAnnotationKey(String),
}

/// The ID of a KMS key has an invalid length.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyIdError {
    #[error("keyID is empty")]
    Empty,
    #[error("keyID is {0} bytes, which exceeds the max size of {MAX_DEK_SOURCE_BYTES}")]
    TooLong(usize),
}

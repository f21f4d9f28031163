//! The errors of encryption at rest.
//!
//! The messages are upstream's, because clients see them in responses and operators search for them. Each
//! message includes its cause.

use std::fmt::Display;

use kube_api_schema::decode::DecodeError;
use kube_api_schema::field::FieldError;
use kube_api_values::base64;

use super::kms::KmsError;

/// A cipher cannot be created, or fails on a value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CipherError {
    #[error("crypto/aes: invalid key size {0}")]
    AesKeySize(usize),
    #[error("expected key size 32 for secretbox provider, got {0}")]
    SecretboxKeySize(usize),
    #[error("invalid seed length {0} used for key generation")]
    SeedSize(usize),
    #[error("failed to KDF expand seed with info")]
    KeyDerivation,
    #[error("unable to read sufficient random bytes")]
    Random,
    #[error("the value cannot be encrypted")]
    Seal,
    #[error("the stored data was shorter than the required size")]
    TooShort,
    #[error("the stored data is not a multiple of the block size")]
    PartialBlock,
    #[error("invalid PKCS7 data (empty or not padded)")]
    NotPadded,
    #[error("invalid padding on input")]
    InvalidPadding,
    #[error("cipher: message authentication failed")]
    GcmAuthentication,
    /// Upstream has this message for every value that secretbox cannot decrypt.
    #[error("output array was not large enough for encryption")]
    SecretboxAuthentication,
}

/// The providers of a resource cannot encrypt or decrypt a value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransformError {
    #[error(transparent)]
    Cipher(#[from] CipherError),
    #[error(transparent)]
    Kms(#[from] KmsError),
    #[error("the provider has no keys")]
    NoKeys,
    #[error("no matching key was found for the provided {transformer} transformer")]
    UnknownKey { transformer: &'static str },
    #[error("no matching prefix found")]
    UnknownProvider,
    #[error("identity transformer tried to read encrypted data")]
    UnexpectedCiphertext,
    #[error("no encryption configuration was given")]
    NotConfigured,
    #[error("what was decrypted is not JSON")]
    Garbage,
    /// Every key or provider that matches the value's prefix failed.
    #[error("{}", aggregate(.0))]
    AllFailed(Vec<TransformError>),
}

impl TransformError {
    /// Whether a call of a KMS plugin failed, and may succeed later.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Kms(KmsError::DecryptSeed(error)) => error.is_transient(),
            Self::AllFailed(errors) => errors.iter().any(Self::is_transient),
            _ => false,
        }
    }
}

/// An `EncryptionConfiguration` file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error("error while parsing file: error decoding encryption provider configuration file: {0}")]
    Parse(ParseError),
    #[error("error while parsing file: {}", aggregate(.0))]
    Invalid(Vec<FieldError>),
    #[error("error while building transformers: {0}")]
    Build(BuildError),
}

/// A file is not an `EncryptionConfiguration`.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error(transparent)]
    Syntax(#[from] DecodeError),
    #[error("key {0:?} already set in map")]
    DuplicateKey(String),
    #[error(transparent)]
    Fields(#[from] serde_json::Error),
    #[error("no kind {kind:?} is registered for version {version:?}")]
    UnknownKind { kind: String, version: String },
}

/// The providers of a valid configuration cannot be created.
#[derive(Debug, thiserror::Error)]
pub(super) enum BuildError {
    #[error("resource {resource:?} is masked by earlier rule {rule:?}")]
    MaskedResource { resource: String, rule: String },
    #[error("error while creating cipher for named key {name}: {error}")]
    KeyEncoding { name: String, error: base64::Error },
    #[error("error while creating cipher for named key {name}: {error}")]
    Key { name: String, error: CipherError },
    #[error(transparent)]
    Kms(#[from] KmsError),
}

/// Joins several errors into one message, like upstream's aggregate errors.
fn aggregate(errors: &[impl Display]) -> String {
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    match messages.as_slice() {
        [only] => only.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}

//! The ingress proxy's error type.

/// An error of the ingress proxy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A certificate or its key is invalid; supply another one.
    #[error("invalid certificate: {0}")]
    Certificate(String),
}

//! The reasons why a manifest gives no static pod. Users read them in `InvalidStaticPod` events.

use std::io;

use kube_api_values::yaml;

use crate::agent::namespaced_name::NamespacedName;

/// The reason why a manifest, or a pod in it, is not used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ManifestError {
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The text is not YAML or JSON, or does not have the structure of a pod.
    #[error(transparent)]
    Decode(#[from] yaml::Error),
    /// The pod cannot be serialized for its validation or its hash.
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// [`Config::static_pod_validator`](crate::Config::static_pod_validator) has rejected a pod with this message.
    #[error("{message}")]
    Rejected { message: String },
    /// The manifest at the path `first` has a pod of the same name, and takes precedence.
    #[error("{first} already defines pod {name}")]
    Duplicate { first: String, name: NamespacedName },
}

/// A manifest file cannot be read as text.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct ReadError(#[from] io::Error);

/// Two reads of the manifests are compared to see whether they have settled, and `io::Error` has no equality.
impl PartialEq for ReadError {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_string() == other.0.to_string()
    }
}

/// An invalid field, in the API server's format.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {detail}")]
pub(super) struct FieldError {
    path: String,
    detail: String,
}

impl FieldError {
    pub(super) fn new(path: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { path: path.into(), detail: detail.into() }
    }

    pub(super) fn required(path: &str) -> Self {
        Self::new(path, "Required value")
    }
}

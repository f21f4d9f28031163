//! The errors of loading admission manifests. Each message includes its cause.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use kube_api_schema::schema::CheckError;
use kube_api_values::yaml;

/// The reason why a manifest directory cannot be loaded.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::policy::admission) enum ManifestError {
    #[error("{}: {error}", .path.display())]
    Read { path: PathBuf, error: Arc<io::Error> },
    #[error("{} is empty: delete it to remove its objects", .path.display())]
    Emptied { path: PathBuf },
    #[error("{}: {error}", .path.display())]
    Document { path: PathBuf, error: Box<DocumentError> },
    #[error("the policy {policy:?} of the binding {binding:?} is not in the same directory")]
    MissingPolicy { policy: String, binding: String },
}

impl ManifestError {
    pub(super) fn read(path: &Path, error: io::Error) -> Self {
        Self::Read { path: path.to_owned(), error: Arc::new(error) }
    }
}

/// The reason why a document in a manifest file is rejected.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::policy::admission) enum DocumentError {
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    #[error("the {kind} has no items")]
    NoItems { kind: String },
    #[error("this plugin takes no objects of the kind {kind:?} in {api_version:?}")]
    UnexpectedKind { kind: String, api_version: String },
    #[error("{kind} {name:?}: {error}")]
    Object { kind: String, name: String, error: Box<ObjectError> },
}

/// The reason why an object of an expected kind is rejected.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::policy::admission) enum ObjectError {
    #[error(transparent)]
    Schema(CheckError),
    #[error("{}", join_errors(.0))]
    Invalid(Vec<FieldError>),
    #[error("the name is used twice")]
    DuplicateName,
}

fn join_errors(errors: &[FieldError]) -> String {
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    messages.join(", ")
}

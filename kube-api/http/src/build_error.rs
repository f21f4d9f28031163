//! The reasons why an API server does not start.

use kube_api_schema::error::Error;

/// The reason why an API server could not be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// A setting is invalid, or conflicts with another one or with the served Kubernetes version.
    #[error("{0}")]
    InvalidConfig(String),
    /// RBAC authorization was chosen, and this resource of `rbac.authorization.k8s.io` is not among the served kinds.
    #[error(
        "RBAC authorization needs {0}.rbac.authorization.k8s.io, which is not served: \
        add that group's kinds from Kinds::builtin(), or choose another authorizer"
    )]
    MissingRbacKind(&'static str),
    /// The store's contents cannot be served with these settings: they are another server's, of a newer release, or
    /// encrypted with a missing key. Nothing was written.
    #[error("{0}")]
    IncompatibleData(String),
    /// The store could not be checked. Try again if its error is temporary.
    #[error(transparent)]
    Store(#[from] kube_store::Error),
    /// A later step failed, such as creating the system namespaces or reaching a plugin. Another attempt may succeed.
    #[error(transparent)]
    Startup(Error),
}

/// The server's parts report a setting that they refuse as they would a client's input.
impl From<Error> for BuildError {
    fn from(error: Error) -> Self {
        match error {
            Error::BadRequest(_) | Error::Invalid { .. } => Self::InvalidConfig(error.to_string()),
            error => Self::Startup(error),
        }
    }
}

//! The reasons why the simulated cluster does not create an object.
//!
//! These are part of an answer, unlike an [`Error`](super::Error), which means that there is none.

use kube_sched::framework::Reason;

/// The reason why admission refuses an object, with the API server's message.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Refusal {
    /// This cluster rejects the object.
    #[error("{0}")]
    Rejected(String),
    /// No cluster would have stored the object, so the input is only a sketch of it.
    #[error("{0}")]
    Invalid(String),
}

impl Refusal {
    pub(super) fn invalid(cause: impl ToString) -> Self {
        Self::Invalid(cause.to_string())
    }
}

/// The reason why a controller cannot create a pod, a PVC or a workload.
#[derive(Debug, thiserror::Error)]
pub(super) enum CreateError {
    /// Admission refuses the object.
    #[error(transparent)]
    Admission(#[from] Refusal),
    /// A ResourceQuota denies the object with this message.
    #[error("{0}")]
    Quota(String),
    /// The pod names this ServiceAccount, given as `namespace/name`, which the cluster lacks.
    #[error("the ServiceAccount {0} does not exist")]
    MissingServiceAccount(String),
    /// The controller has nothing to build an object from.
    #[error("the workload has no spec")]
    MissingSpec,
    /// An object does not match the schema of its kind.
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
}

impl From<CreateError> for Reason {
    fn from(error: CreateError) -> Self {
        match error {
            CreateError::Quota(message) => Self::ResourceQuota(message.into()),
            other => Self::Admission(other.to_string().into()),
        }
    }
}

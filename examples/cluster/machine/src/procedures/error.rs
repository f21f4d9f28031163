//! The error of the functions that return values.

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::DirectoryRefusal;

use crate::host::refusal::Refusal;

/// The reason why an operation on a machine did not complete.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A safety check failed. Setting `force` overrides it. A leaving node may already be cordoned and drained.
    #[error("{0}")]
    NeedsForce(String),
    /// The machine's state does not allow the operation, even with `force`.
    #[error("{0}")]
    Refused(String),
    /// The program must call a hook first in `main`. The text names it.
    #[error("{0}")]
    MissingHook(&'static str),
    /// The operation failed, possibly after some of its steps.
    #[error(transparent)]
    Failed(Failure),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure.downcast::<Self>() {
            Ok(error) => *error,
            Err(other) if other.is::<DirectoryRefusal>() => Self::Refused(other.to_string()),
            Err(other) => {
                other.downcast::<Refusal>().map_or_else(Self::Failed, |refusal| Self::from(*refusal))
            }
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NeedsForce(text) => Self::NeedsForce(text),
            Refusal::Final(text) => Self::Refused(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use kube_cluster_programs::data_dir::DataDir;
    use kube_cluster_programs::state_dir::StateDir;

    use super::*;
    use crate::state::role::{MachineRole, refuse_joined};

    #[test]
    fn foreign_locked_or_joined_directory_is_refused() {
        let foreign = tempfile::tempdir().unwrap();
        let joined = MachineRole::Worker.example_dir();
        let _lock = StateDir::lock(joined.path()).unwrap();

        for outcome in [
            DataDir::inspect(foreign.path()).unwrap().require_ours(),
            StateDir::lock(joined.path()).map(drop),
            refuse_joined(joined.path()),
        ] {
            let error = Error::from(outcome.unwrap_err());
            assert!(matches!(error, Error::Refused(_)), "{error:?}");
        }
    }

    #[test]
    fn boxed_error_keeps_its_variant() {
        let convert = |failure: Failure| Error::from(failure);
        assert!(matches!(convert(Error::MissingHook("hook").into()), Error::MissingHook("hook")));
        assert!(matches!(convert(Refusal::NeedsForce("no".into()).into()), Error::NeedsForce(_)));
        assert!(matches!(convert("use --force".into()), Error::Failed(_)));
    }
}

//! The error of the functions that return values.

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::DirectoryRefusal;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::state_dir;

use crate::host::refusal::{Refusal, STORE_FLAGS};
use crate::state::last_runtime;

/// The refusals that have a kind of their own, by the constant that their text is built from. A type cannot carry the
/// kind, because callers match these as [`Error::Refused`], which holds nothing but a text.
const REFUSAL_KINDS: [(&str, ErrorKind); 3] = [
    (state_dir::IN_USE_PREFIX, ErrorKind::DataDirInUse),
    (STORE_FLAGS, ErrorKind::WrongStore),
    (last_runtime::CHANGE_HINT, ErrorKind::WrongRuntime),
];

/// The reason why an operation on a machine did not complete. Its text is for people; a program decides on its
/// [`kind`](Self::kind).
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

impl Error {
    /// Returns the class of the error. For the [`Failure`] of a function such as [`run`](crate::run), call
    /// `Error::from(failure).kind()`.
    ///
    /// ```
    /// use kube_cluster_machine::{Error, ErrorKind, MachineConfig};
    ///
    /// let mut config = MachineConfig::new("/var/lib/platform");
    /// config.cluster.image_gc_high_threshold = 200;
    /// assert_eq!(Error::from(config.validate().unwrap_err()).kind(), ErrorKind::InvalidConfig);
    /// ```
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NeedsForce(_) => ErrorKind::NeedsForce,
            Self::Refused(text) => refusal_kind(text),
            Self::MissingHook(_) => ErrorKind::MissingHook,
            Self::Failed(failure) => failure_kind(&**failure),
        }
    }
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

fn refusal_kind(text: &str) -> ErrorKind {
    let known = REFUSAL_KINDS.iter().find(|(phrase, _)| text.contains(phrase));
    known.map_or(ErrorKind::Refused, |(_, kind)| *kind)
}

/// A running component's refusal arrives as the source of that component's failure.
fn failure_kind(failure: &(dyn std::error::Error + 'static)) -> ErrorKind {
    let mut chain = std::iter::successors(Some(failure), |error| (*error).source());
    match chain.find(|error| error.is::<Refusal>() || error.is::<DirectoryRefusal>()) {
        Some(refusal) => refusal_kind(&refusal.to_string()),
        None => ErrorKind::of(failure),
    }
}

#[cfg(test)]
mod tests {
    use kube_cluster_programs::data_dir::DataDir;
    use kube_cluster_programs::state_dir::StateDir;

    use super::*;
    use crate::components::health::Reason;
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
    fn refusals_keep_their_error_kind() {
        let dir = tempfile::tempdir().unwrap();
        let _lock = StateDir::lock(dir.path()).unwrap();
        let locked = Error::from(StateDir::lock(dir.path()).unwrap_err());
        let foreign = Error::from(Refusal::Final(Reason::ForeignCluster.because("another ID").message()));

        assert_eq!(locked.kind(), ErrorKind::DataDirInUse);
        assert_eq!(foreign.kind(), ErrorKind::WrongStore);
    }

    #[test]
    fn boxed_error_keeps_its_variant() {
        let convert = |failure: Failure| Error::from(failure);
        assert!(matches!(convert(Error::MissingHook("hook").into()), Error::MissingHook("hook")));
        assert!(matches!(convert(Refusal::NeedsForce("no".into()).into()), Error::NeedsForce(_)));
        assert!(matches!(convert("use --force".into()), Error::Failed(_)));
    }
}

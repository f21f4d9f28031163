//! Classifies a [`Failure`] by what its caller can do about it.

mod sources;
mod unreachable;

use std::error::Error;
use std::{fmt, io};

use kube_cluster_compose::Failure;

pub(crate) use unreachable::UnreachableError;

/// The class of an error, for a program that decides what to do next. The error's text names the details.
///
/// A later release may move an error from [`Other`](Self::Other) or [`Refused`](Self::Refused) to a more specific kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting is invalid, or conflicts with another one, with the cluster's or with the host's networks.
    InvalidConfig,
    /// Another socket has a port that the machine needs.
    AddressInUse,
    /// Another machine or procedure holds the data directory's lock.
    DataDirInUse,
    /// The configured store is not the one that holds this machine's cluster.
    WrongStore,
    /// The data directory's pods are in another container runtime than the configured one.
    WrongRuntime,
    /// A newer release has written the data directory.
    NewerFormat,
    /// The store, a key or a record is corrupt or lost. Mount its disk, or restore a backup.
    DataLoss,
    /// The host lacks a kernel feature or a privilege that pods need.
    UnsupportedHost,
    /// The operating system denies access to a file or a port.
    PermissionDenied,
    /// The disk or the store's quota is full.
    StorageFull,
    /// The API server, the store or the container runtime does not answer. A later attempt may succeed.
    Unreachable,
    /// The cluster rejects the token or the certificate, or its CA is not the expected one.
    CredentialsRejected,
    /// The machine has stopped.
    Stopped,
    /// A safety check failed, and `force` overrides it.
    NeedsForce,
    /// The machine's state does not allow the operation, for another reason than those above.
    Refused,
    /// The program must call a hook first in `main`.
    MissingHook,
    /// Any other failure.
    Other,
}

impl ErrorKind {
    /// Gives this kind to a `cause` that is only a message, alone or in an [`io::Error`]. Any other error is returned
    /// unchanged, so that callers can downcast it, and has the kind that its type has in `sources`.
    ///
    /// A kind that was given to `cause` earlier stays, and so does a full disk, which can interrupt any step. Data that
    /// may not be read is not lost.
    #[doc(hidden)]
    pub fn because(self, cause: impl Into<Failure>) -> Failure {
        let cause = cause.into();
        let keeps_kind = matches!(
            (self, Self::of(&*cause)),
            (Self::Other, _) | (_, Self::StorageFull) | (Self::DataLoss, Self::PermissionDenied)
        );
        if keeps_kind {
            return cause;
        }

        let classified = ClassifiedError { kind: self, message: cause.to_string() };
        match cause.downcast_ref::<io::Error>() {
            Some(error) if error.get_ref().is_some_and(|payload| is_plain_message(payload)) => {
                io::Error::new(error.kind(), classified).into()
            }
            None if is_plain_message(&*cause) => classified.into(),
            _ => cause,
        }
    }

    /// Returns the kind of the first error that has one, among `error` and its sources.
    #[doc(hidden)]
    pub fn of(error: &(dyn Error + 'static)) -> Self {
        let mut chain = std::iter::successors(Some(error), |error| (*error).source());
        chain.find_map(sources::own_kind).unwrap_or(Self::Other)
    }
}

/// Classifies the error of a result.
pub trait ResultExt<T> {
    /// Applies [`ErrorKind::because`] to the error.
    fn with_kind(self, kind: ErrorKind) -> Result<T, Failure>;
}

impl<T, E: Into<Failure>> ResultExt<T> for Result<T, E> {
    fn with_kind(self, kind: ErrorKind) -> Result<T, Failure> {
        self.map_err(|cause| kind.because(cause))
    }
}

/// Puts `subject`, such as a path, before the text of `error`, and keeps its kind.
pub fn about(subject: impl fmt::Display, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{subject}: {error}"))
}

/// Whether `error` was made from a string. The standard library keeps that type private, but shows it as the string.
fn is_plain_message(error: &(dyn Error + 'static)) -> bool {
    !error.is::<ClassifiedError>()
        && error.source().is_none()
        && format!("{error:?}") == format!("{:?}", error.to_string())
}

#[derive(thiserror::Error)]
#[error("{message}")]
struct ClassifiedError {
    kind: ErrorKind,
    message: String,
}

/// Shows only the message, because a `main` that returns the error prints it with `Debug`.
impl fmt::Debug for ClassifiedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.message, f)
    }
}

#[cfg(test)]
mod tests {
    use kube_api::pki::{Pki, PkiError};

    use super::*;

    #[test]
    fn error_kind_leaves_text_unchanged_and_keeps_first_kind() {
        let failure = ErrorKind::InvalidConfig.because(ErrorKind::WrongStore.because("empty"));

        assert_eq!(ErrorKind::of(&*failure), ErrorKind::WrongStore);
        assert_eq!(format!("{failure} {failure:?}"), r#"empty "empty""#);
    }

    #[test]
    fn error_kind_adds_no_wrapper_that_misleads() {
        let denied = ErrorKind::DataLoss.because(io::Error::from(io::ErrorKind::PermissionDenied));
        let busy = ErrorKind::AddressInUse.because(io::Error::from(io::ErrorKind::AddrInUse));
        let later = ErrorKind::InvalidConfig.because(ErrorKind::Other.because("bad"));

        assert_eq!(ErrorKind::of(&*denied), ErrorKind::PermissionDenied);
        assert!(busy.is::<io::Error>());
        assert_eq!(ErrorKind::of(&*later), ErrorKind::InvalidConfig);
    }

    #[test]
    fn error_kind_leaves_io_error_downcastable() {
        let missing = || about("/sys/fs/cgroup", &io::ErrorKind::NotFound.into());
        let failure = ErrorKind::InvalidConfig.because(ErrorKind::UnsupportedHost.because(missing()));
        let raw = ErrorKind::InvalidConfig.because(io::Error::from_raw_os_error(2));

        assert_eq!(ErrorKind::of(&*failure), ErrorKind::UnsupportedHost);
        assert_eq!(failure.downcast_ref().map(io::Error::kind), Some(io::ErrorKind::NotFound));
        assert_eq!(format!("{failure} {failure:?}"), format!("{0} {0:?}", missing()));
        assert_eq!(raw.downcast_ref().and_then(io::Error::raw_os_error), Some(2));
    }

    #[test]
    fn error_kind_leaves_typed_error_and_its_source_downcastable() {
        let unreadable = PkiError::File { path: "ca.key".into(), source: io::ErrorKind::IsADirectory.into() };
        let failure = ErrorKind::DataLoss.because(unreadable);

        assert!(failure.is::<PkiError>() && failure.source().unwrap().is::<io::Error>());
        assert_eq!(ErrorKind::of(&*failure), ErrorKind::DataLoss);
    }

    #[test]
    fn error_kind_of_damaged_ca_is_data_loss() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Pki::open(dir.path(), jiff::Timestamp::now());
        open().unwrap();
        std::fs::write(dir.path().join("ca.key"), "damaged").unwrap();

        let failure = open().map(drop).with_kind(ErrorKind::DataLoss).unwrap_err();
        assert!(failure.is::<PkiError>());
        assert_eq!(ErrorKind::of(&*failure), ErrorKind::DataLoss);
    }

    #[test]
    fn error_kind_of_unknown_authorization_mode_is_invalid_config() {
        let parsed = "NoSuchMode".parse::<kube_api::auth::AuthorizationMode>();
        let failure = parsed.with_kind(ErrorKind::InvalidConfig).unwrap_err();

        assert_eq!(ErrorKind::of(&*failure), ErrorKind::InvalidConfig);
    }

    #[test]
    fn error_kind_comes_from_sources() {
        let denied = about("/data", &io::ErrorKind::PermissionDenied.into());
        let full = kube_store::Error::Storage(io::Error::from(io::ErrorKind::StorageFull).into());

        assert_eq!(ErrorKind::of(&kube::Error::Service(denied.into())), ErrorKind::PermissionDenied);
        assert_eq!(ErrorKind::of(&full), ErrorKind::StorageFull);
        assert_eq!(ErrorKind::of(&io::Error::other("address in use")), ErrorKind::Other);
    }
}

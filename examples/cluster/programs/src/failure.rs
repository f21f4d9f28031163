//! Classifies a [`Failure`] by what its caller can do about it.

mod error;
mod kind;
mod refusal;
mod sources;
mod unreachable;

use std::{fmt, io};

use kube_cluster_compose::Failure;

pub use error::Error;
pub use kind::ErrorKind;
pub use refusal::Refusal;
pub(crate) use unreachable::UnreachableError;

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

#[cfg(test)]
mod tests {
    use kube_api::pki::{Pki, PkiError};

    use super::*;

    #[test]
    fn error_kind_leaves_text_unchanged_and_keeps_first_kind() {
        let failure = ErrorKind::InvalidConfig.because(ErrorKind::WrongStore.because("empty"));

        assert_eq!(ErrorKind::of(&*failure), ErrorKind::WrongStore);
        assert_eq!(failure.to_string(), "empty");
    }

    #[test]
    fn error_kind_does_not_call_unreadable_data_lost() {
        let denied = ErrorKind::DataLoss.because(io::Error::from(io::ErrorKind::PermissionDenied));
        let later = ErrorKind::InvalidConfig.because(ErrorKind::Other.because("bad"));

        assert_eq!(ErrorKind::of(&*denied), ErrorKind::PermissionDenied);
        assert_eq!(ErrorKind::of(&*later), ErrorKind::InvalidConfig);
    }

    #[test]
    fn error_kind_applies_to_cause_of_any_type() {
        let number = Error::new(ErrorKind::InvalidConfig, "x".parse::<u16>().unwrap_err());
        let missing = Error::new(ErrorKind::UnsupportedHost, io::Error::from_raw_os_error(2));
        let missing = Error::new(ErrorKind::InvalidConfig, missing);

        assert_eq!(number.kind(), ErrorKind::InvalidConfig);
        assert_eq!(missing.kind(), ErrorKind::UnsupportedHost);
        assert_eq!(missing.get_ref().downcast_ref().and_then(io::Error::raw_os_error), Some(2));
    }

    #[test]
    fn error_keeps_cause_and_its_source_downcastable() {
        let unreadable = PkiError::File { path: "ca.key".into(), source: io::ErrorKind::IsADirectory.into() };
        let error = Error::new(ErrorKind::InvalidConfig, unreadable);

        assert!(error.get_ref().is::<PkiError>());
        assert!(std::error::Error::source(&error).unwrap().is::<io::Error>());
        assert_eq!(error.kind(), ErrorKind::DataLoss);
    }

    #[test]
    fn error_kind_of_refusal_does_not_depend_on_its_text() {
        let kind = |refusal| Error::from(Failure::from(refusal)).kind();

        assert_eq!(
            kind(Refusal::Final("another process uses --store and --etcd-prefix".into())),
            ErrorKind::Refused
        );
        assert_eq!(kind(Refusal::NeedsForce("no".into())), ErrorKind::NeedsForce);
    }

    #[test]
    fn error_kind_of_damaged_ca_is_data_loss() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Pki::open(dir.path(), jiff::Timestamp::now());
        open().unwrap();
        std::fs::write(dir.path().join("ca.key"), "damaged").unwrap();

        let failure = open().map(drop).with_kind(ErrorKind::DataLoss).unwrap_err();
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

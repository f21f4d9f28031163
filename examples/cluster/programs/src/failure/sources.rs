//! The kinds of the errors that the components and the operating system return.

use std::error::Error;
use std::io;

use kube_api::audit::AuditError;
use kube_api::auth::ConfigurationError;
use kube_api::pki::PkiError;

use super::{ErrorKind, Refusal, UnreachableError};

/// Returns the kind of `error` itself, without looking at its sources.
pub(super) fn own_kind(error: &(dyn Error + 'static)) -> Option<ErrorKind> {
    if let Some(classified) = error.downcast_ref::<super::Error>() {
        Some(classified.kind())
    } else if let Some(refusal) = error.downcast_ref::<Refusal>() {
        Some(refusal_kind(refusal))
    } else if error.is::<UnreachableError>() {
        Some(ErrorKind::Unreachable)
    } else if let Some(error) = error.downcast_ref::<io::Error>() {
        io_kind(error)
    } else if let Some(error) = error.downcast_ref::<kube_store::Error>() {
        store_kind(error)
    } else if let Some(error) = error.downcast_ref::<PkiError>() {
        pki_kind(error)
    } else if let Some(error) = error.downcast_ref::<kube::Error>() {
        client_kind(error)
    } else if let Some(error) = error.downcast_ref::<kube_node::Error>() {
        node_kind(error)
    } else if let Some(error) = error.downcast_ref::<kube_netproxy::Error>() {
        proxy_kind(error)
    } else if let Some(error) = error.downcast_ref::<kube_cluster_compose::Error>() {
        cluster_kind(error)
    } else if is_rejected_config(error) {
        Some(ErrorKind::InvalidConfig)
    } else {
        None
    }
}

fn refusal_kind(refusal: &Refusal) -> ErrorKind {
    match refusal {
        Refusal::NeedsForce(_) => ErrorKind::NeedsForce,
        Refusal::Final(_) => ErrorKind::Refused,
    }
}

fn io_kind(error: &io::Error) -> Option<ErrorKind> {
    use io::ErrorKind as Io;

    if let Some(classified) = error.get_ref().and_then(|payload| payload.downcast_ref::<super::Error>()) {
        return Some(classified.kind());
    }

    match error.kind() {
        Io::AddrInUse => Some(ErrorKind::AddressInUse),
        Io::AddrNotAvailable | Io::NotADirectory => Some(ErrorKind::InvalidConfig),
        Io::PermissionDenied | Io::ReadOnlyFilesystem => Some(ErrorKind::PermissionDenied),
        Io::StorageFull | Io::QuotaExceeded => Some(ErrorKind::StorageFull),
        Io::ConnectionRefused | Io::HostUnreachable | Io::NetworkUnreachable => Some(ErrorKind::Unreachable),
        _ => None,
    }
}

fn store_kind(error: &kube_store::Error) -> Option<ErrorKind> {
    use kube_store::Error as Store;

    match error {
        Store::Unavailable { .. } | Store::NotLeader { .. } => Some(ErrorKind::Unreachable),
        Store::NoSpace { .. } => Some(ErrorKind::StorageFull),
        Store::Corrupt { .. } => Some(ErrorKind::DataLoss),
        Store::ForeignData { .. } => Some(ErrorKind::WrongStore),
        Store::Storage(source) => io_kind(source),
        _ => None,
    }
}

fn pki_kind(error: &PkiError) -> Option<ErrorKind> {
    match error {
        PkiError::File { source, .. } => io_kind(source).or(Some(ErrorKind::DataLoss)),
        PkiError::Malformed { .. } | PkiError::NoKey { .. } => Some(ErrorKind::DataLoss),
        _ => None,
    }
}

fn client_kind(error: &kube::Error) -> Option<ErrorKind> {
    match error {
        kube::Error::Api(status) if status.code == 401 => Some(ErrorKind::CredentialsRejected),
        kube::Error::Api(status) if status.code == 503 => Some(ErrorKind::Unreachable),
        _ => None,
    }
}

fn node_kind(error: &kube_node::Error) -> Option<ErrorKind> {
    match error {
        kube_node::Error::Invalid(_) => Some(ErrorKind::InvalidConfig),
        kube_node::Error::Unavailable { .. } => Some(ErrorKind::Unreachable),
        kube_node::Error::Api(error) => Some(ErrorKind::of(&**error)),
        _ => None,
    }
}

fn proxy_kind(error: &kube_netproxy::Error) -> Option<ErrorKind> {
    match error {
        kube_netproxy::Error::Invalid { .. } => Some(ErrorKind::InvalidConfig),
        kube_netproxy::Error::Denied { .. } => Some(ErrorKind::PermissionDenied),
        kube_netproxy::Error::Unsupported { .. } => Some(ErrorKind::UnsupportedHost),
        _ => None,
    }
}

/// Whether a control plane component has rejected its configuration as it started.
fn is_rejected_config(error: &(dyn Error + 'static)) -> bool {
    use kube_api::BuildError::{InvalidConfig, MissingRbacKind};
    use kube_sched::Error::{Config, Decode, PluginArgs, UnknownPlugin};

    matches!(error.downcast_ref(), Some(kube_api::Error::BadRequest(_) | kube_api::Error::Invalid { .. }))
        || matches!(error.downcast_ref(), Some(InvalidConfig { .. } | MissingRbacKind(_)))
        || error.is::<ConfigurationError>()
        || error.is::<AuditError>()
        || matches!(error.downcast_ref(), Some(kube_ctrl::Error::Config(_)))
        || matches!(error.downcast_ref(), Some(Config(_) | Decode(_) | PluginArgs { .. } | UnknownPlugin(_)))
}

fn cluster_kind(error: &kube_cluster_compose::Error) -> Option<ErrorKind> {
    match error {
        kube_cluster_compose::Error::Invalid(_) => Some(ErrorKind::InvalidConfig),
        kube_cluster_compose::Error::Api(error) => client_kind(error),
        _ => None,
    }
}

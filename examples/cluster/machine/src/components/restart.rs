//! A component's request to restart the machine.

use std::ffi::OsString;
use std::fmt;

use kube_cluster_compose::Failure;

/// An error value that requests a restart. When startup or a watcher returns it, the components stop and
/// start again.
#[derive(Debug)]
pub(crate) struct RestartRequest {
    pub(crate) reason: Option<String>,
    /// The new arguments of the process, if they must change.
    pub(crate) arguments: Option<Vec<OsString>>,
    /// Whether to execute the installed binary. Any other restart keeps the running one.
    pub(crate) is_upgrade: bool,
}

impl RestartRequest {
    pub(crate) fn because(reason: impl Into<String>) -> Failure {
        Box::new(Self { reason: Some(reason.into()), arguments: None, is_upgrade: false })
    }

    pub(crate) fn upgrade(build: &str) -> Failure {
        Box::new(Self { reason: Some(format!("upgrading to {build}")), arguments: None, is_upgrade: true })
    }

    pub(crate) fn with_arguments(arguments: Vec<OsString>) -> Failure {
        Box::new(Self { reason: None, arguments: Some(arguments), is_upgrade: false })
    }
}

impl fmt::Display for RestartRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "starting again: {}", self.reason.as_deref().unwrap_or("with other arguments"))
    }
}

impl std::error::Error for RestartRequest {}

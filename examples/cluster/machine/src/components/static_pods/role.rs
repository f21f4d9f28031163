//! The control plane components that run as static pods.

use std::fmt;

/// The control plane components, in dependency order.
pub(crate) const ROLES: [Role; 4] = [Role::Etcd, Role::ApiServer, Role::ControllerManager, Role::Scheduler];

/// A control plane component that runs as a static pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Etcd,
    ApiServer,
    ControllerManager,
    Scheduler,
}

impl Role {
    /// Returns the role that has this [`name`](Self::name).
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        ROLES.into_iter().find(|role| role.name() == name)
    }

    /// Returns the name of the component's binary, which is also that of its container and its manifest.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

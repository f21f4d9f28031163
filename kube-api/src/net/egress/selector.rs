//! Selects the proxy for a network.

use std::collections::BTreeMap;

use kube_shared_transport::Dialer;
use parking_lot::RwLock;

/// The selector belongs to the process, like the proxy from `HTTPS_PROXY`. Webhook clients and node connectors are
/// built without a server, and one that missed a per-server setting would silently bypass the proxy.
static INSTALLED: RwLock<Option<&EgressSelector>> = RwLock::new(None);

/// Whether this process has an egress selector.
pub(super) fn is_installed() -> bool {
    INSTALLED.read().is_some()
}

/// A network that the API server connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum EgressType {
    /// Webhooks at a URL, peer API servers and the trace collector.
    ControlPlane,
    /// Kubelets, pods, and webhooks and aggregated API servers behind a Service.
    Cluster,
    /// The store. The caller passes this dialer to its etcd client.
    Etcd,
}

/// The proxy for each configured network. The default has none.
#[derive(Debug, Default)]
pub struct EgressSelector {
    pub(super) dialers: BTreeMap<EgressType, Option<Dialer>>,
    /// The configuration's text, by which selectors are compared.
    pub(super) source: String,
}

/// The error of installing an [`EgressSelector`] in a process that has a different one.
#[derive(Debug, thiserror::Error)]
#[error("this process already has a different egress selector")]
#[non_exhaustive]
pub struct AlreadyInstalled;

impl EgressSelector {
    /// Makes all API servers in this process use this selector. Call it before building a server, and before parsing
    /// an authentication configuration that has an `egressSelectorType`.
    ///
    /// # Errors
    /// Fails if a selector from another configuration is installed, which stays in effect.
    pub fn install(self) -> Result<(), AlreadyInstalled> {
        let source = self.source.clone();
        let installed = *INSTALLED.write().get_or_insert_with(|| Box::leak(Box::new(self)));
        if installed.source == source { Ok(()) } else { Err(AlreadyInstalled) }
    }

    /// Removes the installed selector, once the API servers that need it have stopped. Its memory is not freed,
    /// because its dialers may still be in use.
    pub fn uninstall() {
        *INSTALLED.write() = None;
    }
}

impl EgressType {
    /// Returns the dialer of this network's proxy in the installed selector, or `None` if connections are direct.
    pub fn dialer(self) -> Option<&'static Dialer> {
        let installed = *INSTALLED.read();
        installed?.dialers.get(&self)?.as_ref()
    }

    /// Whether the installed selector names this network, even if only as `Direct`.
    pub(crate) fn is_configured(self) -> bool {
        INSTALLED.read().is_some_and(|selector| selector.dialers.contains_key(&self))
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name {
            "controlplane" => Some(Self::ControlPlane),
            "cluster" => Some(Self::Cluster),
            "etcd" => Some(Self::Etcd),
            _ => None,
        }
    }
}

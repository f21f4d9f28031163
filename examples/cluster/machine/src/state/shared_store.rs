//! The part of a membership record that describes an external or custom store.

use kube_cluster_programs::etcd::EtcdFlags;
use serde::{Deserialize, Serialize};

use crate::config::store_spec::StoreSpec;
use crate::config::{ControlPlaneConfig, Store};

/// The key that marks a store as shared. Its value is the cluster token in the nodes' membership records.
pub(crate) const CONTROL_PLANE_KEY: &str = "/registry/control-plane";

/// A store that all control plane nodes connect to, and that none of them runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SharedStore {
    /// `None` for a program's own store.
    pub(crate) etcd: Option<EtcdConnection>,
    /// Whether the program wraps the store or changes the control plane.
    pub(crate) is_customized: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EtcdConnection {
    urls: Vec<String>,
    #[serde(flatten)]
    flags: EtcdFlags,
}

impl SharedStore {
    /// Returns `None` for a store that the machine runs itself.
    pub(crate) fn new(spec: &StoreSpec) -> Option<Self> {
        let etcd = match &spec.kind {
            Store::Etcd(urls) => {
                Some(EtcdConnection { urls: urls.clone(), flags: spec.etcd.with_absolute_paths() })
            }
            _ => None,
        };
        spec.is_external.then_some(Self { etcd, is_customized: spec.is_customized })
    }
}

impl EtcdConnection {
    /// Fills in the settings that `config` leaves at their defaults.
    pub(super) fn apply(&self, config: &mut ControlPlaneConfig) {
        if config.store == Store::Embedded {
            config.store = Store::Etcd(self.urls.clone());
        }
        config.etcd = config.etcd.or(self.flags.clone());
    }
}

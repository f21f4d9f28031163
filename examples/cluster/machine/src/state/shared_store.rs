//! The part of a membership record that describes an external or custom store.

use std::collections::BTreeSet;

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
    /// Fills in the settings that `config` leaves at their defaults. An explicit default store or prefix is
    /// replaced too, because the cluster's data is not there.
    pub(super) fn apply(&self, config: &mut ControlPlaneConfig, explicit: &BTreeSet<String>) {
        if config.store == Store::Embedded {
            config.store = Store::Etcd(self.urls.clone());
        }

        let mut saved = self.flags.clone();
        if explicit.contains("etcd-compaction-interval") {
            saved.reset_compaction_interval();
        }
        config.etcd = config.etcd.or(saved);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_default_overrides_saved_compaction_interval() {
        let flags = serde_json::from_str(r#"{"etcdCompactionInterval": "PT0S"}"#).unwrap();
        let saved = EtcdConnection { urls: Vec::new(), flags };
        let with_explicit = |flag: &str| {
            let mut config = ControlPlaneConfig::default();
            saved.apply(&mut config, &BTreeSet::from([flag.to_owned()]));
            config.etcd
        };

        assert_eq!(with_explicit("secure-port"), saved.flags);
        assert_eq!(with_explicit("etcd-compaction-interval"), EtcdFlags::default());
    }
}

//! The part of a membership record that describes an external or custom store.

use kube_cluster_programs::etcd::EtcdOptions;
use serde::{Deserialize, Serialize};

use crate::config::store_spec::StoreSpec;
use crate::config::{ControlPlaneConfig, StoreChoice};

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
    options: EtcdOptions,
}

impl SharedStore {
    /// Returns `None` for a store that the machine runs itself.
    pub(crate) fn new(spec: &StoreSpec) -> Option<Self> {
        let etcd = match &spec.kind {
            StoreChoice::Etcd(urls) => {
                Some(EtcdConnection { urls: urls.clone(), options: with_absolute_paths(spec.etcd.clone()) })
            }
            _ => None,
        };
        spec.is_external.then_some(Self { etcd, is_customized: spec.is_customized })
    }
}

impl EtcdConnection {
    /// Fills in the settings that `config` leaves at their defaults. An explicit default store or prefix is
    /// replaced too, because the cluster's data is not there.
    pub(super) fn apply(&self, config: &mut ControlPlaneConfig) {
        if config.store == StoreChoice::Embedded {
            config.store = StoreChoice::Etcd(self.urls.clone());
        }

        let saved = self.options.clone();
        let etcd = &mut config.etcd;
        etcd.ca_file = etcd.ca_file.take().or(saved.ca_file);
        etcd.cert_file = etcd.cert_file.take().or(saved.cert_file);
        etcd.key_file = etcd.key_file.take().or(saved.key_file);
        etcd.compaction_interval = etcd.compaction_interval.or(saved.compaction_interval);
        if etcd.prefix == EtcdOptions::default().prefix {
            etcd.prefix = saved.prefix;
        }
    }
}

fn with_absolute_paths(mut options: EtcdOptions) -> EtcdOptions {
    for path in [&mut options.ca_file, &mut options.cert_file, &mut options.key_file] {
        *path = path.take().map(|path| std::path::absolute(&path).unwrap_or(path));
    }
    options
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use serde_json::json;

    use super::*;

    #[test]
    fn saved_etcd_options_keep_their_format_and_yield_to_set_ones() {
        let record = json!({"urls": [], "etcdCafile": "/ca", "etcdCertfile": null, "etcdKeyfile": null,
            "etcdPrefix": "/one", "etcdCompactionInterval": "PT0S"});
        let saved: EtcdConnection = serde_json::from_value(record.clone()).unwrap();
        assert_eq!(json!(saved), record);

        let applied = |interval| {
            let mut config = ControlPlaneConfig::default();
            config.etcd.compaction_interval = interval;
            saved.apply(&mut config);
            config.etcd
        };
        let default = Some(SignedDuration::from_mins(5));
        assert_eq!(applied(None), saved.options);
        assert_eq!(applied(default).compaction_interval, default);
    }
}

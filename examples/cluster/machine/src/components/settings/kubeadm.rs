//! Builds the ConfigMap contents that only users and `kubeadm` read.

use serde_json::{Value, json};

use crate::components::node::proxy;
use crate::config::StoreChoice;
use crate::config::store_spec::StoreSpec;
use crate::host::local_node::LocalNode;

/// Returns the informational fields of `ClusterConfiguration`, which nodes do not need: the certificates
/// directory and the etcd location.
pub(super) fn local_paths(spec: &StoreSpec) -> Value {
    let mut fields = json!({"certificatesDir": spec.data_dir.join("pki")});
    if let Some(etcd) = etcd_location(spec) {
        fields["etcd"] = etcd;
    }
    fields
}

/// Returns the `etcd` field of `ClusterConfiguration`, which cannot describe a custom or in-memory store.
fn etcd_location(spec: &StoreSpec) -> Option<Value> {
    if spec.custom.is_some() {
        return None;
    }

    match &spec.kind {
        StoreChoice::Memory => None,
        StoreChoice::Etcd(urls) => Some(json!({"external": {"endpoints": urls}})),
        StoreChoice::RocksDb => Some(json!({"local": {"dataDir": spec.data_dir.join("rocksdb")}})),
        StoreChoice::Embedded => Some(json!({"local": {"dataDir": spec.data_dir.join("store")}})),
    }
}

/// Returns the `kube-proxy` ConfigMap, which only users and `kubeadm` read.
pub(super) fn proxy(node: &LocalNode) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "kube-proxy", "namespace": "kube-system"},
        "data": {"config.conf": proxy::shared_configuration(node)},
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MachineConfig;

    #[test]
    fn published_kubeadm_config_reflects_flags() {
        let machine = MachineConfig::example(|machine| {
            (machine.data_dir, machine.control_plane.store) =
                ("/d".into(), StoreChoice::Etcd(vec!["http://a:1".into()]))
        });
        let etcd = json!({"external": {"endpoints": ["http://a:1"]}});
        assert_eq!(
            local_paths(&StoreSpec::new(&machine)),
            json!({"certificatesDir": "/d/pki", "etcd": etcd})
        );
        let map = proxy(&LocalNode::detect(&machine));
        let text = map["data"]["config.conf"].as_str().expect("a document");
        let read = kube_netproxy::Settings::from_yaml(text).expect("settings");
        assert_eq!(read.proxy.cluster_cidrs, [machine.cidrs().pods]);
    }
}

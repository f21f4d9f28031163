//! Builds the ConfigMap contents that only users and `kubeadm` read. Does no I/O.

use serde_json::{Value, json};

use crate::components::node::proxy;
use crate::config::{MachineConfig, Store, cidrs};

/// Returns the informational fields of `ClusterConfiguration`, which nodes do not need: the certificates
/// directory and the etcd location.
pub(super) fn local_paths(machine: &MachineConfig) -> Value {
    let dir = |name: &str| machine.data_dir.join(name);
    let mut fields = json!({"certificatesDir": dir("pki")});
    fields["etcd"] = match &machine.control_plane.store {
        _ if machine.backends.has_store() => return fields,
        Store::Memory => return fields,
        Store::Etcd(urls) => json!({"external": {"endpoints": urls}}),
        Store::RocksDb => json!({"local": {"dataDir": dir("rocksdb")}}),
        Store::Embedded => json!({"local": {"dataDir": dir("store")}}),
    };
    fields
}

/// The `KubeProxyConfiguration` that all nodes share.
pub(crate) fn proxy_configuration(machine: &MachineConfig) -> String {
    let settings = json!({"apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration",
        "clusterCIDR": cidrs::comma_separated(&machine.cluster_cidrs()), "mode": proxy::mode(machine)});
    serde_saphyr::to_string(&settings).unwrap_or_else(|_| settings.to_string())
}

/// Returns the `kube-proxy` ConfigMap, which only users and `kubeadm` read.
pub(super) fn proxy(machine: &MachineConfig) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kube-proxy", "namespace": "kube-system"},
        "data": {"config.conf": proxy_configuration(machine)}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_kubeadm_config_reflects_flags() {
        let machine = MachineConfig::example(|machine| {
            (machine.data_dir, machine.control_plane.store) =
                ("/d".into(), Store::Etcd(vec!["http://a:1".into()]))
        });
        let etcd = json!({"external": {"endpoints": ["http://a:1"]}});
        assert_eq!(local_paths(&machine), json!({"certificatesDir": "/d/pki", "etcd": etcd}));
        let map = proxy(&machine);
        let text = map["data"]["config.conf"].as_str().expect("a document");
        let read = kube_netproxy::Settings::from_yaml(text).expect("settings");
        assert_eq!(read.proxy.cluster_cidrs, [machine.ranges.pods]);
    }
}

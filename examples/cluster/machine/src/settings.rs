//! What a cluster says of its first machine where people and `kubeadm` look for settings. Pure.

use kube_cluster_programs::host;
use serde_json::{Value, json};

use super::{Flags, Store};

/// What `ClusterConfiguration` says beside that which every node has to know.
pub(super) fn first_machine(flags: &Flags) -> Value {
    let dir = |name: &str| flags.data_dir.join(name);
    let mut shown = json!({"certificatesDir": dir("pki")});
    shown["etcd"] = match &flags.store {
        Store::Memory => return shown,
        Store::Etcd(urls) => json!({"external": {"endpoints": urls}}),
        Store::RocksDb => json!({"local": {"dataDir": dir("rocksdb")}}),
        Store::Embedded => json!({"local": {"dataDir": dir("store")}}),
    };
    shown
}

/// The `KubeProxyConfiguration` that all nodes share.
pub(super) fn proxy_configuration(flags: &Flags) -> String {
    let mode = if host::is_root() { "nftables" } else { "userspace" };
    let settings = json!({"apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration",
        "clusterCIDR": super::families::joined(&flags.cluster_cidrs()), "mode": mode});
    serde_saphyr::to_string(&settings).unwrap_or_else(|_| settings.to_string())
}

/// The ConfigMap `kube-proxy`, which nobody reads but people and `kubeadm`.
pub(super) fn proxy(flags: &Flags) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kube-proxy", "namespace": "kube-system"},
        "data": {"config.conf": proxy_configuration(flags)}})
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn what_is_shown_is_what_the_flags_say() {
        let line = "cluster --data-dir /d --cluster-cidr 10.1.0.0/16 --store etcd=http://a:1";
        let flags = Flags::parse_from(line.split(' '));
        let etcd = json!({"external": {"endpoints": ["http://a:1"]}});
        assert_eq!(first_machine(&flags), json!({"certificatesDir": "/d/pki", "etcd": etcd}));
        let map = proxy(&flags);
        let text = map["data"]["config.conf"].as_str().expect("a document");
        let read = kube_netproxy::Settings::from_yaml(text).expect("settings");
        assert_eq!(read.proxy.cluster_cidrs, [flags.cluster_cidr]);
    }
}

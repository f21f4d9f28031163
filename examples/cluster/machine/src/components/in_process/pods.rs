//! Builds the Pod objects of the in-process components. Does no I/O.

use std::net::SocketAddr;

use k8s_openapi::api::core::v1::Pod;
use kube_cluster_compose::Failure;
use serde_json::{Value, json};

use super::images::NAME;
use crate::resolve::cluster_dns;
use crate::resolve::specs::NodeSpec;

/// The control plane components, by their pod names in `kube-system`.
const COMPONENTS: [&str; 4] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd"];

/// Returns the static pods that represent the in-process components of a process that `command` started at
/// the time `since`. A different start time yields different pods.
pub(super) fn pods(spec: &NodeSpec, command: &[String], since: &str) -> Result<Vec<Pod>, Failure> {
    // An external etcd gets no pod.
    let is_in_process = |name: &&str| *name != "etcd" || !spec.has_external_store;
    let pod = |name| pod(name, &json!({"component": name, "tier": "control-plane"}), command, since);
    COMPONENTS.into_iter().filter(is_in_process).map(pod).collect()
}

/// Returns pods for the node's components whose metrics other hosts can reach. Monitoring charts select them by
/// upstream's labels.
pub(super) fn scrape_targets(spec: &NodeSpec, since: &str) -> Result<Vec<Pod>, Failure> {
    let is_exposed = |address: SocketAddr| !address.ip().is_loopback() && address.port() != 0;
    let has_dns = spec.dns.is_enabled && cluster_dns::unavailable_reason(spec.local()).is_none();
    let proxy = (spec.proxy.is_enabled && is_exposed(spec.proxy.metrics_address)).then_some("kube-proxy");
    let dns = (has_dns && spec.dns.metrics_address.is_some_and(is_exposed)).then_some("kube-dns");

    let pod = |name| pod(name, &json!({"k8s-app": name}), &["cluster".to_owned()], since);
    proxy.into_iter().chain(dns).map(pod).collect()
}

fn pod(name: &str, labels: &Value, command: &[String], since: &str) -> Result<Pod, Failure> {
    let annotations = json!({"cluster.local/process-started": since});
    let container = json!({"name": name, "image": NAME, "imagePullPolicy": "Never", "command": command});

    let metadata =
        json!({"name": name, "namespace": "kube-system", "labels": labels, "annotations": annotations});
    let spec = json!({"hostNetwork": true, "hostPID": true, "hostIPC": true,
        "priorityClassName": "system-node-critical", "containers": [container]});
    Ok(kube_ctrl_json::from_value(&json!({"metadata": metadata, "spec": spec}))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MachineConfig;
    use crate::host::local_node::LocalNode;

    #[test]
    fn external_etcd_gets_no_in_process_pod() {
        let names = |store: &str| -> Vec<_> {
            let machine =
                MachineConfig::example(|machine| machine.control_plane.store = store.parse().unwrap());
            let spec = NodeSpec::new(&machine, &LocalNode::detect(&machine));
            let pods = pods(&spec, &["cluster".to_owned()], "now").expect("pods");
            pods.into_iter().filter_map(|pod| pod.metadata.name).collect()
        };
        assert_eq!(names("embedded"), COMPONENTS);
        assert_eq!(names("memory"), COMPONENTS);
        assert_eq!(names("etcd=http://127.0.0.1:2379"), COMPONENTS[..3]);
    }
}

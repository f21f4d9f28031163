//! Builds the Pod objects of the in-process components. Does no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use kube::api::ObjectMeta;

use super::images::NAME;
use crate::resolve::cluster_dns;
use crate::resolve::specs::NodeSpec;

/// The control plane components, by their pod names in `kube-system`.
const COMPONENTS: [&str; 4] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd"];

/// Returns the static pods that represent the in-process components of a process that `command` started at
/// the time `since`. A different start time yields different pods.
pub(super) fn control_plane_pods(spec: &NodeSpec, command: &[String], since: &str) -> Vec<Pod> {
    let mut pods = Vec::new();
    for name in COMPONENTS {
        // An external etcd gets no pod.
        if name == "etcd" && spec.has_external_store {
            continue;
        }

        let labels = [("component", name), ("tier", "control-plane")];
        pods.push(pod(name, &labels, command, since));
    }
    pods
}

/// Returns pods for the node's components whose metrics other hosts can reach. Monitoring charts select them by
/// upstream's labels.
pub(super) fn scrape_targets(spec: &NodeSpec, since: &str) -> Vec<Pod> {
    let mut names = Vec::new();
    if spec.proxy.is_enabled && is_exposed(spec.proxy.metrics_address) {
        names.push("kube-proxy");
    }

    let has_dns = spec.dns.is_enabled && cluster_dns::unavailable_reason(spec.local()).is_none();
    if has_dns && spec.dns.metrics_address.is_some_and(is_exposed) {
        names.push("kube-dns");
    }

    let command = ["cluster".to_owned()];
    names.into_iter().map(|name| pod(name, &[("k8s-app", name)], &command, since)).collect()
}

fn is_exposed(address: SocketAddr) -> bool {
    !address.ip().is_loopback() && address.port() != 0
}

fn pod(name: &str, labels: &[(&str, &str)], command: &[String], since: &str) -> Pod {
    let metadata = ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some("kube-system".to_owned()),
        labels: Some(labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()),
        annotations: Some(BTreeMap::from([("cluster.local/process-started".to_owned(), since.to_owned())])),
        ..ObjectMeta::default()
    };
    let container = Container {
        name: name.to_owned(),
        image: Some(NAME.to_owned()),
        image_pull_policy: Some("Never".to_owned()),
        command: Some(command.to_vec()),
        ..Container::default()
    };
    let spec = PodSpec {
        host_network: Some(true),
        host_pid: Some(true),
        host_ipc: Some(true),
        priority_class_name: Some("system-node-critical".to_owned()),
        containers: vec![container],
        ..PodSpec::default()
    };

    Pod { metadata, spec: Some(spec), status: None }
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
            let pods = control_plane_pods(&spec, &["cluster".to_owned()], "now");
            pods.into_iter().filter_map(|pod| pod.metadata.name).collect()
        };
        assert_eq!(names("embedded"), COMPONENTS);
        assert_eq!(names("memory"), COMPONENTS);
        assert_eq!(names("etcd=http://127.0.0.1:2379"), COMPONENTS[..3]);
    }
}

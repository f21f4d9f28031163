//! Builds the Pod objects of the in-process components. Does no I/O.

use k8s_openapi::api::core::v1::Pod;
use kube_cluster_compose::Failure;
use serde_json::json;

use super::images::NAME;
use crate::resolve::specs::NodeSpec;

/// The control plane components, by their pod names in `kube-system`.
pub(super) const COMPONENTS: [&str; 4] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd"];

/// Returns the static pods that represent the in-process components of a process that `command` started at
/// the time `since`. A different start time yields different pods.
pub(super) fn pods(spec: &NodeSpec, command: &[String], since: &str) -> Result<Vec<Pod>, Failure> {
    // An external etcd gets no pod.
    let is_in_process = |name: &&str| *name != "etcd" || !spec.has_external_store;
    let pod = |name| {
        let labels = json!({"component": name, "tier": "control-plane"});
        let annotations = json!({"cluster.local/process-started": since});
        let container = json!({"name": name, "image": NAME, "imagePullPolicy": "Never", "command": command});

        let metadata =
            json!({"name": name, "namespace": "kube-system", "labels": labels, "annotations": annotations});
        let spec = json!({"hostNetwork": true, "hostPID": true, "hostIPC": true,
            "priorityClassName": "system-node-critical", "containers": [container]});
        Ok(kube_ctrl_json::from_value(&json!({"metadata": metadata, "spec": spec}))?)
    };

    COMPONENTS.into_iter().filter(is_in_process).map(pod).collect()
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

//! Roles as pods. Pure.

use k8s_openapi::api::core::v1::Pod;
use kube_cluster_compose::Failure;
use serde_json::json;

use super::images::NAME;
use crate::MachineConfig;

/// The roles, by their names in `kube-system`.
pub(super) const ROLES: [&str; 4] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd"];

/// The pods of the roles that work in a process which was started by `command` at the time `since`. With another one, they are others.
pub(super) fn pods(machine: &MachineConfig, command: &[String], since: &str) -> Result<Vec<Pod>, Failure> {
    // An etcd elsewhere is not this process.
    let here = |name: &&str| *name != "etcd" || !machine.has_external_store();
    let pod = |name| {
        let labels = json!({"component": name, "tier": "control-plane"});
        let annotations = json!({"cluster.local/process-started": since});
        let container = json!({"name": name, "image": NAME, "imagePullPolicy": "Never", "command": command});
        let metadata =
            json!({"name": name, "namespace": "kube-system", "labels": labels, "annotations": annotations});
        let spec = json!({"hostNetwork": true, "hostPID": true, "hostIPC": true,
            "priorityClassName": "system-node-critical", "containers": [container]});
        Ok(serde_json::from_value(json!({"metadata": metadata, "spec": spec}))?)
    };
    ROLES.into_iter().filter(here).map(pod).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn what_works_elsewhere_is_not_shown() {
        let names = |store: &str| -> Vec<_> {
            let machine =
                MachineConfig::example(|machine| machine.control_plane.store = store.parse().unwrap());
            let pods = pods(&machine, &["cluster".to_owned()], "now").expect("pods");
            pods.into_iter().filter_map(|pod| pod.metadata.name).collect()
        };
        assert_eq!(names("embedded"), ROLES);
        assert_eq!(names("memory"), ROLES);
        assert_eq!(names("etcd=http://127.0.0.1:2379"), ROLES[..3]);
    }
}

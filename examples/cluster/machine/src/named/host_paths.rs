//! Finds the `hostPath` data that would be deleted with a node. Does no I/O.

use std::path::Path;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Volume};
use kube::ResourceExt;

use super::Mount;

/// The `hostPath` types that hold no data.
const SPECIAL_FILES: [&str; 3] = ["BlockDevice", "CharDevice", "Socket"];

/// Returns the node's paths to which a pod can write, directly or through a claim, unless one of `mounts` keeps them.
pub(super) fn at_risk(pod: &Pod, persistent: &[PersistentVolume], mounts: &[Mount]) -> Vec<String> {
    // The files of a node's agents have no use without the node.
    let is_daemon = pod.owner_references().iter().any(|owner| owner.kind == "DaemonSet");
    if is_daemon || pod.annotations().contains_key("kubernetes.io/config.mirror") {
        return Vec::new();
    }

    let mut paths = Vec::new();
    for volume in writable_volumes(pod) {
        let bound =
            bound_volume(pod, volume, persistent).and_then(|bound| bound.spec.as_ref()?.host_path.as_ref());
        let Some(source) = volume.host_path.as_ref().or(bound) else { continue };

        let is_special = SPECIAL_FILES.contains(&source.type_.as_deref().unwrap_or_default());
        let is_kept = mounts.iter().any(|mount| Path::new(&source.path).starts_with(&mount.node));
        if !is_special && !is_kept {
            paths.push(source.path.clone());
        }
    }
    paths
}

fn writable_volumes(pod: &Pod) -> Vec<&Volume> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let writable: Vec<_> =
        mounts.filter(|mount| mount.read_only != Some(true)).map(|mount| &mount.name).collect();

    spec.volumes.iter().flatten().filter(|volume| writable.contains(&&volume.name)).collect()
}

fn bound_volume<'a>(
    pod: &Pod,
    volume: &Volume,
    persistent: &'a [PersistentVolume],
) -> Option<&'a PersistentVolume> {
    let name = &volume.persistent_volume_claim.as_ref()?.claim_name;
    persistent.iter().find(|candidate| {
        let claim = candidate.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        claim.is_some_and(|claim| {
            claim.name.as_ref() == Some(name) && claim.namespace == pod.metadata.namespace
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn node_removal_risks_writable_host_path_of_workload_outside_mounts() {
        let bound = json!({"metadata": {},
            "spec": {"hostPath": {"path": "/bound"}, "claimRef": {"namespace": "n", "name": "claim"}}});
        let persistent: [PersistentVolume; 1] = [serde_json::from_value(bound).unwrap()];
        let mounts = [Mount::new("/host", "/src")];

        for (owner, mut volume, is_read_only, expected) in [
            ("ReplicaSet", json!({"hostPath": {"path": "/data"}}), false, "/data"),
            ("ReplicaSet", json!({"persistentVolumeClaim": {"claimName": "claim"}}), false, "/bound"),
            ("ReplicaSet", json!({"hostPath": {"path": "/data"}}), true, ""),
            ("ReplicaSet", json!({"hostPath": {"path": "/src/app"}}), false, ""),
            ("ReplicaSet", json!({"hostPath": {"path": "/run/a.sock", "type": "Socket"}}), false, ""),
            ("DaemonSet", json!({"hostPath": {"path": "/data"}}), false, ""),
        ] {
            volume["name"] = json!("v");
            let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "u"});
            let mount = json!({"name": "v", "mountPath": "/v", "readOnly": is_read_only});
            let pod = json!({"metadata": {"namespace": "n", "ownerReferences": [owner]},
                "spec": {"containers": [{"name": "c", "volumeMounts": [mount]}], "volumes": [volume]}});

            let pod: Pod = serde_json::from_value(pod).unwrap();
            assert_eq!(at_risk(&pod, &persistent, &mounts).concat(), expected, "{volume}");
        }
    }
}

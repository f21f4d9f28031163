//! Tests of which volumes are set up, and how containers mount them.

use super::*;
use crate::storage::volumes::{teardown::is_pod_volume, used_volumes};

#[test]
fn file_key_ref_uses_its_volume() {
    let mut pod = pod("a", json!([{"name": "e", "emptyDir": {}}]));
    let source = json!({"fileKeyRef": {"volumeName": "e", "path": "env", "key": "A"}});
    let container = json!({"name": "c", "env": [{"name": "A", "valueFrom": source}]});
    pod.spec.as_mut().unwrap().containers[0] = serde_json::from_value(container).unwrap();

    assert_eq!(used_volumes(&pod).count(), 1);
}

#[tokio::test]
async fn downward_api_volume_with_host_ids_is_not_id_mapped() {
    let node = VolumeFixture::new();
    let pod = pod("a", json!([{"name": "d", "downwardAPI": {}}]));
    let mut mounted = mount(&node.volumes(Vec::new()), &pod).await.unwrap();
    mounted.volumes.get_mut("d").unwrap().host_ids = true;

    let mounts = resolve_mounts(&node, &pod, &mounted, json!([{"name": "d", "mountPath": "/d"}])).unwrap();
    assert!(mounts[0].host_ids);
}

#[test]
fn pod_volumes_are_not_mount_references() {
    assert!(is_pod_volume("/kubelet/pods/uid/volumes/kubernetes.io~csi/pv/mount".as_ref()));
    assert!(is_pod_volume("/kubelet/pods/uid/volume-subpaths/pv/c/0".as_ref()));
    assert!(!is_pod_volume("/mnt/volumes/backup".as_ref()));
}

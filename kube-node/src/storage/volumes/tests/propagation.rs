//! Tests of mount propagation on a private mount.

use kube_node_host::{mount_table, sys};

use super::*;
use crate::storage::volumes::propagation_warning;

#[tokio::test]
async fn as_root_bidirectional_empty_dir_is_shared_and_private_source_is_reported() {
    if !test_support::require_root() {
        return;
    }
    let node = VolumeFixture::new();
    std::fs::create_dir(node.root()).unwrap();
    sys::mount("tmpfs", &node.root(), c"").unwrap();
    sys::propagate(&node.root(), sys::Propagation::Private).unwrap();
    let mut pod = pod("p", json!([{"name": "shared", "emptyDir": {}}, {"name": "plain", "emptyDir": {}}]));
    let mounts = pod.spec.as_mut().unwrap().containers[0].volume_mounts.as_mut().unwrap();
    mounts[0].mount_propagation = Some("Bidirectional".to_owned());
    let volumes = node.volumes(Vec::new());
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert!(mount_table::containing(&mounted.volumes["shared"].path).unwrap().is_shared);
    let requested = ["shared", "plain"]
        .map(|name| json!({"name": name, "mountPath": name, "mountPropagation": "HostToContainer"}));
    let mounts = resolve_mounts(&node, &pod, &mounted, json!(requested)).unwrap();
    let [warning] = &Vec::from_iter(mounts.iter().filter_map(propagation_warning))[..] else { panic!("one") };
    assert!(warning.starts_with("Later mounts do not propagate to /plain"), "{warning}");
    volumes.unmount("uid-p").await.unwrap();
    assert!(!node.root().join("pods/uid-p").exists());
}

//! Tests of `ReadWriteOncePod` for volumes without a CSI driver.

use super::{persistent::pod_with_pvc, *};

/// Sets up a node with the PVC `data`, bound to a PV of the given type and access mode.
fn node_with_claim(kind: &str, mode: &str) -> VolumeFixture {
    let node = VolumeFixture::new();
    let disk = node.dir.path().join("disk");
    std::fs::create_dir(&disk).unwrap();
    node.claim("data", json!({kind: {"path": disk}, "accessModes": [mode]}));
    node
}

async fn assert_refused(volumes: &VolumeManager, pod: &str) {
    let error = mount(volumes, &pod_with_pvc(pod, "data")).await.unwrap_err().to_string();
    assert!(error.ends_with("is already in use by another pod"), "{error}");
}

#[tokio::test]
async fn read_write_once_pod_stays_exclusive_across_kubelet_restart_until_unmount() {
    for kind in ["hostPath", "local"] {
        let node = node_with_claim(kind, "ReadWriteOncePod");
        mount(&node.volumes(Vec::new()), &pod_with_pvc("a", "data")).await.unwrap();
        let restarted = node.volumes(Vec::new());
        assert_refused(&restarted, "b").await;
        mount(&restarted, &pod_with_pvc("a", "data")).await.unwrap();
        restarted.unmount("uid-a").await.unwrap();
        mount(&restarted, &pod_with_pvc("b", "data")).await.unwrap();
        assert_refused(&restarted, "a").await;
    }
}

#[tokio::test]
async fn only_read_write_once_pod_refuses_concurrent_mounts() {
    for (mode, expected) in [("ReadWriteOncePod", 1), ("ReadWriteOnce", 3)] {
        let node = node_with_claim("hostPath", mode);
        let volumes = node.volumes(Vec::new());
        let pods = ["a", "b", "c"].map(|name| pod_with_pvc(name, "data"));
        let mounted = futures::future::join_all(pods.iter().map(|pod| mount(&volumes, pod))).await;
        assert_eq!(mounted.iter().flatten().count(), expected, "{mode}");
    }
}

#[tokio::test]
async fn read_write_once_pod_rejects_second_pod_if_older_kubelet_started_first() {
    let node = node_with_claim("hostPath", "ReadWriteOncePod");
    let running = pod_with_pvc("a", "data");
    node.api.put("pods", json!(running));
    std::fs::create_dir_all(PodDirs::new(&node.root(), "uid-a").containers()).unwrap();
    let volumes = node.volumes(Vec::new());
    assert_refused(&volumes, "b").await;
    mount(&volumes, &running).await.unwrap();
}

//! `ReadWriteOncePod` without a CSI driver.

use super::{persistent::claiming, *};

/// A node with the claim `data`, bound to a volume of this kind and access mode.
fn node(kind: &str, mode: &str) -> Node {
    let node = Node::new();
    let disk = node.folder.path().join("disk");
    std::fs::create_dir(&disk).unwrap();
    node.claim("data", json!({kind: {"path": disk}, "accessModes": [mode]}));
    node
}

async fn assert_refused(volumes: &VolumeManager, pod: &str) {
    let error = mount(volumes, &claiming(pod, "data")).await.unwrap_err().to_string();
    assert!(error.ends_with("is already in use by another pod"), "{error}");
}

#[tokio::test]
async fn read_write_once_pod_holds_across_a_restart_until_unmount() {
    for kind in ["hostPath", "local"] {
        let node = node(kind, "ReadWriteOncePod");
        mount(&node.volumes(Vec::new()), &claiming("a", "data")).await.unwrap();
        let restarted = node.volumes(Vec::new());
        assert_refused(&restarted, "b").await;
        mount(&restarted, &claiming("a", "data")).await.unwrap();
        restarted.unmount("uid-a").await.unwrap();
        mount(&restarted, &claiming("b", "data")).await.unwrap();
        assert_refused(&restarted, "a").await;
    }
}

#[tokio::test]
async fn only_read_write_once_pod_refuses_concurrent_mounts() {
    for (mode, expected) in [("ReadWriteOncePod", 1), ("ReadWriteOnce", 3)] {
        let node = node("hostPath", mode);
        let (volumes, pods) = (node.volumes(Vec::new()), ["a", "b", "c"].map(|name| claiming(name, "data")));
        let mounted = futures::future::join_all(pods.iter().map(|pod| mount(&volumes, pod))).await;
        assert_eq!(mounted.iter().flatten().count(), expected, "{mode}");
    }
}

#[tokio::test]
async fn read_write_once_pod_stays_with_a_pod_that_an_earlier_version_started() {
    let (node, running) = (node("hostPath", "ReadWriteOncePod"), claiming("a", "data"));
    node.api.put("pods", json!(running));
    std::fs::create_dir_all(PodDirs::new(&node.root(), "uid-a").containers()).unwrap();
    let volumes = node.volumes(Vec::new());
    assert_refused(&volumes, "b").await;
    mount(&volumes, &running).await.unwrap();
}

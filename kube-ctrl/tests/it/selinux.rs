//! The SELinux warning controller against the real API server.

use super::cluster::{ApiServerVariant, TestCluster, from};
use k8s_openapi::api::core::v1::{Event, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::api::{Api, PostParams};
use serde_json::json;
use std::time::Duration;

/// Runs two pods with different levels on one volume, and returns the messages of the conflict events.
async fn conflict_messages(controllers: &[&str]) -> Vec<String> {
    let cluster = TestCluster::start(ApiServerVariant::Recent, controllers).await;
    let post = PostParams::default();
    let size = json!({"storage": "1Gi"});
    let modes = json!(["ReadWriteMany"]);
    let source = json!({"driver": "d.example", "volumeHandle": "a/b"});
    let claim = json!({"namespace": "default", "name": "data"});
    let spec = json!({"csi": source, "capacity": size, "accessModes": modes, "claimRef": claim});
    let volume = from(json!({"metadata": {"name": "pv"}, "spec": spec}));
    Api::<PersistentVolume>::all(cluster.client.clone()).create(&post, &volume).await.unwrap();
    let spec = json!({"volumeName": "pv", "resources": {"requests": size}, "accessModes": modes});
    cluster.create::<PersistentVolumeClaim>(json!({"metadata": {"name": "data"}, "spec": spec})).await;
    for (name, level) in [("a", "s0:c1"), ("b", "s0:c2")] {
        let spec = json!({
            "containers": [{"name": "c", "image": "i", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],
            "securityContext": {"seLinuxOptions": {"level": level}},
        });
        cluster.create::<Pod>(json!({"metadata": {"name": name}, "spec": spec})).await;
    }
    let driver = from(json!({"metadata": {"name": "d.example"}, "spec": {"seLinuxMount": true}}));
    Api::<CSIDriver>::all(cluster.client.clone()).create(&post, &driver).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let events = cluster.list::<Event>().await.into_iter();
    events
        .filter(|event| event.reason.as_deref() == Some("SELinuxLabelConflict"))
        .filter_map(|event| event.message)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn selinux_conflict_is_reported_on_both_pods_if_controller_is_named() {
    let messages = conflict_messages(&["selinux-warning-controller"]).await;
    assert_eq!(messages.len(), 2, "{messages:?}");
    assert!(
        messages[0].starts_with(r#"SELinuxLabel ":::s0:c1" conflicts with pod b that uses"#),
        "{messages:?}"
    );
    assert_eq!(conflict_messages(&["*"]).await, [""; 0]);
}

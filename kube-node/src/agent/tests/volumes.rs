//! Tests of volumes across pod lifecycles and kubelet restarts.

use std::path::Path;

use kube_node_seam::testing::FakeStorage;

use super::*;
use crate::{
    Capacity, Error, Result,
    seam::{PublishVolume, VolumeRef, VolumeStats},
};

/// Creates a fixture with a bound PVC named `data`, a fake storage driver and a temporary directory.
pub(super) fn cluster() -> (KubeletFixture, Arc<FakeStorage>, tempfile::TempDir) {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    let spec = json!({"csi": {"driver": "fake.example", "volumeHandle": "v1"}});
    cluster.api.put("persistentvolumes", json!({"metadata": {"name": "pv"}, "spec": spec}));
    cluster.api.put(
        "persistentvolumeclaims",
        json!({"metadata": {"name": "data", "namespace": "default"}, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
    );
    let driver = Arc::new(FakeStorage::new("fake.example", dir.path().join("volumes")));
    (cluster, driver, dir)
}

fn config(dir: &tempfile::TempDir) -> Config {
    Config { root_dir: dir.path().join("root"), log_dir: dir.path().join("logs"), ..Config::default() }
}

pub(super) fn pod_with_pvc(name: &str) -> Value {
    let mut pod = pod(
        name,
        "Always",
        json!([{"name": "c", "image": "web", "volumeMounts": [{"name": "d", "mountPath": "/d"}]}]),
    );
    pod["spec"]["volumes"] = json!([{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}]);
    pod
}

async fn eventually(description: &str, condition: impl Fn() -> bool) {
    for _ in 0..6000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("never {description}");
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

#[tokio::test(start_paused = true)]
async fn volume_is_unstaged_after_last_pod_is_deleted() {
    let (cluster, driver, dir) = cluster();
    cluster.start_with(config(&dir), vec![driver.clone()]);
    for name in ["a", "b"] {
        cluster.api.put("pods", pod_with_pvc(name));
        cluster.wait_for_pod(name, "ready", is_ready).await;
    }
    assert_eq!((driver.staged().len(), driver.published().len()), (1, 2));
    cluster.api.delete("a", 1);
    eventually("unpublished", || driver.published().len() == 1).await;
    // Wait longer than one orphan cleanup interval.
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(driver.staged(), ["v1"]);
    cluster.api.delete("b", 1);
    eventually("unstaged", || driver.staged().is_empty()).await;
    assert!(driver.published().is_empty());
}

#[tokio::test(start_paused = true)]
async fn volume_of_pod_deleted_while_kubelet_down_is_unstaged() {
    let (cluster, driver, dir) = cluster();
    let (stop, task) = cluster.start_with(config(&dir), vec![driver.clone()]);
    cluster.api.put("pods", pod_with_pvc("a"));
    cluster.wait_for_pod("a", "ready", is_ready).await;
    stop.cancel();
    task.await.expect("the agent ends");
    assert_eq!((driver.staged().len(), driver.published().len()), (1, 1), "its end touches nothing");
    cluster.api.delete("a", 0);
    cluster.start_with(config(&dir), vec![driver.clone()]);
    eventually("unstaged", || driver.staged().is_empty()).await;
    assert!(driver.published().is_empty());
}

/// The attach/detach controller checks the node's `volumesInUse` before it detaches a volume.
#[tokio::test(start_paused = true)]
async fn volume_is_staged_only_when_in_use_and_attached() {
    let (cluster, driver, dir) = cluster();
    cluster.api.put("csidrivers", json!({"metadata": {"name": "fake.example"}, "spec": {}}));
    cluster.start_with(config(&dir), vec![driver.clone()]);
    cluster.api.put("pods", pod_with_pvc("a"));
    let name = "kubernetes.io/csi/fake.example^v1";
    let node = || cluster.api.get("nodes", "", "n1").unwrap_or_default();
    eventually("in use", || node()["status"]["volumesInUse"] == json!([name])).await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert!(driver.staged().is_empty(), "it is not there yet");
    let mut attached = node();
    attached["status"]["volumesAttached"] = json!([{"name": name, "devicePath": ""}]);
    cluster.api.put("nodes", attached);
    cluster.wait_for_pod("a", "ready", is_ready).await;
    assert_eq!(driver.staged(), ["v1"]);
}

/// A driver that fails as a mount does on a node that cannot attach another volume.
struct FullNodeStorage;

#[async_trait::async_trait]
impl StoragePlugin for FullNodeStorage {
    fn name(&self) -> &'static str {
        "fake.example"
    }

    async fn publish(&self, _: &PublishVolume) -> Result<()> {
        Err(Error::Unavailable { what: "volume attachment capacity", reason: "no free slot".to_owned() })
    }

    async fn unpublish(&self, _: &VolumeRef, _: &Path) -> Result<()> {
        Ok(())
    }

    async fn stats(&self, _: &VolumeRef, _: &Path) -> Result<VolumeStats> {
        Err(Error::Unsupported("volume stats"))
    }
}

#[tokio::test(start_paused = true)]
async fn pod_beyond_volume_attachment_limit_fails_and_releases_its_volume() {
    let (cluster, _, dir) = cluster();
    cluster.start_with(config(&dir), vec![Arc::new(FullNodeStorage)]);
    cluster.api.put("pods", pod_with_pvc("a"));
    let failed = cluster.wait_for_pod("a", "rejected", |pod| phase(pod) == "Failed").await;
    assert_eq!(failed["status"]["reason"], "VolumeAttachmentLimitExceeded");
    assert!(failed["status"]["message"].as_str().unwrap().ends_with("no free slot"), "{failed:#}");
    assert_eq!(cluster.containers().await, []);
    eventually("released", || {
        crate::storage::volumes::in_use(&config(&dir).root_dir).is_ok_and(|all| all.is_empty())
    })
    .await;
}

/// Downward API volumes follow changes to the pod while it runs.
#[tokio::test(start_paused = true)]
async fn downward_api_volume_follows_labels_annotations_and_resources() {
    let (cluster, _, dir) = cluster();
    let capacity = Capacity { cpu_millis: 8000, memory_bytes: 1 << 30, disk_bytes: 1 << 30 };
    cluster.start_with(Config { capacity: Some(capacity), ..config(&dir) }, Vec::new());
    let field = |name: &str| json!({"path": name, "fieldRef": {"fieldPath": format!("metadata.{name}")}});
    let limit =
        json!({"path": "limit", "resourceFieldRef": {"containerName": "c", "resource": "limits.cpu"}});
    let downward_api = json!({"items": [field("labels"), field("annotations"), limit]});
    let mut pod = pod("a", "Always", json!([{"name": "c", "image": "web"}]));
    pod["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "d", "mountPath": "/d"}, {"name": "p", "mountPath": "/p"}]);
    pod["spec"]["volumes"] = json!([
        {"name": "d", "downwardAPI": downward_api},
        {"name": "p", "projected": {"sources": [{"downwardAPI": downward_api}]}},
    ]);
    pod["metadata"]["labels"] = json!({"a": "1"});
    cluster.api.put("pods", pod);
    cluster.wait_for_pod("a", "ready", is_ready).await;
    let volumes = dir.path().join("root/pods/uid-a/volumes");
    let read = |name: &str| {
        let subdirs = ["kubernetes.io~downward-api/d", "kubernetes.io~projected/p"];
        subdirs.map(|subdir| std::fs::read_to_string(volumes.join(subdir).join(name)).unwrap_or_default())
    };
    assert_eq!(read("labels"), ["a=\"1\""; 2]);
    type PodMutation = fn(&mut Value);
    let changes: [(&str, &str, PodMutation); 3] = [
        ("labels", "a=\"2\"", |pod| pod["metadata"]["labels"] = json!({"a": "2"})),
        ("annotations", "b=\"3\"", |pod| pod["metadata"]["annotations"] = json!({"b": "3"})),
        ("limit", "7", |pod| pod["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "7"}})),
    ];
    for (name, expected, change) in changes {
        let mut pod = cluster.api.get("pods", "default", "a").expect("the pod");
        change(&mut pod);
        cluster.api.put("pods", pod);
        let changed = tokio::time::Instant::now();
        eventually(name, || read(name) == [expected; 2]).await;
        assert!(changed.elapsed() < Duration::from_secs(10), "{name}: an audit found it");
    }
    cluster.api.delete("a", 1);
    eventually("gone", || !volumes.exists()).await;
}

/// A failed volume update is retried without waiting for the next change.
#[tokio::test(start_paused = true)]
async fn failed_configmap_volume_update_is_retried() {
    let (cluster, _, dir) = cluster();
    let settings =
        |data: &str| json!({"metadata": {"name": "s", "namespace": "default"}, "data": {"a": data}});
    cluster.api.put("configmaps", settings("1"));
    cluster.start_with(config(&dir), Vec::new());
    let mut pod = pod("a", "Always", json!([{"name": "c", "image": "web"}]));
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "s", "mountPath": "/s"}]);
    pod["spec"]["volumes"] = json!([{"name": "s", "configMap": {"name": "s"}}]);
    cluster.api.put("pods", pod);
    cluster.wait_for_pod("a", "ready", is_ready).await;
    let volume = dir.path().join("root/pods/uid-a/volumes/kubernetes.io~configmap/s");
    // Replace the volume's directory with a file, so that the update fails.
    std::fs::rename(&volume, dir.path().join("away")).expect("moved");
    std::fs::write(&volume, "").expect("a file");
    cluster.api.put("configmaps", settings("2"));
    let failed = || cluster.api.event_reasons().iter().any(|reason| reason == "FailedMount");
    eventually("failed", failed).await;
    std::fs::remove_file(&volume).expect("removed");
    eventually("renewed", || std::fs::read_to_string(volume.join("a")).is_ok_and(|data| data == "2")).await;
}

/// The kubelet restricts the permissions of its root directory even if no pod runs and the runtime does not
/// respond.
#[tokio::test(start_paused = true)]
async fn security_kubelet_restricts_root_dir_permissions_at_startup() {
    use std::os::unix::fs::PermissionsExt;
    let (cluster, _, dir) = cluster();
    let root = dir.path().join("root");
    std::fs::create_dir(&root).expect("a directory");
    let mode = || std::fs::metadata(&root).map_or(0, |meta| meta.permissions().mode() & 0o777);
    assert_ne!(mode(), 0o700);
    cluster.start_with(config(&dir), Vec::new());
    eventually("closed", || mode() == 0o700).await;
}

#[tokio::test(start_paused = true)]
async fn unused_volume_is_set_up_only_for_a_later_ephemeral_container() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    cluster.start_with(config(&dir), Vec::new());
    let mut pod = pod("a", "Always", json!([{"name": "c", "image": "web"}]));
    pod["spec"]["volumes"] =
        json!([{"name": "s", "secret": {"secretName": "absent"}}, {"name": "e", "emptyDir": {}}]);
    cluster.api.put("pods", pod);
    cluster.wait_for_pod("a", "ready", is_ready).await;

    let debugger = json!({"name": "d", "image": "web", "volumeMounts": [{"name": "e", "mountPath": "/e"}]});
    cluster.api.update_pod_spec("a", |spec| spec["ephemeralContainers"] = json!([debugger]));
    let runs = |p: &Value| p["status"]["ephemeralContainerStatuses"][0]["state"]["running"].is_object();
    cluster.wait_for_pod("a", "debugged", runs).await;
    assert!(dir.path().join("root/plugins").is_dir());

    // A volume that cannot be set up holds back only the container that mounts it.
    let stuck = json!({"name": "x", "image": "web", "volumeMounts": [{"name": "s", "mountPath": "/s"}]});
    cluster.api.update_pod_spec("a", |spec| {
        spec["ephemeralContainers"] = json!([debugger, stuck]);
        spec["containers"][0]["image"] = json!("web:2");
    });
    cluster
        .wait_for_pod("a", "restarted", |p| p["status"]["containerStatuses"][0]["restartCount"] == 1)
        .await;
}

#[tokio::test(start_paused = true)]
async fn sandbox_is_not_reported_until_volumes_are_mounted() {
    let cluster = KubeletFixture::new();
    let mut object = pod_with_pvc("p");
    object["spec"]["volumes"] = json!([{"name": "d", "configMap": {"name": "missing"}}]);
    cluster.api.put("pods", object);
    cluster.start();
    tokio::time::sleep(Duration::from_secs(10)).await;

    let pod = cluster.api.get("pods", "default", "p").expect("the pod");
    assert_eq!(condition(&pod, "PodReadyToStartContainers")["status"], "False");
    assert!(pod["status"]["podIP"].is_null());
}

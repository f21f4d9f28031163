//! Volumes of drivers over the life of pods and kubelets.

use kube_node_seam::testing::FakeStorage;

use super::*;
use crate::Capacity;

/// A cluster with a bound claim `data`, a driver, and a disk.
fn cluster() -> (Cluster, Arc<FakeStorage>, tempfile::TempDir) {
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a directory"));
    let spec = json!({"csi": {"driver": "fake.example", "volumeHandle": "v1"}});
    cluster.api.put("persistentvolumes", json!({"metadata": {"name": "pv"}, "spec": spec}));
    cluster.api.put(
        "persistentvolumeclaims",
        json!({"metadata": {"name": "data", "namespace": "default"}, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
    );
    let driver = Arc::new(FakeStorage::new("fake.example", folder.path().join("volumes")));
    (cluster, driver, folder)
}

fn config(folder: &tempfile::TempDir) -> Config {
    Config { root_dir: folder.path().join("root"), log_dir: folder.path().join("logs"), ..Config::default() }
}

fn claiming(name: &str) -> Value {
    let mut pod = pod(
        name,
        "Always",
        json!([{"name": "c", "image": "web", "volumeMounts": [{"name": "d", "mountPath": "/d"}]}]),
    );
    pod["spec"]["volumes"] = json!([{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}]);
    pod
}

async fn eventually(what: &str, is: impl Fn() -> bool) {
    for _ in 0..6000 {
        if is() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("never {what}");
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

#[tokio::test(start_paused = true)]
async fn the_last_pod_of_a_volume_takes_it_off_the_node() {
    let (cluster, driver, folder) = cluster();
    cluster.start_with(config(&folder), vec![driver.clone()]);
    for name in ["a", "b"] {
        cluster.api.put("pods", claiming(name));
        cluster.until(name, "ready", is_ready).await;
    }
    assert_eq!((driver.staged().len(), driver.published().len()), (1, 2));
    cluster.api.delete("a", 1);
    eventually("unpublished", || driver.published().len() == 1).await;
    // Longer than an audit takes to come round.
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(driver.staged(), ["v1"]);
    cluster.api.delete("b", 1);
    eventually("unstaged", || driver.staged().is_empty()).await;
    assert!(driver.published().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_volume_whose_pod_went_while_nobody_watched_is_unstaged_too() {
    let (cluster, driver, folder) = cluster();
    let (end, task) = cluster.start_with(config(&folder), vec![driver.clone()]);
    cluster.api.put("pods", claiming("a"));
    cluster.until("a", "ready", is_ready).await;
    end.cancel();
    task.await.expect("the agent ends");
    assert_eq!((driver.staged().len(), driver.published().len()), (1, 1), "its end touches nothing");
    cluster.api.delete("a", 0);
    cluster.start_with(config(&folder), vec![driver.clone()]);
    eventually("unstaged", || driver.staged().is_empty()).await;
    assert!(driver.published().is_empty());
}

/// Who detaches volumes looks at the node's status first.
#[tokio::test(start_paused = true)]
async fn a_volume_is_touched_once_the_node_uses_it_and_has_it() {
    let (cluster, driver, folder) = cluster();
    cluster.api.put("csidrivers", json!({"metadata": {"name": "fake.example"}, "spec": {}}));
    cluster.start_with(config(&folder), vec![driver.clone()]);
    cluster.api.put("pods", claiming("a"));
    let (name, node) =
        ("kubernetes.io/csi/fake.example^v1", || cluster.api.get("nodes", "", "n1").unwrap_or_default());
    eventually("in use", || node()["status"]["volumesInUse"] == json!([name])).await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert!(driver.staged().is_empty(), "it is not there yet");
    let mut has = node();
    has["status"]["volumesAttached"] = json!([{"name": name, "devicePath": ""}]);
    cluster.api.put("nodes", has);
    cluster.until("a", "ready", is_ready).await;
    assert_eq!(driver.staged(), ["v1"]);
}

/// What a pod says of itself changes while it runs, and so does what its containers read of it.
#[tokio::test(start_paused = true)]
async fn changed_labels_annotations_and_resources_reach_the_files_of_a_running_pod() {
    let (cluster, _, folder) = cluster();
    let capacity = Capacity { cpu_millis: 8000, memory_bytes: 1 << 30, disk_bytes: 1 << 30 };
    cluster.start_with(Config { capacity: Some(capacity), ..config(&folder) }, Vec::new());
    let field = |name: &str| json!({"path": name, "fieldRef": {"fieldPath": format!("metadata.{name}")}});
    let limit =
        json!({"path": "limit", "resourceFieldRef": {"containerName": "c", "resource": "limits.cpu"}});
    let about = json!({"items": [field("labels"), field("annotations"), limit]});
    let mut pod = pod("a", "Always", json!([{"name": "c", "image": "web"}]));
    pod["spec"]["volumes"] = json!([
        {"name": "d", "downwardAPI": about},
        {"name": "p", "projected": {"sources": [{"downwardAPI": about}]}},
    ]);
    pod["metadata"]["labels"] = json!({"a": "1"});
    cluster.api.put("pods", pod);
    cluster.until("a", "ready", is_ready).await;
    let volumes = folder.path().join("root/pods/uid-a/volumes");
    let read = |name: &str| {
        let places = ["kubernetes.io~downward-api/d", "kubernetes.io~projected/p"];
        places.map(|place| std::fs::read_to_string(volumes.join(place).join(name)).unwrap_or_default())
    };
    assert_eq!(read("labels"), ["a=\"1\""; 2]);
    type Change = fn(&mut Value);
    let changes: [(&str, &str, Change); 3] = [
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

/// A renewal that fails is tried again, and not only when something changes the next time.
#[tokio::test(start_paused = true)]
async fn files_that_could_not_be_renewed_are_renewed_later() {
    let (cluster, _, folder) = cluster();
    let settings =
        |data: &str| json!({"metadata": {"name": "s", "namespace": "default"}, "data": {"a": data}});
    cluster.api.put("configmaps", settings("1"));
    cluster.start_with(config(&folder), Vec::new());
    let mut pod = pod("a", "Always", json!([{"name": "c", "image": "web"}]));
    pod["spec"]["volumes"] = json!([{"name": "s", "configMap": {"name": "s"}}]);
    cluster.api.put("pods", pod);
    cluster.until("a", "ready", is_ready).await;
    let volume = folder.path().join("root/pods/uid-a/volumes/kubernetes.io~configmap/s");
    // Nothing can be written into what is no folder.
    std::fs::rename(&volume, folder.path().join("away")).expect("moved");
    std::fs::write(&volume, "").expect("a file");
    cluster.api.put("configmaps", settings("2"));
    let failed = || cluster.api.event_reasons().iter().any(|reason| reason == "FailedMount");
    eventually("failed", failed).await;
    std::fs::remove_file(&volume).expect("removed");
    eventually("renewed", || std::fs::read_to_string(volume.join("a")).is_ok_and(|data| data == "2")).await;
}

/// Also while nothing runs here, and no runtime answers.
#[tokio::test(start_paused = true)]
async fn security_43_an_agent_that_starts_closes_its_directory() {
    use std::os::unix::fs::PermissionsExt;
    let (cluster, _, folder) = cluster();
    let root = folder.path().join("root");
    std::fs::create_dir(&root).expect("a directory");
    let mode = || std::fs::metadata(&root).map_or(0, |meta| meta.permissions().mode() & 0o777);
    assert_ne!(mode(), 0o700);
    cluster.start_with(config(&folder), Vec::new());
    eventually("closed", || mode() == 0o700).await;
}

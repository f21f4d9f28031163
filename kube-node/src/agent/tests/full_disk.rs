//! Tests of a kubelet whose disk, a small tmpfs, is filled by a local volume.

use std::{fs, io, mem::DropGuard, process::Command};

use super::{volumes::pod_with_pvc, *};

impl KubeletFixture {
    /// Starts a kubelet with the default disk thresholds.
    fn start_evicting(&self, config: &Config) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        let eviction_hard = "nodefs.available<10%,imagefs.available<15%".parse().unwrap();
        let config = Config { node_name: "n1".to_owned(), eviction_hard, ..config.clone() };
        let runtime: Arc<dyn Runtime> = Arc::new(self.runtime.clone());
        let kubelet = Kubelet::new(self.api.client(), runtime, Vec::new(), self.clock, config).unwrap();
        let stop = self.shutdown.child_token();
        (stop.clone(), tokio::spawn(kubelet.run(stop)))
    }

    fn disk_pressure(&self) -> Value {
        condition(&self.api.get("nodes", "", "n1").unwrap(), "DiskPressure").clone()
    }
}

#[tokio::test(start_paused = true)]
async fn as_root_volume_that_fills_the_disk_stops_only_its_pods_across_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let disk = dir.path();
    let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=100m", "disk"]).arg(disk).output();
    if !test_support::require(mounted.is_ok_and(|output| output.status.success()), "needs root") {
        return;
    }
    let _unmount = DropGuard::new(disk, |disk| drop(Command::new("umount").arg("-l").arg(disk).output()));

    let cluster = KubeletFixture::new();
    let volume = disk.join("volume");
    fs::create_dir(&volume).unwrap();
    let spec = json!({"capacity": {"storage": "1Mi"}, "local": {"path": volume}});
    cluster.api.put("persistentvolumes", json!({"metadata": {"name": "pv"}, "spec": spec}));
    let metadata = json!({"name": "data", "namespace": "default"});
    let claim = json!({"metadata": metadata, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
    cluster.api.put("persistentvolumeclaims", claim);

    let config = Config { root_dir: disk.join("root"), log_dir: disk.join("logs"), ..Config::default() };
    let (stop, stopped) = cluster.start_evicting(&config);
    cluster.api.put("pods", pod("other", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.api.put("pods", pod_with_pvc("db"));
    for name in ["other", "db"] {
        cluster.wait_for_pod(name, "running", |pod| phase(pod) == "Running").await;
    }

    io::copy(&mut io::repeat(0), &mut fs::File::create(volume.join("big")).unwrap()).unwrap_err();
    let evicted = cluster.wait_for_pod("db", "evicted", |pod| phase(pod) == "Failed").await;
    assert!(
        evicted["status"]["message"].as_str().unwrap().contains("PVC default/data uses 92Mi and claims 1Mi"),
        "{evicted}"
    );
    tokio::time::sleep(Duration::from_secs(30)).await;
    stop.cancel();
    stopped.await.unwrap();

    cluster.api.put("pods", pod_with_pvc("successor"));
    cluster.start_evicting(&config);
    tokio::time::sleep(Duration::from_secs(180)).await;
    for (name, expected) in [("other", "Running"), ("successor", "Pending")] {
        assert_eq!(phase(&cluster.api.get("pods", "default", name).unwrap()), expected, "{name}");
    }
    assert!(cluster.api.event_messages("FailedMount")[0].contains("PVC default/data uses"));
    assert_eq!(cluster.disk_pressure()["reason"], "VolumesFillDisk");

    fs::remove_file(volume.join("big")).unwrap();
    cluster.wait_for_pod("successor", "running", |pod| phase(pod) == "Running").await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.disk_pressure()["reason"], "KubeletHasNoDiskPressure");
}

//! Tests of a kubelet whose disk, a small tmpfs, is filled by local volumes.

use std::{fs, io, path::Path, process::Command};

use super::{volumes::pod_with_pvc, *};
use crate::{
    LocalVolumes, VolumeFolders,
    seam::{NewVolume, VolumeProvisioner},
};

/// A mounted file system of 100 MiB.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=100m", "disk"]).arg(dir.path()).output();
        let is_mounted = mounted.is_ok_and(|output| output.status.success());
        test_support::require(is_mounted, "needs root").then_some(Self(dir))
    }

    fn volumes(&self) -> LocalVolumes {
        LocalVolumes::new(VolumeFolders::new(self.0.path().join("volumes")))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).output();
    }
}

fn write_mib(path: &Path, mebibytes: usize) {
    fs::write(path, vec![1; mebibytes << 20]).unwrap();
}

/// Puts volumes of 20 MiB into the trash, a second apart.
async fn delete_volumes(local: &LocalVolumes, names: &[&str], clock: Clock) {
    for name in names {
        local.create(&NewVolume::new(*name, 0)).await.unwrap();
        write_mib(&local.path(name).unwrap().join("file"), 20);
        local.move_to_trash(name, Value::Null, clock.now()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn trashed(local: &LocalVolumes) -> Vec<String> {
    local.list_trash().await.unwrap().into_iter().map(|volume| volume.name).collect()
}

impl KubeletFixture {
    /// Starts a kubelet with the default disk thresholds.
    fn start_evicting(
        &self,
        config: &Config,
        local: LocalVolumes,
    ) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        let eviction_hard = "nodefs.available<10%,imagefs.available<15%".parse().unwrap();
        let config = Config { node_name: "n1".to_owned(), eviction_hard, ..config.clone() };
        let runtime: Arc<dyn Runtime> = Arc::new(self.runtime.clone());
        let kubelet = Kubelet::new(self.api.client(), runtime, Vec::new(), self.clock, config).unwrap();
        let stop = self.shutdown.child_token();
        (stop.clone(), tokio::spawn(kubelet.with_local_volumes(local).run(stop)))
    }

    fn disk_pressure(&self) -> Value {
        condition(&self.api.get("nodes", "", "n1").unwrap(), "DiskPressure").clone()
    }
}

#[tokio::test(start_paused = true)]
async fn as_root_volume_that_fills_the_disk_stops_only_its_pods_across_restarts() {
    let Some(mounted) = SmallDisk::mount() else { return };
    let disk = mounted.0.path();

    let cluster = KubeletFixture::new();
    let volume = disk.join("volume");
    fs::create_dir(&volume).unwrap();
    let spec = json!({"capacity": {"storage": "1Mi"}, "local": {"path": volume}});
    cluster.api.put("persistentvolumes", json!({"metadata": {"name": "pv"}, "spec": spec}));
    let metadata = json!({"name": "data", "namespace": "default"});
    let claim = json!({"metadata": metadata, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
    cluster.api.put("persistentvolumeclaims", claim);

    let config = Config { root_dir: disk.join("root"), log_dir: disk.join("logs"), ..Config::default() };
    let (stop, stopped) = cluster.start_evicting(&config, mounted.volumes());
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
    cluster.start_evicting(&config, mounted.volumes());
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

#[tokio::test(start_paused = true)]
async fn as_root_trash_gives_way_before_disk_pressure_and_expires() {
    let Some(mounted) = SmallDisk::mount() else { return };
    let (disk, local) = (mounted.0.path(), mounted.volumes());
    let cluster = KubeletFixture::new();
    delete_volumes(&local, &["first", "second", "third"], cluster.clock).await;

    let config = Config { root_dir: disk.join("root"), log_dir: disk.join("logs"), ..Config::default() };
    let (stop, stopped) = cluster.start_evicting(&config, local.clone());
    cluster.api.put("pods", pod("other", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("other", "running", |pod| phase(pod) == "Running").await;
    assert_eq!(trashed(&local).await.len(), 3);

    // This leaves 4 MiB of the 15 that must be free.
    write_mib(&disk.join("filler"), 28);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(trashed(&local).await, ["second", "third"]);
    assert_eq!(
        cluster.api.event_messages("DeletedVolumeErased"),
        ["Erased the deleted volume first early, because the disk is short of space"]
    );
    assert_eq!(
        cluster.api.event_count("NodeHasDiskPressure") + cluster.api.event_count("EvictionThresholdMet"),
        0
    );
    assert_eq!(phase(&cluster.api.get("pods", "default", "other").unwrap()), "Running");

    stop.cancel();
    stopped.await.unwrap();
    tokio::time::advance(Duration::from_hours(72)).await;
    cluster.start_evicting(&config, local.clone());
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(fs::read_dir(disk.join("volumes/.kube-trash")).unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn as_root_trash_gives_way_to_new_image_and_to_full_disk() {
    let Some(mounted) = SmallDisk::mount() else { return };
    let local = mounted.volumes();
    let clock = Clock::system();
    delete_volumes(&local, &["first", "second", "third"], clock).await;

    let mut image = NewVolume::new("image", 50 << 20);
    image.block = true;
    local.create(&image).await.unwrap();
    assert_eq!(trashed(&local).await, ["second", "third"]);

    local.create(&NewVolume::new("full", 0)).await.unwrap();
    let path = local.path("full").unwrap();
    io::copy(&mut io::repeat(0), &mut fs::File::create(path.join("big")).unwrap()).unwrap_err();
    local.move_to_trash("full", Value::Null, clock.now()).await.unwrap();
    assert_eq!(trashed(&local).await, ["third", "full"]);

    for name in ["third", "full"] {
        local.purge_from_trash(name).await.unwrap();
    }
    local.create(&NewVolume::new("last", 0)).await.unwrap();
    let path = local.path("last").unwrap();
    io::copy(&mut io::repeat(0), &mut fs::File::create(path.join("big")).unwrap()).unwrap_err();
    local.move_to_trash("last", Value::Null, clock.now()).await.unwrap();
    assert!(!path.exists(), "a deletion must be able to free a full disk");
    assert_eq!(trashed(&local).await, [""; 0]);
}

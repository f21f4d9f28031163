//! Tests of volumes that are backed by PVCs.

use std::path::Path;

use async_trait::async_trait;
use kube_node_seam::testing::FakeStorage;
use tokio::sync::Semaphore;

use super::*;
use crate::seam::{PublishVolume, StageVolume, VolumeRef, VolumeStats};

impl VolumeFixture {
    pub(super) fn driver(&self) -> Arc<FakeStorage> {
        Arc::new(FakeStorage::new("fake.example", self.dir.path().join("volumes")))
    }

    /// Creates a PVC that is bound to a PV with the given spec.
    pub(super) fn claim(&self, name: &str, source: Value) {
        self.put("persistentvolumes", "", &format!("pv-{name}"), json!({"spec": source}));
        let claim = json!({"spec": {"volumeName": format!("pv-{name}")}, "status": {"phase": "Bound"}});
        self.put("persistentvolumeclaims", "default", name, claim);
    }

    pub(super) fn csi_claim(&self, name: &str, handle: &str) {
        self.claim(name, json!({"csi": {"driver": "fake.example", "volumeHandle": handle}}));
    }

    pub(super) fn staging_dirs(&self) -> Vec<PathBuf> {
        let dir = self.root().join("plugins/kubernetes.io/csi/fake.example");
        std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    }
}

pub(super) fn pod_with_pvc(name: &str, claim: &str) -> Pod {
    pod(name, json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]))
}

#[tokio::test]
async fn pvc_resolves_to_its_persistent_volume() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let dir = node.dir.path().join("host");
    node.claim("host", json!({"hostPath": {"path": dir, "type": "DirectoryOrCreate"}}));
    let disk = node.dir.path().join("disk");
    std::fs::create_dir(&disk).unwrap();
    node.claim("local", json!({"local": {"path": disk}}));
    node.claim("gone", json!({"local": {"path": "/no/such"}}));
    node.claim("odd", json!({"iscsi": {"iqn": "x", "lun": 0, "targetPortal": "x"}}));
    node.csi_claim("strange", "v");
    node.put(
        "persistentvolumeclaims",
        "default",
        "loose",
        json!({"spec": {}, "status": {"phase": "Pending"}}),
    );
    let host = mount(&volumes, &pod_with_pvc("p", "host")).await.unwrap();
    assert!(host.volumes["data"].path == dir && dir.is_dir());
    let local = mount(&volumes, &pod_with_pvc("p", "local")).await.unwrap();
    assert_eq!(local.volumes["data"].path, disk);
    for (claim, expected) in [
        ("odd", "this kind of persistent volume is not supported"),
        ("strange", "driver name fake.example not found in the list of registered CSI drivers"),
        ("loose", "PVC default/loose is not bound"),
        ("gone", "path \"/no/such\" does not exist"),
    ] {
        let error = mount(&volumes, &pod_with_pvc("p", claim)).await.unwrap_err().to_string();
        assert!(error.ends_with(expected), "{error}");
    }
}

#[tokio::test]
async fn ephemeral_volume_pvc_must_be_owned_by_pod() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let dir = node.dir.path().join("host");
    let owner_pod = pod("p", json!([{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]));
    node.claim("p-data", json!({"hostPath": {"path": dir, "type": "DirectoryOrCreate"}}));
    let error = mount(&volumes, &owner_pod).await.unwrap_err().to_string();
    assert!(
        error.ends_with("PVC default/p-data was not created for pod default/p (pod is not owner)"),
        "{error}"
    );
    let mut claim = node.api.get("persistentvolumeclaims", "default", "p-data").unwrap();
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": owner_pod.metadata.uid, "controller": true});
    claim["metadata"]["ownerReferences"] = json!([owner]);
    node.api.put("persistentvolumeclaims", claim);
    assert_eq!(mount(&volumes, &owner_pod).await.unwrap().volumes["data"].path, dir);
}

#[tokio::test]
async fn csi_volume_is_unstaged_after_its_last_pod() {
    let node = VolumeFixture::new();
    let other = "also";
    let driver = node.driver();
    let volumes = node.volumes(vec![driver.clone()]);
    node.csi_claim("one", "v1");
    // Two PVCs may resolve to the same CSI volume.
    node.csi_claim(other, "v1");
    let first = mount(&volumes, &pod_with_pvc("a", "one")).await.unwrap();
    mount(&volumes, &pod_with_pvc("b", other)).await.unwrap();
    assert_eq!(
        (driver.staged(), driver.published().len(), node.staging_dirs().len()),
        (vec!["v1".to_owned()], 2, 1)
    );
    let mount_point = node.root().join("pods/uid-a/volumes/kubernetes.io~csi/pv-one/mount");
    assert_eq!(first.volumes["data"].path, mount_point);
    std::fs::write(mount_point.join("f"), "data").unwrap();
    volumes.unmount("uid-a").await.unwrap();
    volumes.drivers.unstage_unused_now().await;
    assert_eq!((driver.staged().len(), driver.published().len()), (1, 1), "somebody still uses it");
    volumes.unmount("uid-b").await.unwrap();
    assert_eq!(driver.staged().len(), 1, "pods do not wait for it");
    volumes.drivers.unstage_unused_now().await;
    assert_eq!((driver.staged().len(), driver.published().len(), node.staging_dirs().len()), (0, 0, 0));
    assert_eq!(std::fs::read_to_string(node.dir.path().join("volumes/v1/f")).unwrap(), "data");
}

#[tokio::test]
async fn restarted_kubelet_unstages_leftover_csi_volumes() {
    let node = VolumeFixture::new();
    let driver = node.driver();
    node.csi_claim("one", "v1");
    node.csi_claim("two", "v2");
    let before = node.volumes(vec![driver.clone()]);
    mount(&before, &pod_with_pvc("a", "one")).await.unwrap();
    mount(&before, &pod_with_pvc("b", "two")).await.unwrap();
    before.unmount("uid-a").await.unwrap();
    drop(before);
    // Without the CSI driver nothing is unstaged, and the `vol_data.json` files are kept.
    node.volumes(Vec::new()).drivers.unstage_unused_now().await;
    assert_eq!((driver.staged().len(), node.staging_dirs().len()), (2, 2));
    node.volumes(vec![driver.clone()]).drivers.unstage_unused_now().await;
    assert_eq!((driver.staged(), node.staging_dirs().len()), (vec!["v2".to_owned()], 1));
}

#[tokio::test]
async fn unreadable_vol_data_json_blocks_csi_unmount_and_unstage() {
    let node = VolumeFixture::new();
    let driver = node.driver();
    let volumes = node.volumes(vec![driver.clone()]);
    node.csi_claim("one", "v1");
    mount(&volumes, &pod_with_pvc("a", "one")).await.unwrap();
    let vol_data_path = node.root().join("pods/uid-a/volumes/kubernetes.io~csi/pv-one/vol_data.json");
    let text = std::fs::read(&vol_data_path).unwrap();
    std::fs::write(&vol_data_path, "{").unwrap();
    volumes.unmount("uid-a").await.expect_err("nobody knows what is mounted there");
    volumes.drivers.unstage_unused_now().await;
    assert_eq!((driver.staged().len(), driver.published().len()), (1, 1));
    std::fs::write(&vol_data_path, text).unwrap();
    volumes.unmount("uid-a").await.unwrap();
}

/// A storage plugin whose `stage` blocks until the test releases it.
struct BlockingStagePlugin {
    driver: Arc<FakeStorage>,
    started: Semaphore,
    release: Semaphore,
}

#[async_trait]
impl StoragePlugin for BlockingStagePlugin {
    fn name(&self) -> &str {
        self.driver.name()
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        self.started.add_permits(1);
        self.release.acquire().await.unwrap().forget();
        self.driver.stage(request).await
    }

    async fn unstage(&self, volume: &VolumeRef, staging_path: &Path) -> Result<()> {
        self.driver.unstage(volume, staging_path).await
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        self.driver.publish(request).await
    }

    async fn unpublish(&self, volume: &VolumeRef, target_path: &Path) -> Result<()> {
        self.driver.unpublish(volume, target_path).await
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        self.driver.stats(volume, path).await
    }
}

#[tokio::test]
async fn csi_volume_is_not_unstaged_while_being_mounted() {
    let node = VolumeFixture::new();
    let slow =
        BlockingStagePlugin { driver: node.driver(), started: Semaphore::new(0), release: Semaphore::new(1) };
    let slow = Arc::new(slow);
    let volumes = node.volumes(vec![slow.clone()]);
    node.csi_claim("one", "v1");
    mount(&volumes, &pod_with_pvc("a", "one")).await.unwrap();
    volumes.unmount("uid-a").await.unwrap();
    slow.started.acquire().await.unwrap().forget();
    let next = pod_with_pvc("b", "one");
    let mounting = mount(&volumes, &next);
    let unstaging = async {
        slow.started.acquire().await.unwrap().forget();
        // The volume is still staged for the previous pod, and the new pod has not published it yet.
        volumes.drivers.unstage_unused_now().await;
        assert_eq!(slow.driver.staged(), ["v1"]);
        slow.release.add_permits(1);
    };
    let (mounted, ()) = tokio::join!(mounting, unstaging);
    assert!(mounted.unwrap().volumes["data"].path.exists());
    volumes.drivers.unstage_unused_now().await;
    assert_eq!(slow.driver.staged(), ["v1"]);
}

#[tokio::test]
async fn pvc_unused_by_containers_is_not_set_up() {
    let node = VolumeFixture::new();
    let mut unused = pod_with_pvc("a", "missing");
    unused.spec.as_mut().unwrap().containers[0].volume_mounts = None;
    assert!(mount(&node.volumes(Vec::new()), &unused).await.unwrap().volumes.is_empty());
}

#[tokio::test]
async fn empty_dir_is_removed_while_csi_driver_is_missing() {
    let node = VolumeFixture::new();
    node.csi_claim("one", "v1");
    let both = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "one"}}, {"name": "tmp", "emptyDir": {}}]);
    let mounted = mount(&node.volumes(vec![node.driver()]), &pod("a", both)).await.unwrap();
    node.volumes(Vec::new()).unmount("uid-a").await.unwrap_err();
    assert!(!mounted.volumes["tmp"].path.exists() && mounted.volumes["data"].path.exists());
}

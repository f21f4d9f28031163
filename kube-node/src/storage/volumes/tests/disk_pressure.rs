//! Tests of mounting local volumes that fill the disk.

use std::time::Duration;

use super::{persistent::pod_with_pvc, *};
use crate::storage::volumes::{LocalVolumeTracker, StoppedVolume, VolumeShortage};

impl VolumeFixture {
    fn local_claim(&self, name: &str) -> PathBuf {
        let dir = self.dir.path().join(name);
        std::fs::create_dir(&dir).unwrap();
        self.claim(name, json!({"capacity": {"storage": "1Mi"}, "local": {"path": dir}}));
        dir
    }

    async fn tracker(&self) -> LocalVolumeTracker {
        LocalVolumeTracker::open(&Config { root_dir: self.root(), ..Config::default() }).await
    }
}

#[tokio::test]
async fn local_volume_is_tracked_across_restarts_until_deleted() {
    let node = VolumeFixture::new();
    let dir = node.local_claim("db");
    let tracker = node.tracker().await;
    tracker.set_shortage(None);
    let volumes = node.volumes(Vec::new()).with_tracker(tracker);
    mount(&volumes, &pod_with_pvc("p", "db")).await.unwrap();
    assert!(node.root().join("reserved-space/255").exists());
    volumes.unmount("uid-p").await.unwrap();

    let restarted = node.tracker().await;
    let [volume] = restarted.existing().try_into().unwrap();
    assert_eq!((&*volume.namespace, &*volume.claim, volume.claimed_bytes), ("default", "db", 1 << 20));

    std::fs::remove_dir(dir).unwrap();
    assert_eq!(restarted.existing(), []);
    assert!(node.tracker().await.is_empty());
}

#[tokio::test]
async fn volume_that_fills_the_disk_is_not_mounted_for_new_writers() {
    let node = VolumeFixture::new();
    node.local_claim("db");
    node.local_claim("new");
    std::fs::write(node.local_claim("other").join("file"), "data").unwrap();
    let tracker = node.tracker().await;
    tracker.set_shortage(None);
    let volumes = node.volumes(Vec::new()).with_tracker(tracker.clone());
    mount(&volumes, &pod_with_pvc("first", "db")).await.unwrap();

    let stopped = StoppedVolume { volume: tracker.existing().remove(0), message: "Full.".to_owned() };
    tracker.set_shortage(Some(VolumeShortage { stopped: vec![stopped], ..VolumeShortage::default() }));
    for (claim, expected) in [("db", ": Full."), ("new", ": new volumes of this namespace wait. Full.")] {
        let error = mount(&volumes, &pod_with_pvc(claim, claim)).await.unwrap_err().to_string();
        assert!(error.ends_with(expected), "{error}");
    }
    mount(&volumes, &pod_with_pvc("bystander", "other")).await.unwrap();
    let read_only = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "db", "readOnly": true}}]);
    mount(&volumes, &pod("reader", read_only)).await.unwrap();

    tracker.set_shortage(None);
    mount(&volumes, &pod_with_pvc("db", "db")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn local_volume_mount_waits_for_first_disk_check() {
    let node = VolumeFixture::new();
    node.local_claim("db");
    let volumes = node.volumes(Vec::new()).with_tracker(node.tracker().await);
    let pod = pod_with_pvc("p", "db");
    assert!(tokio::time::timeout(Duration::from_secs(600), mount(&volumes, &pod)).await.is_err());
}

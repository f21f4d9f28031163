//! A kubelet that is killed just before or just after each call of a driver.

use std::path::Path;
use std::sync::atomic::{AtomicI32, Ordering};

use async_trait::async_trait;
use kube_node_seam::testing::FakeStorage;
use tokio::sync::Notify;

use super::persistent::claiming;
use super::*;
use crate::seam::{PublishVolume, StageVolume, VolumeRef, VolumeStats};

/// Passes calls on until `moments` have gone by, two for each call, and then never answers.
struct Fatal {
    driver: Arc<FakeStorage>,
    moments: AtomicI32,
    killed: Notify,
}

impl Fatal {
    async fn moment(&self) {
        if self.moments.fetch_sub(1, Ordering::Relaxed) == 0 {
            self.killed.notify_one();
            std::future::pending().await
        }
    }

    async fn around(&self, call: impl Future<Output = Result<()>>) -> Result<()> {
        self.moment().await;
        let result = call.await;
        self.moment().await;
        result
    }
}

#[async_trait]
impl StoragePlugin for Fatal {
    fn name(&self) -> &str {
        self.driver.name()
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        self.around(self.driver.stage(request)).await
    }

    async fn unstage(&self, volume: &VolumeRef, path: &Path) -> Result<()> {
        self.around(self.driver.unstage(volume, path)).await
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        self.around(self.driver.publish(request)).await
    }

    async fn unpublish(&self, volume: &VolumeRef, path: &Path) -> Result<()> {
        self.around(self.driver.unpublish(volume, path)).await
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        self.driver.stats(volume, path).await
    }
}

async fn remove(volumes: &VolumeManager) {
    volumes.unmount("uid-a").await.unwrap();
    volumes.drivers.unstage_unused_now().await;
}

async fn whole_life(volumes: &VolumeManager) {
    let mounted = mount(volumes, &claiming("a", "one")).await.unwrap();
    assert_eq!(read(&mounted, "data", "f").as_deref(), Some("data"));
    remove(volumes).await;
}

#[tokio::test]
async fn the_next_kubelet_goes_on_or_cleans_up_and_the_data_stays() {
    for (moments, is_deleted) in (0..8).flat_map(|moments| [(moments, false), (moments, true)]) {
        let node = Node::new();
        let (driver, file) = (node.driver(), node.folder.path().join("volumes/v1/f"));
        node.csi_claim("one", "v1");
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "data").unwrap();
        let fatal =
            Arc::new(Fatal { driver: driver.clone(), moments: moments.into(), killed: Notify::new() });
        let first = node.volumes(vec![fatal.clone()]);
        tokio::select! {
            () = whole_life(&first) => panic!("not killed at moment {moments}"),
            () = fatal.killed.notified() => {}
        }
        let next = node.volumes(vec![driver.clone()]);
        if is_deleted {
            remove(&next).await
        } else {
            whole_life(&next).await
        }
        let left = (driver.staged().len(), driver.published().len(), node.staging().len());
        assert_eq!(left, (0, 0, 0), "killed at moment {moments}");
        assert_eq!(std::fs::read_to_string(file).unwrap(), "data");
    }
}

//! Tests in which the kubelet is killed just before or just after each CSI call.

use std::path::Path;
use std::sync::atomic::{AtomicI32, Ordering};

use async_trait::async_trait;
use kube_node_seam::testing::FakeStorage;
use tokio::sync::Notify;

use super::persistent::pod_with_pvc;
use super::*;
use crate::seam::{PublishVolume, StageVolume, VolumeRef, VolumeStats};

/// Forwards calls to a driver, and hangs forever after a given number of crash points. Each call has two:
/// before and after.
struct CrashingPlugin {
    driver: Arc<FakeStorage>,
    remaining_points: AtomicI32,
    killed: Notify,
}

impl CrashingPlugin {
    async fn crash_point(&self) {
        if self.remaining_points.fetch_sub(1, Ordering::Relaxed) == 0 {
            self.killed.notify_one();
            std::future::pending().await
        }
    }

    async fn with_crash_points(&self, call: impl Future<Output = Result<()>>) -> Result<()> {
        self.crash_point().await;
        let result = call.await;
        self.crash_point().await;
        result
    }
}

#[async_trait]
impl StoragePlugin for CrashingPlugin {
    fn name(&self) -> &str {
        self.driver.name()
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        self.with_crash_points(self.driver.stage(request)).await
    }

    async fn unstage(&self, volume: &VolumeRef, path: &Path) -> Result<()> {
        self.with_crash_points(self.driver.unstage(volume, path)).await
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        self.with_crash_points(self.driver.publish(request)).await
    }

    async fn unpublish(&self, volume: &VolumeRef, path: &Path) -> Result<()> {
        self.with_crash_points(self.driver.unpublish(volume, path)).await
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        self.driver.stats(volume, path).await
    }
}

async fn unmount_and_unstage(volumes: &VolumeManager) {
    volumes.unmount("uid-a").await.unwrap();
    volumes.drivers.unstage_unused_now().await;
}

async fn run_volume_lifecycle(volumes: &VolumeManager) {
    let mounted = mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
    assert_eq!(read(&mounted, "data", "f").as_deref(), Some("data"));
    unmount_and_unstage(volumes).await;
}

#[tokio::test]
async fn csi_volume_recovers_from_kubelet_crash_without_data_loss() {
    for (point, is_deleted) in (0..8).flat_map(|point| [(point, false), (point, true)]) {
        let node = VolumeFixture::new();
        let driver = node.driver();
        let file = node.dir.path().join("volumes/v1/f");
        node.csi_claim("one", "v1");
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "data").unwrap();
        let crashing = Arc::new(CrashingPlugin {
            driver: driver.clone(),
            remaining_points: point.into(),
            killed: Notify::new(),
        });
        let first = node.volumes(vec![crashing.clone()]);
        tokio::select! {
            () = run_volume_lifecycle(&first) => panic!("not killed at moment {point}"),
            () = crashing.killed.notified() => {}
        }
        let next = node.volumes(vec![driver.clone()]);
        if is_deleted {
            unmount_and_unstage(&next).await
        } else {
            run_volume_lifecycle(&next).await
        }
        let left = (driver.staged().len(), driver.published().len(), node.staging_dirs().len());
        assert_eq!(left, (0, 0, 0), "killed at moment {point}");
        assert_eq!(std::fs::read_to_string(file).unwrap(), "data");
    }
}

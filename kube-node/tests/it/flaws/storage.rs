use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_node::seam::{
    PublishVolume, StageVolume, StorageCapabilities, StoragePlugin, VolumeRef, VolumeStats, async_trait,
};
use kube_node::testing::{FakeStorage, StorageHarness, storage_suite};
use kube_node::{Error, Result};

use super::assert_caught;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    None,
    IgnoresFsGroup,
    IgnoresReadOnly,
    LacksExpand,
    StageFormats,
    UnstageDeletesData,
    UnpublishDeletesData,
    PublishIsNotIdempotent,
    UnpublishIsNotIdempotent,
    UnpublishKeepsTarget,
    UnpublishAffectsAllPods,
    SwapsUsedAndCapacity,
    UnstageHangs,
}

struct FlawedStorage {
    flaw: Flaw,
    inner: FakeStorage,
    /// The directory with the volume's files.
    data: PathBuf,
}

impl FlawedStorage {
    fn delete_data(&self) {
        for file in fs::read_dir(&self.data).into_iter().flatten() {
            fs::remove_file(file.unwrap().path()).unwrap();
        }
    }
}

#[async_trait]
impl StoragePlugin for FlawedStorage {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn capabilities(&self) -> StorageCapabilities {
        StorageCapabilities {
            fs_group: self.flaw == Flaw::IgnoresFsGroup,
            read_only: self.flaw == Flaw::IgnoresReadOnly,
            expansion: self.flaw == Flaw::LacksExpand,
            block: false,
        }
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        if self.flaw == Flaw::StageFormats {
            self.delete_data();
        }
        self.inner.stage(request).await
    }

    async fn unstage(&self, volume: &VolumeRef, staging_path: &Path) -> Result<()> {
        match self.flaw {
            Flaw::UnstageDeletesData => self.delete_data(),
            Flaw::UnstageHangs => std::future::pending().await,
            _ => {}
        }
        self.inner.unstage(volume, staging_path).await
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        if self.flaw == Flaw::PublishIsNotIdempotent && request.target_path.exists() {
            return Err(Error::Conflict("already mounted".into()));
        }
        self.inner.publish(request).await
    }

    async fn unpublish(&self, volume: &VolumeRef, target_path: &Path) -> Result<()> {
        match self.flaw {
            Flaw::UnpublishIsNotIdempotent if !target_path.exists() => {
                return Err(Error::Failed("not mounted".into()));
            }
            Flaw::UnpublishKeepsTarget => return Ok(()),
            Flaw::UnpublishDeletesData if self.inner.published().len() == 1 => self.delete_data(),
            Flaw::UnpublishAffectsAllPods => {
                for target in self.inner.published().keys() {
                    self.inner.unpublish(volume, target).await?;
                }
            }
            _ => {}
        }
        self.inner.unpublish(volume, target_path).await
    }

    async fn stats(&self, volume: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        let mut stats = self.inner.stats(volume, path).await?;
        if self.flaw == Flaw::SwapsUsedAndCapacity {
            std::mem::swap(&mut stats.used_bytes, &mut stats.capacity_bytes);
        }
        Ok(stats)
    }
}

async fn run_suite(flaw: Flaw) {
    let dir = tempfile::tempdir().unwrap();
    let inner = FakeStorage::new("flawed.example.com", dir.path().join("volumes"));
    let plugin = Arc::new(FlawedStorage { flaw, inner, data: dir.path().join("volumes/data") });
    storage_suite(&StorageHarness::new(plugin, "data", dir.path().join("node"))).await;
}

#[tokio::test(start_paused = true)]
async fn storage_suite_catches_flaws() {
    run_suite(Flaw::None).await;
    for (flaw, rule) in [
        (Flaw::IgnoresFsGroup, "a plugin that claims `fs_group` gives that group the volume"),
        (Flaw::IgnoresReadOnly, "a plugin that claims `read_only` publishes read-only"),
        (Flaw::LacksExpand, "a plugin that claims `expansion` expands"),
        (Flaw::StageFormats, "a repeated `stage` keeps the files"),
        (Flaw::UnstageDeletesData, "`unstage` and a later `stage` keep the files"),
        (Flaw::UnpublishDeletesData, "`unpublish` keeps the files"),
        (Flaw::PublishIsNotIdempotent, "`publish` succeeds, and is idempotent"),
        (Flaw::UnpublishIsNotIdempotent, "`unpublish` succeeds, and is idempotent"),
        (Flaw::UnpublishKeepsTarget, "`unpublish` removes the target path"),
        (Flaw::UnpublishAffectsAllPods, "`unpublish` leaves the volume of other pods alone"),
        (Flaw::SwapsUsedAndCapacity, "at most its capacity"),
        (Flaw::UnstageHangs, "`unstage` succeeds, and is idempotent: still waiting"),
    ] {
        assert_caught(flaw, rule, run_suite(flaw)).await;
    }
}

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    agent::tests::api::FakeApi,
    runtime::fake::FakeRuntime,
    seam::{ContainerConfig, ContainerId, SandboxConfig},
    storage::volumes::{TrackedVolume, VolumeShortage},
};

struct ImageGcFixture {
    api: FakeApi,
    runtime: FakeRuntime,
    collector: ImageGcManager,
}

impl ImageGcFixture {
    fn new() -> Self {
        let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
        let api = FakeApi::new(clock);
        let runtime = FakeRuntime::new(clock, Vec::new());
        let config = Arc::new(Config { node_name: "n1".to_owned(), ..Config::default() });
        let (events, write) =
            KubeletEventRecorder::new(api.client(), clock, "n1".to_owned(), CancellationToken::new());
        tokio::spawn(write);
        let seen = BTreeMap::new();
        let collector = ImageGcManager {
            runtime: Arc::new(runtime.clone()),
            clock,
            config,
            events,
            pulls: ImagePullManager::default(),
            records: seen,
            volumes: LocalVolumeTracker::new("/nonexistent".as_ref()),
        };
        Self { api, runtime, collector }
    }

    /// Pulls the named images, each one byte in size.
    async fn pull(&self, names: &[&str]) {
        for name in names {
            self.runtime.images().pull(name, None).await.unwrap();
        }
    }

    /// Advances the clock and runs image garbage collection with `used` of 100 disk bytes in use.
    async fn run_gc(&mut self, used: u64) {
        tokio::time::advance(Duration::from_secs(300)).await;
        self.collector.garbage_collect(Availability { available: 100 - used, capacity: 100 }).await.unwrap();
    }

    /// Returns the tags of the remaining images.
    async fn remaining_images(&self) -> Vec<String> {
        let images = self.runtime.images().list().await.unwrap();
        images.into_iter().map(|image| image.repo_tags[0].rsplit('/').next().unwrap().to_owned()).collect()
    }

    async fn create_container(&self, image: &str) -> ContainerId {
        let sandbox = SandboxConfig::default();
        let id = self.runtime.run_sandbox(&sandbox).await.unwrap();
        let image = self.runtime.images().status(image).await.unwrap().unwrap().id;
        let config = ContainerConfig { name: "c".to_owned(), image, ..ContainerConfig::default() };
        self.runtime.create_container(&id, &config, &sandbox).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn image_gc_removes_unused_images_above_high_threshold() {
    let mut node = ImageGcFixture::new();
    node.pull(&["a", "b", "c"]).await;
    let container = node.create_container("a").await;
    node.run_gc(80).await;
    node.pull(&["d"]).await;
    node.run_gc(84).await;
    assert_eq!(node.remaining_images().await.len(), 4, "there is room");
    node.run_gc(85).await;
    // Five bytes must be freed but only three are removable; the image in use is kept.
    assert_eq!(node.remaining_images().await, ["a:latest"]);
    node.runtime.remove_container(&container).await.unwrap();
    node.pull(&["e", "f"]).await;
    node.run_gc(81).await;
    node.run_gc(85).await;
    assert!(node.remaining_images().await.is_empty());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(node.api.event_count("FreeDiskSpaceFailed"), 2);
}

#[tokio::test(start_paused = true)]
async fn image_gc_removes_least_recently_used_only_as_needed() {
    let mut node = ImageGcFixture::new();
    node.pull(&["old"]).await;
    node.run_gc(0).await;
    node.pull(&["used", "young"]).await;
    let container = node.create_container("used").await;
    node.run_gc(0).await;
    node.runtime.remove_container(&container).await.unwrap();
    let config = Config { image_gc_high_percent: 50, image_gc_low_percent: 49, ..Config::default() };
    node.collector.config = Arc::new(config);
    for (used, left) in [(50, vec!["used:latest", "young:latest"]), (50, vec!["used:latest"])] {
        node.run_gc(used).await;
        assert_eq!(node.remaining_images().await, left);
    }
    assert_eq!(node.api.event_count("FreeDiskSpaceFailed"), 0);
}

/// Runs without a paused clock, so time advances during runtime calls.
#[tokio::test]
async fn image_gc_never_removes_image_in_use() {
    let mut node = ImageGcFixture::new();
    node.pull(&["used", "unused"]).await;
    node.create_container("used").await;
    let config = Config { image_gc_min_age: Duration::ZERO, ..Config::default() };
    node.collector.config = Arc::new(config);
    node.collector.remove_unused(u64::MAX).await.unwrap();
    assert_eq!(node.remaining_images().await, ["used:latest"]);
}

#[tokio::test(start_paused = true)]
async fn image_gc_removes_images_unused_for_maximum_age() {
    let mut node = ImageGcFixture::new();
    node.collector.config =
        Arc::new(Config { image_gc_max_age: Some(Duration::from_secs(500)), ..Config::default() });
    node.pull(&["used", "unused"]).await;
    node.create_container("used").await;
    node.run_gc(0).await;
    // The images predate the kubelet.
    for record in node.collector.records.values_mut() {
        record.first_detected = Timestamp::UNIX_EPOCH;
    }
    let started = node.collector.clock.now();
    for remaining in [2, 1] {
        node.run_gc(0).await;
        node.collector.remove_expired(started).await.unwrap();
        assert_eq!(node.remaining_images().await.len(), remaining);
    }
    assert_eq!(node.remaining_images().await, ["used:latest"]);
}

#[tokio::test(start_paused = true)]
async fn image_gc_keeps_images_while_volumes_fill_the_disk() {
    let mut node = ImageGcFixture::new();
    let root = tempfile::tempdir().unwrap();
    let volumes = LocalVolumeTracker::new(root.path());
    volumes.track(TrackedVolume { path: root.path().to_owned(), ..TrackedVolume::default() }).await;
    volumes.set_shortage(Some(VolumeShortage { spares_images: true, ..VolumeShortage::default() }));
    node.collector.volumes = volumes.clone();
    node.pull(&["a"]).await;
    node.run_gc(0).await;

    node.run_gc(100).await;
    assert_eq!(node.remaining_images().await.len(), 1);
    volumes.set_shortage(None);
    node.run_gc(100).await;
    assert_eq!(node.remaining_images().await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn image_gc_makes_room_once_after_a_pull_ran_out_of_space() {
    let mut node = ImageGcFixture::new();
    node.pull(&["used", "unused"]).await;
    node.create_container("used").await;
    node.run_gc(50).await;
    node.collector.pulls.record_failed("large", "not found").await;
    node.run_gc(50).await;
    assert_eq!(node.remaining_images().await.len(), 2);

    node.collector.pulls.record_failed("large", "write: No space left on device (os error 28)").await;
    node.run_gc(50).await;
    assert_eq!(node.remaining_images().await, ["used:latest"]);

    node.pull(&["later"]).await;
    node.run_gc(50).await;
    node.run_gc(50).await;
    assert_eq!(node.remaining_images().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn image_gc_backs_off_for_an_image_that_never_fits() {
    const FULL: &str = "no space left on device";
    let mut node = ImageGcFixture::new();
    for _ in 0..2 {
        node.collector.pulls.record_failed("huge", FULL).await;
        node.run_gc(50).await;
    }

    node.pull(&["unused"]).await;
    for _ in 0..10 {
        node.collector.pulls.record_failed("huge", FULL).await;
        node.run_gc(50).await;
    }
    assert_eq!(node.remaining_images().await, ["unused:latest"]);

    node.collector.pulls.record_failed("other", FULL).await;
    node.run_gc(50).await;
    assert_eq!(node.remaining_images().await.len(), 0);
}

//! The contract test suite for storage plugins.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_shared_base::contract::{Suite, suite};

use super::rule::Call;
use crate::{Error, ExpandVolume, PodRef, PublishVolume, StageVolume, StoragePlugin, VolumeRef};

/// The names of the test pods.
const PODS: [&str; 2] = ["one", "two"];
const FILE: &str = "file";
const CONTENT: &str = "content";

/// The storage plugin under test and its test environment.
#[derive(Clone)]
pub struct StorageHarness {
    /// The plugin under test.
    pub plugin: Arc<dyn StoragePlugin>,
    /// An existing, writable volume that is not used elsewhere.
    pub volume: VolumeRef,
    /// A directory for staging and publishing that both the suite and the plugin can access.
    pub folder: PathBuf,
    /// The file system type to request; if empty, the plugin chooses.
    pub fs_type: String,
    /// The group to request from a plugin that claims to apply `fsGroup`. Without root, choose one of the process's
    /// supplementary groups. Default: 4242.
    pub fs_group: u32,
}

impl std::fmt::Debug for StorageHarness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StorageHarness").field("volume", &self.volume).finish_non_exhaustive()
    }
}

impl StorageHarness {
    /// Creates a harness for the volume with this handle and no attributes.
    pub fn new(plugin: Arc<dyn StoragePlugin>, volume: &str, folder: PathBuf) -> Self {
        let volume = VolumeRef { id: volume.to_owned(), ..VolumeRef::default() };
        Self { plugin, volume, folder, fs_type: String::new(), fs_group: 4242 }
    }

    fn staging_path(&self) -> PathBuf {
        self.folder.join("staging")
    }

    /// Returns the volume's target path for `pod`, and creates its parent directory.
    fn target_path(&self, pod: &str) -> PathBuf {
        let parent = self.folder.join(pod);
        fs::create_dir_all(&parent).unwrap();
        parent.join("mount")
    }

    async fn stage(&self, fs_group: Option<i64>) {
        fs::create_dir_all(self.staging_path()).unwrap();
        let request = StageVolume {
            volume: self.volume.clone(),
            staging_path: self.staging_path(),
            fs_type: self.fs_type.clone(),
            fs_group,
            ..StageVolume::default()
        };
        self.plugin.stage(&request).succeeds("`stage` succeeds, and is idempotent").await;
    }

    fn publish_request(&self, pod: &str) -> PublishVolume {
        PublishVolume {
            volume: self.volume.clone(),
            staging_path: self.staging_path(),
            target_path: self.target_path(pod),
            fs_type: self.fs_type.clone(),
            pod: PodRef { namespace: "conformance".into(), name: pod.into(), uid: format!("uid-{pod}") },
            ..PublishVolume::default()
        }
    }

    async fn publish(&self, request: PublishVolume) -> PathBuf {
        self.plugin.publish(&request).succeeds("`publish` succeeds, and is idempotent").await;
        assert!(request.target_path.is_dir(), "`publish` makes the target path a directory");
        request.target_path
    }

    /// Stages the volume, publishes it for the pod `one`, and writes a file into it.
    async fn publish_with_file(&self) -> PathBuf {
        self.stage(None).await;
        let target = self.publish(self.publish_request("one")).await;
        fs::write(target.join(FILE), CONTENT).expect("a published volume is writable");
        target
    }

    async fn unpublish(&self, pod: &str) {
        let target = self.target_path(pod);
        self.plugin
            .unpublish(&self.volume, &target)
            .succeeds("`unpublish` succeeds, and is idempotent")
            .await;
        assert!(
            target.symlink_metadata().is_err(),
            "`unpublish` removes the target path {}",
            target.display()
        );
    }

    async fn unstage(&self) {
        self.plugin
            .unstage(&self.volume, &self.staging_path())
            .succeeds("`unstage` succeeds, and is idempotent")
            .await;
    }

    /// Removes the suite's file, and unpublishes and unstages the volume.
    async fn tear_down(&self) {
        for pod in PODS {
            // The file may be absent, or this pod's mount read-only.
            let _ = fs::remove_file(self.target_path(pod).join(FILE));
            self.unpublish(pod).await;
        }
        self.unstage().await;
    }
}

/// Tests a storage plugin with an unstaged volume, and leaves the volume unstaged.
///
/// # Panics
/// Panics with a description of the violation if the plugin breaks the [`StoragePlugin`] contract.
pub async fn storage_suite(harness: &StorageHarness) {
    storage_checks().run(harness).await;
}

/// Returns the checks of [`storage_suite`], for running a subset. A plugin whose volumes are ephemeral skips
/// `pods_share_a_volume` and `a_volume_keeps_its_files`.
pub fn storage_checks() -> Suite<StorageHarness> {
    suite![
        a_driver_has_a_name,
        what_was_not_made_can_be_undone,
        pods_share_a_volume,
        a_volume_keeps_its_files,
        repeated_calls_keep_files,
        stats_count_files,
        claimed_fs_group_is_applied,
        claimed_read_only_is_enforced,
        claimed_expansion_works,
    ]
    .with_cleanup(|harness| Box::pin(harness.tear_down()))
}

async fn a_driver_has_a_name(harness: &StorageHarness) {
    assert!(!harness.plugin.name().is_empty(), "a driver has a name");
}

async fn what_was_not_made_can_be_undone(harness: &StorageHarness) {
    harness.unpublish("nobody").await;
    harness.unstage().await;
}

async fn pods_share_a_volume(harness: &StorageHarness) {
    harness.stage(None).await;
    let two = harness.publish(harness.publish_request("two")).await;
    harness.publish_with_file().await;
    assert_has_file(&two, "all pods of a node see the same files");

    harness.unpublish("one").await;
    harness.unpublish("one").await;
    assert_has_file(&two, "`unpublish` leaves the volume of other pods alone");
    harness.tear_down().await;
}

async fn a_volume_keeps_its_files(harness: &StorageHarness) {
    harness.publish_with_file().await;
    harness.unpublish("one").await;
    assert_has_file(&harness.publish(harness.publish_request("two")).await, "`unpublish` keeps the files");

    harness.unpublish("two").await;
    harness.unstage().await;
    harness.unstage().await;
    harness.stage(None).await;
    let again = harness.publish(harness.publish_request("one")).await;
    assert_has_file(&again, "`unstage` and a later `stage` keep the files");
    harness.tear_down().await;
}

/// Makes the calls of a kubelet that has restarted while the pod runs.
async fn repeated_calls_keep_files(harness: &StorageHarness) {
    let target = harness.publish_with_file().await;
    harness.stage(None).await;
    assert_has_file(&target, "a repeated `stage` keeps the files");

    harness.publish(harness.publish_request("one")).await;
    assert_has_file(&target, "a repeated `publish` keeps the files");
    harness.tear_down().await;
}

async fn stats_count_files(harness: &StorageHarness) {
    let target = harness.publish_with_file().await;
    let stats = harness.plugin.stats(&harness.volume, &target);
    if let Some(stats) = stats.if_supported("`stats` succeeds for a published volume").await {
        let is_plausible = stats.used_bytes > 0 && stats.used_bytes <= stats.capacity_bytes;
        assert!(
            is_plausible,
            "a volume with a file uses more than 0 bytes, and at most its capacity: {stats:?}"
        );
    }
    harness.tear_down().await;
}

async fn claimed_fs_group_is_applied(harness: &StorageHarness) {
    if !harness.plugin.capabilities().fs_group {
        return;
    }
    let fs_group = Some(harness.fs_group.into());
    harness.stage(fs_group).await;
    let target = harness.publish(PublishVolume { fs_group, ..harness.publish_request("one") }).await;

    let root = target.metadata().unwrap();
    let rule = "a plugin that claims `fs_group` gives that group the volume, with full access";
    assert_eq!((root.gid(), root.mode() & 0o070), (harness.fs_group, 0o070), "{rule}");
    harness.tear_down().await;
}

async fn claimed_read_only_is_enforced(harness: &StorageHarness) {
    if !harness.plugin.capabilities().read_only {
        return;
    }
    let writable = harness.publish_with_file().await;
    let request = PublishVolume { read_only: true, ..harness.publish_request("two") };
    let rule = "a plugin that claims `read_only` publishes read-only, or refuses with `Invalid`";

    match harness.plugin.publish(&request).in_time(rule).await {
        Ok(()) => {
            assert!(fs::write(request.target_path.join(FILE), "").is_err(), "{rule}: a write succeeded");
            fs::write(writable.join(FILE), CONTENT).expect("`read_only` applies only to its own pod");
        }
        Err(error) => assert!(matches!(error, Error::Invalid(_)), "{rule}: got {error:?}"),
    }
    harness.tear_down().await;
}

/// Asks for the size that the volume has, because the suite cannot grow the storage behind it.
async fn claimed_expansion_works(harness: &StorageHarness) {
    if !harness.plugin.capabilities().expansion {
        return;
    }
    let target = harness.publish_with_file().await;
    let stats = harness.plugin.stats(&harness.volume, &target).if_supported("`stats` succeeds").await;
    let request = ExpandVolume {
        volume: harness.volume.clone(),
        path: target.clone(),
        staging_path: harness.staging_path(),
        bytes: stats.unwrap_or_default().capacity_bytes.max(1),
        fs_type: harness.fs_type.clone(),
        ..ExpandVolume::default()
    };

    let rule = "a plugin that claims `expansion` expands a volume to a size that it has";
    harness.plugin.expand(&request).succeeds(rule).await;
    assert_has_file(&target, "`expand` keeps the files");
    harness.tear_down().await;
}

fn assert_has_file(volume: &Path, rule: &str) {
    assert_eq!(fs::read_to_string(volume.join(FILE)).ok().as_deref(), Some(CONTENT), "{rule}");
}

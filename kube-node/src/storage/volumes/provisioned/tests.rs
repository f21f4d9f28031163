use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use kube_node_seam::testing::{StorageHarness, storage_suite};

use super::*;
use crate::seam::{ExpandVolume, PublishVolume, StageVolume, StoragePlugin, VolumeRef};

const MIB: u64 = 1 << 20;

fn volumes(dir: &Path) -> LocalVolumes {
    LocalVolumes::new(VolumeFolders::new(dir.join("volumes")))
}

fn can_mount() -> bool {
    let found = ["/dev/loop-control", "/sbin/mkfs.ext4"].iter().all(|path| Path::new(path).exists());
    test_support::require_root() && test_support::require(found, "needs loop devices and e2fsprogs")
}

#[tokio::test]
async fn local_directory_and_disk_image_volumes_pass_conformance_suite() {
    if !can_mount() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let local = Arc::new(volumes(dir.path()));
    for (name, bytes) in [("directory", 0), ("image", 8 * MIB)] {
        assert_eq!(local.create(&NewVolume::new(name, bytes)).await.unwrap(), bytes);
        storage_suite(&StorageHarness::new(local.clone(), name, dir.path().join(name))).await;
        local.delete(name).await.unwrap();
    }
    assert_eq!(std::fs::read_dir(dir.path().join("volumes")).unwrap().count(), 0);
}

#[tokio::test]
async fn local_block_volume_expands_and_refuses_delete_while_staged() {
    if !can_mount() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let local = volumes(dir.path());
    let mut new = NewVolume::new("v", 2 * MIB);
    new.block = true;
    local.create(&new).await.unwrap();
    let volume = VolumeRef { id: "v".into(), ..VolumeRef::default() };
    let target = dir.path().join("device");
    let mut stage = StageVolume {
        volume: volume.clone(),
        staging_path: dir.path().join("staging"),
        ..StageVolume::default()
    };
    stage.options.block = true;
    local.stage(&stage).await.unwrap();
    let publish = PublishVolume {
        volume: volume.clone(),
        target_path: target.clone(),
        options: stage.options,
        ..PublishVolume::default()
    };
    local.publish(&publish).await.unwrap();
    assert!(target.metadata().unwrap().file_type().is_block_device());
    let mut expand = ExpandVolume::default();
    expand.volume = volume.clone();
    expand.path = target.clone();
    expand.bytes = 3 * MIB;
    local.expand(&expand).await.unwrap();
    assert_eq!(std::fs::read(&target).unwrap().len() as u64, 3 * MIB);
    assert!(matches!(local.delete("v").await, Err(Error::Conflict(_))));
    local.unpublish(&volume, &target).await.unwrap();
    local.unstage(&volume, &stage.staging_path).await.unwrap();
}

#[tokio::test]
async fn local_volume_failed_create_or_stage_leaves_no_files() {
    let dir = tempfile::tempdir().unwrap();
    let local = volumes(dir.path());
    let mut unsupported = NewVolume::new("odd", MIB);
    unsupported.fs_type = "vfat".into();
    for (volume, expected) in [
        (NewVolume::new("huge", 1 << 60), "No space left"),
        (unsupported, "fsType \"vfat\""),
        (NewVolume::new("../x", MIB), "not a valid"),
    ] {
        let error = local.create(&volume).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let lost = StageVolume {
        volume: VolumeRef { id: "lost".into(), ..VolumeRef::default() },
        ..StageVolume::default()
    };
    assert!(local.stage(&lost).await.unwrap_err().is_not_found());
    assert_eq!(std::fs::read_dir(dir.path().join("volumes")).unwrap().count(), 0);
    local.create(&NewVolume::new("plain", 0)).await.unwrap();
    assert!(matches!(local.create(&NewVolume::new("plain", MIB)).await, Err(Error::Conflict(_))));
}

#[tokio::test]
async fn local_volume_in_former_directory_is_found_and_deleted_unless_copied() {
    let root = tempfile::tempdir().unwrap();
    let [old, link, new] = ["volumes", "link", "new"].map(|name| root.path().join(name));
    volumes(root.path()).create(&NewVolume::new("a", 0)).await.unwrap();
    std::os::unix::fs::symlink(&old, &link).unwrap();

    let local = LocalVolumes::new(VolumeFolders::new(&new).with_former_dirs([old.clone(), link]));
    for (name, dir) in [("a", &old), ("b", &new)] {
        local.create(&NewVolume::new(name, 0)).await.unwrap();
        assert_eq!(local.locate(name).await.unwrap(), dir.join(name));
    }

    std::fs::create_dir(new.join("a")).unwrap();
    assert!(matches!(local.delete("a").await, Err(Error::Conflict(_))));

    std::fs::remove_dir(new.join("a")).unwrap();
    local.delete("a").await.unwrap();
    assert_eq!(old.read_dir().unwrap().count(), 0);
}

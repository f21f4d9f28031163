//! Tests of `local` PersistentVolumes.

use super::super::filesystem::{grow, run};
use super::persistent::pod_with_pvc;
use super::*;

#[tokio::test]
async fn device_that_is_not_the_mounted_one_is_not_grown() {
    let dir = tempfile::tempdir().unwrap();
    let other = dir.path().join("other-disk");
    std::fs::write(&other, "").unwrap();
    let error = grow(&other, dir.path()).await.unwrap_err();
    assert!(error.to_string().contains("is not the device that the volume is mounted from"), "{error}");
}

#[tokio::test]
async fn as_root_local_volume_grows_with_its_device() {
    let has_tools =
        ["/dev/loop-control", "/sbin/mkfs.ext4"].iter().all(|path| std::path::Path::new(path).exists());
    if !test_support::require_root() || !test_support::require(has_tools, "needs loop devices and e2fsprogs")
    {
        return;
    }
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let image = node.dir.path().join("disk");
    let file = std::fs::File::create(&image).unwrap();
    file.set_len(32 << 20).unwrap();
    let device = run("losetup", &["--find", "--show"], &[image.as_os_str()]).await.unwrap();
    let set_capacity = |size: &str| {
        let spec = json!({"local": {"path": device}, "capacity": {"storage": size}});
        node.put("persistentvolumes", "", "pv", json!({"spec": spec}));
    };
    set_capacity("32Mi");
    let status = json!({"phase": "Bound", "capacity": {"storage": "32Mi"}});
    node.put(
        "persistentvolumeclaims",
        "default",
        "one",
        json!({"spec": {"volumeName": "pv"}, "status": status}),
    );
    let pod = pod_with_pvc("a", "one");
    let before = mount(&volumes, &pod).await;
    // A device that is mounted is released when it is unmounted.
    run("losetup", &["--detach", &device], &[]).await.unwrap();
    let before = before.unwrap();
    assert!(before.events.is_empty() && before.resync_at.is_some());
    let blocks = || rustix::fs::statvfs(&before.volumes["data"].path).unwrap().f_blocks;
    let small = blocks();
    file.set_len(64 << 20).unwrap();
    run("losetup", &["--set-capacity", &device], &[]).await.unwrap();
    set_capacity("64Mi");
    let event = mount(&volumes, &pod).await.unwrap().events.remove(0);
    let status = node.api.get("persistentvolumeclaims", "default", "one").unwrap()["status"].take();
    if event.reason == "FileSystemResizeSuccessful" {
        assert!(blocks() > small && status["capacity"]["storage"] == "64Mi", "{status}");
        assert!(mount(&volumes, &pod).await.unwrap().events.is_empty());
    } else {
        // Growing a mounted ext4 needs `CAP_SYS_RESOURCE`, which a container may lack.
        assert!(event.message.contains("Permission denied"), "{event:?}");
        assert!(
            status["conditions"][0]["type"] == "NodeResizeError" && status["capacity"]["storage"] == "32Mi"
        );
        assert_eq!(mount(&volumes, &pod).await.unwrap().events.len(), 1, "a failed expansion is retried");
    }
    volumes.unmount("uid-a").await.unwrap();
}

#[tokio::test]
async fn local_directory_takes_capacity_and_gid_from_its_pv() {
    let node = VolumeFixture::new();
    let path = node.dir.path().join("disk");
    std::fs::create_dir(&path).unwrap();
    let metadata = json!({"name": "pv", "namespace": "", "annotations": {"pv.beta.kubernetes.io/gid": "7"}});
    let spec = json!({"local": {"path": path}, "capacity": {"storage": "2Mi"}});
    node.api.put("persistentvolumes", json!({"metadata": metadata, "spec": spec}));
    let status = json!({"phase": "Bound", "capacity": {"storage": "1Mi"}});
    node.put(
        "persistentvolumeclaims",
        "default",
        "one",
        json!({"spec": {"volumeName": "pv"}, "status": status}),
    );

    let mounted = mount(&node.volumes(Vec::new()), &pod_with_pvc("a", "one")).await.unwrap();
    let claim = node.api.get("persistentvolumeclaims", "default", "one").unwrap();
    assert_eq!(claim["status"]["capacity"]["storage"], "2Mi");
    assert_eq!(mounted.gids, [7]);
    assert!(mounted.resync_at.is_some());
}

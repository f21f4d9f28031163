//! Tests of the directories of PersistentVolumes, also across an upgrade.

use std::{fs, os::unix::fs::symlink};

use test_support::require_root;

use super::{persistent::pod_with_pvc, *};
use crate::storage::volumes::{
    StoragePlugins, csi_volume_stats, measured_volume_paths, vol_data::CsiVolumeData,
};

fn pvc_volume(name: &str, claim: &str) -> Value {
    json!({"name": name, "persistentVolumeClaim": {"claimName": claim}})
}

/// Creates the PVC `disk` for a `local` directory that has one file.
fn local_claim(node: &VolumeFixture, options: &[&str]) -> PathBuf {
    let disk = node.dir.path().join("disk");
    fs::create_dir(&disk).unwrap();
    fs::write(disk.join("file"), "data").unwrap();
    node.claim("disk", json!({"local": {"path": disk}, "mountOptions": options}));
    disk
}

#[tokio::test]
async fn pvc_is_mounted_under_pv_name_and_reported_under_volume_name() {
    let node = VolumeFixture::new();
    let driver = node.driver();
    let dirs = PodDirs::new(&node.root(), "uid-p");
    let disk = local_claim(&node, &[]);
    node.csi_claim("one", "v1");
    let volumes = node.volumes(vec![driver.clone()]);
    let pod = pod("p", json!([pvc_volume("a", "one"), pvc_volume("b", "disk")]));
    for _ in 0..2 {
        let mounted = mount(&volumes, &pod).await.unwrap();
        assert_eq!(mounted.volumes["a"].path, dirs.volume("csi", "pv-one/mount"));
    }
    let local = dirs.volume("local-volume", "pv-disk");
    assert_eq!(fs::read_to_string(local.join("file")).unwrap(), "data");
    assert_eq!(measured_volume_paths(&dirs), [("b".to_owned(), local)]);
    assert_eq!(csi_volume_stats(&StoragePlugins::new(vec![driver]), &dirs).await[0].0, "a");
    volumes.unmount("uid-p").await.unwrap();
    assert!(!dirs.root().exists() && disk.join("file").exists());
}

#[tokio::test]
async fn pvc_volume_name_cannot_choose_the_directory() {
    let node = VolumeFixture::new();
    local_claim(&node, &[]);
    let claim = json!({"spec": {"volumeName": "pv-disk?/../../escaped"}, "status": {"phase": "Bound"}});
    node.put("persistentvolumeclaims", "default", "crafted", claim);
    mount(&node.volumes(Vec::new()), &pod_with_pvc("p", "crafted")).await.unwrap_err();
    assert!(!PodDirs::new(&node.root(), "uid-p").volumes().join("escaped").exists());
}

#[test]
fn volumes_never_share_a_directory() {
    let inline = json!({"name": "pv-two", "csi": {"driver": "fake.example"}});
    let pod =
        pod("p", json!([pvc_volume("a", "one"), pvc_volume("b", "one"), pvc_volume("c", "two"), inline]));
    let volumes = pod.spec.as_ref().unwrap().volumes.as_ref().unwrap();
    let names = [(0, "pv-one"), (1, "pv-one"), (2, "pv-two")]
        .map(|(index, pv)| crate::storage::volumes::dir_names::for_claim(&pod, &volumes[index], pv));
    assert_eq!(names, ["pv-one", "_b", "_c"]);
}

#[tokio::test]
async fn pod_of_earlier_release_keeps_its_paths_and_is_cleaned_up() {
    let node = VolumeFixture::new();
    let driver = node.driver();
    let dirs = PodDirs::new(&node.root(), "uid-p");
    let disk = local_claim(&node, &[]);
    node.csi_claim("one", "v1");
    CsiVolumeData::persistent("fake.example", "v1").write(&dirs.volume("csi", "a"), "").unwrap();
    fs::create_dir_all(dirs.volume("local-volume", "")).unwrap();
    symlink(&disk, dirs.volume("local-volume", "b")).unwrap();
    let volumes = node.volumes(vec![driver.clone()]);
    let mounted =
        mount(&volumes, &pod("p", json!([pvc_volume("a", "one"), pvc_volume("b", "disk")]))).await.unwrap();
    assert_eq!(
        (&mounted.volumes["a"].path, &mounted.volumes["b"].path),
        (&dirs.volume("csi", "a/mount"), &disk)
    );
    assert!(!dirs.volume("csi", "pv-one").exists() && !dirs.volume("local-volume", "pv-disk").exists());
    assert_eq!(measured_volume_paths(&dirs)[0].0, "b");
    fs::write(mounted.volumes["a"].path.join("file"), "data").unwrap();
    volumes.unmount("uid-p").await.unwrap();
    assert!(!dirs.root().exists() && driver.published().is_empty());
    assert!(disk.join("file").exists() && node.dir.path().join("volumes/v1/file").exists());
}

#[tokio::test]
async fn as_root_local_volume_is_a_mount_whose_data_survives_teardown() {
    if !require_root() {
        return;
    }
    for options in [&[][..], &["noexec"]] {
        let node = VolumeFixture::new();
        let disk = local_claim(&node, options);
        let dirs = PodDirs::new(&node.root(), "uid-p");
        mount(&node.volumes(Vec::new()), &pod_with_pvc("p", "disk")).await.unwrap();
        let dir = dirs.volume("local-volume", "pv-disk");
        assert!(crate::storage::volumes::filesystem::is_mounted(&dir).await.unwrap());
        // The next kubelet knows nothing about the pod or its PVs.
        node.volumes(Vec::new()).unmount("uid-p").await.unwrap();
        assert!(!dirs.root().exists() && disk.join("file").exists());
    }
}

#[tokio::test]
async fn selinux_relabel_is_set_only_for_volumes_that_the_kubelet_manages() {
    let node = VolumeFixture::new();
    let disk = local_claim(&node, &[]);
    let read_only = json!({"name": "ro", "persistentVolumeClaim": {"claimName": "disk", "readOnly": true}});
    let empty = json!({"name": "empty", "emptyDir": {}});
    let host = json!({"name": "host", "hostPath": {"path": disk}});
    let pod = pod("p", json!([empty, host, pvc_volume("rw", "disk"), read_only]));
    let mounted = mount(&node.volumes(Vec::new()), &pod).await.unwrap();
    let requested = ["empty", "host", "rw", "ro"].map(|name| json!({"name": name, "mountPath": name}));
    let mounts = resolve_mounts(&node, &pod, &mounted, json!(requested)).unwrap();
    let relabelled =
        mounts.iter().filter(|mount| mount.selinux_relabel).map(|mount| mount.container_path.clone());
    assert_eq!(
        Vec::from_iter(relabelled),
        ["/empty", "/rw", "/etc/hosts", "/dev/termination-log"].map(PathBuf::from)
    );
}

//! Tests of `fsGroup`.

use std::{
    cell::Cell,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
    time::Duration,
};

use super::{swap::SymlinkRacer, *};
use crate::storage::volumes::fs_group::{FsGroup, warn_while_slow};

/// Returns a group that this process is allowed to chown files to.
fn test_gid() -> u32 {
    if rustix::process::geteuid().is_root() { 4321 } else { rustix::process::getegid().as_raw() }
}

fn with_fs_group(mut pod: Pod, policy: &str) -> Pod {
    let security = json!({"fsGroup": test_gid(), "fsGroupChangePolicy": policy});
    pod.spec.as_mut().unwrap().security_context = serde_json::from_value(security).unwrap();
    pod
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Returns a file's group and mode, without following symlinks.
fn gid_and_mode(path: &Path) -> (u32, u32) {
    let meta = fs::symlink_metadata(path).unwrap();
    (meta.gid(), meta.mode() & 0o7777)
}

#[tokio::test]
async fn security_fs_group_is_applied_only_before_containers_start() {
    let node = VolumeFixture::new();
    let disk = node.dir.path().join("disk");
    fs::create_dir(&disk).unwrap();
    fs::write(disk.join("key"), "").unwrap();
    chmod(&disk.join("key"), 0o600);
    node.claim("local", json!({"local": {"path": disk}}));
    node.csi_claim("driver", "v1");
    node.put("configmaps", "default", "settings", json!({"data": {"a": "1"}}));
    let claim = |name: &str| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    let pod = with_fs_group(
        pod(
            "p",
            json!([
                {"name": "e", "emptyDir": {}},
                {"name": "m", "emptyDir": {"medium": "Memory"}},
                {"name": "s", "configMap": {"name": "settings", "defaultMode": 0o400}},
                claim("local"),
                claim("driver"),
            ]),
        ),
        "Always",
    );
    let volumes = node.volumes(vec![node.driver()]);
    let mounted = mount(&volumes, &pod).await.unwrap();
    let at = |name: &str| mounted.volumes[name].path.canonicalize().unwrap();
    for name in ["e", "m", "local", "driver"] {
        let (owner, mode) = gid_and_mode(&at(name));
        assert_eq!((owner, mode & 0o2770), (test_gid(), 0o2770), "{name}");
    }
    assert_eq!(gid_and_mode(&disk.join("key")), (test_gid(), 0o660));
    assert_eq!(gid_and_mode(&at("s").join("..data/a").canonicalize().unwrap()), (test_gid(), 0o440));
    resolve_mounts(&node, &pod, &mounted, json!([])).unwrap();
    for name in ["e", "m", "local", "driver"] {
        chmod(&at(name), 0o700);
    }
    chmod(&disk.join("key"), 0o600);
    node.put("configmaps", "default", "settings", json!({"data": {"a": "2"}}));
    // Mount again after the ConfigMap changed, with both the same and a restarted kubelet.
    for volumes in [volumes, node.volumes(vec![node.driver()])] {
        mount(&volumes, &pod).await.unwrap();
        for name in ["e", "m", "local", "driver"] {
            assert_eq!(gid_and_mode(&at(name)).1, 0o700, "{name}: a container's own change stays");
        }
        assert_eq!(gid_and_mode(&disk.join("key")).1, 0o600);
        let file = at("s").join("..data/a").canonicalize().unwrap();
        assert_eq!(
            (gid_and_mode(&file), fs::read_to_string(&file).unwrap().as_str()),
            ((test_gid(), 0o440), "2")
        );
    }
    node.volumes(vec![node.driver()]).unmount("uid-p").await.unwrap();
    assert!(disk.join("key").exists(), "the volume outlives the pod");
}

#[test]
fn security_fs_group_does_not_follow_swapped_symlink() {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("volume");
    let host = dir.path().join("host");
    for subdir in [&volume.join("in"), &host] {
        fs::create_dir_all(subdir).unwrap();
        for name in ["a", "b", "c"] {
            fs::write(subdir.join(name), "").unwrap();
            chmod(&subdir.join(name), 0o600);
        }
    }
    chmod(&host, 0o700);
    let before = gid_and_mode(&host);
    symlink(&host, volume.join("link")).unwrap();
    let group = FsGroup { id: test_gid(), on_root_mismatch: false };
    {
        let _swap = SymlinkRacer::start(volume.join("in"), volume.join("link"));
        (0..2000).for_each(|_| group.apply(&volume).unwrap());
    }
    group.apply(&volume).unwrap();
    assert_eq!(gid_and_mode(&host), before);
    assert!(["a", "b", "c"].iter().all(|name| gid_and_mode(&host.join(name)).1 == 0o600));
}

#[test]
fn fs_group_change_policy_skips_volume_with_matching_root() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    let apply = |on_root_mismatch| {
        chmod(&file, 0o600);
        FsGroup { id: test_gid(), on_root_mismatch }.apply(dir.path()).unwrap();
        gid_and_mode(&file).1
    };
    assert_eq!(apply(true), 0o660, "it was not the group's");
    assert_eq!(gid_and_mode(dir.path()).1 & 0o2770, 0o2770);
    assert_eq!(apply(true), 0o600);
    assert_eq!(apply(false), 0o660);
}

#[tokio::test]
async fn fs_group_is_not_reapplied_to_local_volume_in_use() {
    let node = VolumeFixture::new();
    let disk = node.dir.path().join("disk");
    fs::create_dir(&disk).unwrap();
    node.claim("local", json!({"local": {"path": disk}}));
    let volumes = node.volumes(Vec::new());
    let claiming = |name: &str| {
        let claim = json!([{"name": "d", "persistentVolumeClaim": {"claimName": "local"}}]);
        with_fs_group(pod(name, claim), "Always")
    };
    mount(&volumes, &claiming("a")).await.unwrap();
    chmod(&disk, 0o700);
    mount(&volumes, &claiming("b")).await.unwrap();
    assert_eq!(gid_and_mode(&disk).1, 0o700, "the other pod uses it");
    volumes.unmount("uid-a").await.unwrap();
    volumes.unmount("uid-b").await.unwrap();
    mount(&volumes, &claiming("c")).await.unwrap();
    assert_eq!(gid_and_mode(&disk).1, 0o2770);
    volumes.unmount("uid-c").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn slow_fs_group_change_warns_periodically() {
    for (seconds, expected) in [(29, 0), (31, 1), (89, 1), (91, 2)] {
        let warnings = Cell::new(0);
        let change = tokio::time::sleep(Duration::from_secs(seconds));

        warn_while_slow("data", change, |_| warnings.set(warnings.get() + 1)).await;

        assert_eq!(warnings.get(), expected, "{seconds} s");
    }
}

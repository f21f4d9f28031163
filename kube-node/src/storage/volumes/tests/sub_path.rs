//! Tests of container volume mounts: `subPath`, read-only mounts and nested mount points.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
};

use kube_node_host::safe_dir::SafeDir;

use super::{swap::SymlinkRacer, *};
use crate::storage::volumes::subpath;

/// Mounts a pod that has one emptyDir, named `e`.
async fn with_empty_dir(node: &VolumeFixture) -> (VolumeManager, Pod, MountedVolumes) {
    let volumes = node.volumes(Vec::new());
    let pod = pod("p", json!([{"name": "e", "emptyDir": {}}]));
    let mounted = mount(&volumes, &pod).await.unwrap();
    (volumes, pod, mounted)
}

#[tokio::test]
async fn kubelet_written_volumes_are_always_mounted_read_only() {
    let node = VolumeFixture::new();
    node.put("configmaps", "default", "settings", json!({"data": {"a": "1"}}));
    node.put("secrets", "default", "key", json!({"data": {"a": "MQ=="}}));
    let downward_api = json!({"items": [{"path": "a", "fieldRef": {"fieldPath": "metadata.name"}}]});
    let pod = pod(
        "p",
        json!([
            {"name": "configmap", "configMap": {"name": "settings"}},
            {"name": "secret", "secret": {"secretName": "key"}},
            {"name": "about", "downwardAPI": downward_api},
            {"name": "all", "projected": {"sources": [{"configMap": {"name": "settings"}}]}},
            {"name": "own", "emptyDir": {}},
        ]),
    );
    let volumes = node.volumes(Vec::new());
    let mounted = mount(&volumes, &pod).await.unwrap();
    for name in ["configmap", "secret", "about", "all", "own"] {
        let mounts = json!([
            {"name": name, "mountPath": "/a", "readOnly": false},
            {"name": name, "mountPath": "/b", "subPath": "a"},
            {"name": name, "mountPath": "/c", "subPathExpr": "$(FILE)"},
        ]);
        let mounts = resolve_mounts(&node, &pod, &mounted, mounts).unwrap();
        let read_only: Vec<bool> = mounts.iter().take(3).map(|mount| mount.read_only).collect();
        assert_eq!(read_only, [name != "own"; 3], "{name}");
        assert_eq!(mounts[1].host_path.is_file(), name != "own", "{name}: the file itself");
    }
    volumes.unmount("uid-p").await.unwrap();
}

#[tokio::test]
async fn nested_mount_points_are_created_in_read_only_volume() {
    let node = VolumeFixture::new();
    node.put("configmaps", "default", "settings", json!({"data": {"a": "1"}}));
    let volume = json!([{"name": "v", "configMap": {"name": "settings"}}, {"name": "e", "emptyDir": {}}]);
    let volumes = node.volumes(Vec::new());
    let pod = pod("p", volume);
    let mounted = mount(&volumes, &pod).await.unwrap();
    let mounts = json!([
        {"name": "v", "mountPath": "/etc"},
        {"name": "e", "mountPath": "/etc/in/ner"},
        {"name": "e", "mountPath": "/etc/in/ner/most"},
        {"name": "v", "mountPath": "/etc/file", "subPath": "a"},
    ]);
    resolve_mounts(&node, &pod, &mounted, mounts).unwrap();
    let at = |name: &str| mounted.volumes["v"].path.join(name);
    assert!(at("in/ner").is_dir() && !at("in/ner/most").exists());
    assert!(["file", "hosts", "hostname", "resolv.conf"].iter().all(|name| at(name).is_file()));
    node.put("configmaps", "default", "settings", json!({"data": {"b": "2", "in": "3"}}));
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert_eq!((read(&mounted, "v", "b").as_deref(), read(&mounted, "v", "a")), (Some("2"), None));
    assert!(at("in/ner").is_dir() && at("file").is_file(), "what is mounted there stays");
    volumes.unmount("uid-p").await.unwrap();
}

#[tokio::test]
async fn sub_path_directory_inherits_volume_mode_and_owner() {
    let node = VolumeFixture::new();
    let (volumes, pod, mounted) = with_empty_dir(&node).await;
    let volume = &mounted.volumes["e"].path;
    fs::create_dir(volume.join("there")).unwrap();
    fs::set_permissions(volume.join("there"), fs::Permissions::from_mode(0o750)).unwrap();
    if test_support::require_root() {
        std::os::unix::fs::chown(volume, Some(1001), Some(1002)).unwrap();
    }
    let root = fs::metadata(volume).unwrap();
    let mounts = json!([
        {"name": "e", "mountPath": "/a", "subPath": "tmp-dir"},
        {"name": "e", "mountPath": "/b", "subPathExpr": "there/$(FILE)/more"},
    ]);
    resolve_mounts(&node, &pod, &mounted, mounts).unwrap();
    for path in ["tmp-dir", "there/a", "there/a/more"] {
        let created = fs::metadata(volume.join(path)).unwrap();
        assert_eq!(
            (created.mode(), created.uid(), created.gid()),
            (root.mode(), root.uid(), root.gid()),
            "{path}"
        );
    }
    assert_eq!(fs::metadata(volume.join("there")).unwrap().mode() & 0o777, 0o750, "it was there");
    volumes.unmount("uid-p").await.unwrap();
}

#[tokio::test]
async fn invalid_sub_path_fails_with_upstream_message() {
    let node = VolumeFixture::new();
    let (volumes, pod, mounted) = with_empty_dir(&node).await;
    let volume = &mounted.volumes["e"].path;
    let host = node.dir.path().join("host");
    fs::create_dir(&host).unwrap();
    fs::write(host.join("file"), "").unwrap();
    symlink(&host, volume.join("out")).unwrap();
    symlink("../../../../..", volume.join("up")).unwrap();
    symlink("nowhere", volume.join("dangling")).unwrap();
    let prepare = "failed to prepare subPath for volumeMount \"e\" of container \"c\"";
    let create = "failed to create subPath directory for volumeMount \"e\" of container \"c\"";
    for (field, path, expected) in [
        ("subPath", "/no/such", "error SubPath `/no/such` must not be an absolute path"),
        ("subPath", "a/../b", "unable to provision SubPath `a/../b`: must not contain '..'"),
        ("subPath", "out", prepare),
        ("subPath", "out/file", prepare),
        ("subPath", "up", prepare),
        ("subPath", "dangling", create),
        ("subPathExpr", "$(FILE)/$(NONE)/$(EMPTY)", "missing value for EMPTY, NONE"),
    ] {
        let mounts = json!([{"name": "e", "mountPath": "/a", field: path}]);
        let error = resolve_mounts(&node, &pod, &mounted, mounts).unwrap_err();
        assert_eq!(error.to_string(), expected, "{path}");
    }
    volumes.unmount("uid-p").await.unwrap();
}

#[test]
fn security_sub_path_never_escapes_during_symlink_race() {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("volume");
    let host = dir.path().join("host");
    for subdir in [&volume.join("in/part"), &host.join("part")] {
        fs::create_dir_all(subdir).unwrap();
    }
    symlink(&host, volume.join("link")).unwrap();
    let root = SafeDir::open(&volume).unwrap();
    let outside = fs::metadata(host.join("part")).unwrap().ino();
    let _swap = SymlinkRacer::start(volume.join("in"), volume.join("link"));
    for number in 0..5000 {
        let found = subpath::find(&root, Path::new("in/part"));
        let new = format!("in/new-{number}");
        let inode = found.ok().flatten().map(|found| rustix::fs::fstat(&found).unwrap().st_ino);
        assert_ne!(inode, Some(outside));
        // A failure to create the `subPath` is fine too: it means that the swapped directory was a symlink at
        // that moment.
        let _ = subpath::create_dirs(&root, Path::new(&new));
    }
    assert_eq!(fs::read_dir(&host).unwrap().count(), 1, "nothing is made outside");
}

/// The container runtime resolves a mount's source path again after the kubelet has checked it, so a symlink
/// swap in between must have no effect.
#[tokio::test]
async fn security_sub_path_bind_mount_ignores_later_symlink_swap() {
    if !test_support::require_root() {
        return;
    }
    let node = VolumeFixture::new();
    let (volumes, pod, mounted) = with_empty_dir(&node).await;
    let volume = &mounted.volumes["e"].path;
    let host = node.dir.path().join("host");
    fs::create_dir(&host).unwrap();
    fs::write(host.join("secret"), "").unwrap();
    let mounts = || {
        resolve_mounts(&node, &pod, &mounted, json!([{"name": "e", "mountPath": "/a", "subPath": "part"}]))
    };
    let found = mounts().unwrap()[0].host_path.clone();
    fs::write(volume.join("part/own"), "").unwrap();
    fs::rename(volume.join("part"), volume.join("moved")).unwrap();
    symlink(&host, volume.join("part")).unwrap();
    assert!(found.join("own").exists() && !found.join("secret").exists());
    mounts().unwrap_err();
    fs::remove_file(volume.join("part")).unwrap();
    let again = mounts().unwrap()[0].host_path.clone();
    assert!(again == found && !found.join("own").exists(), "the next start gets what is there then");
    volumes.unmount("uid-p").await.unwrap();
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!table.contains(found.to_str().unwrap()) && !found.exists());
    assert!(host.join("secret").exists());
}

#[tokio::test]
async fn sub_path_follows_absolute_symlink_into_the_volume() {
    let node = VolumeFixture::new();
    let (volumes, pod, mounted) = with_empty_dir(&node).await;
    let volume = &mounted.volumes["e"].path;
    fs::write(volume.join("file"), "").unwrap();
    symlink(volume, volume.join("link")).unwrap();

    for (sub, target) in [("link", "."), ("link/file", "file"), ("link/new/dir", "new/dir")] {
        let mounts = json!([{"name": "e", "mountPath": "/a", "subPath": sub}]);
        let mounts = resolve_mounts(&node, &pod, &mounted, mounts).unwrap();
        let inode = |path: &Path| fs::metadata(path).unwrap().ino();
        assert_eq!(inode(&mounts[0].host_path), inode(&volume.join(target)), "{sub}");
    }
    volumes.unmount("uid-p").await.unwrap();
}

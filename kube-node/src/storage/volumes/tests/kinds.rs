//! Tests of the volume types that the kubelet sets up without a driver.

use std::{os::unix::fs::PermissionsExt, time::Duration};

use k8s_openapi::{api::core::v1::EmptyDirVolumeSource, apimachinery::pkg::api::resource::Quantity};

use super::*;
use crate::storage::volumes::{local, memory::EmptyDirMedium};

fn mode(mounted: &MountedVolumes, volume: &str, file: &str) -> u32 {
    std::fs::metadata(mounted.volumes[volume].path.join(file)).unwrap().permissions().mode() & 0o7777
}

#[tokio::test]
async fn configmap_secret_and_downward_api_volumes_track_their_sources() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    node.put("configmaps", "default", "settings", json!({"data": {"a": "1", "b": "2"}}));
    node.put("secrets", "default", "key", json!({"data": {"k": "aHVzaA=="}}));
    let pod = pod(
        "p",
        json!([
            {"name": "all", "configMap": {"name": "settings"}},
            {"name": "some", "configMap": {"name": "settings", "items": [{"key": "a", "path": "in/x", "mode": 0o600}]}},
            {"name": "secret", "secret": {"secretName": "key", "defaultMode": 0o400}},
            {"name": "about", "downwardAPI": {"items": [{"path": "app", "fieldRef": {"fieldPath": "metadata.labels['app']"}}]}},
            {"name": "maybe", "configMap": {"name": "none", "optional": true}},
        ]),
    );
    let mounted = mount(&volumes, &pod).await.unwrap();
    let expected_path = node.root().join("pods/uid-p/volumes/kubernetes.io~configmap/all");
    assert_eq!(mounted.volumes["all"].path, expected_path, "where upstream has it");
    assert_eq!(read(&mounted, "all", "b").as_deref(), Some("2"));
    assert_eq!(read(&mounted, "some", "in/x").as_deref(), Some("1"));
    assert_eq!((mode(&mounted, "some", "in/x"), mode(&mounted, "secret", "k")), (0o600, 0o400));
    assert_eq!(read(&mounted, "some", "b"), None);
    assert_eq!(read(&mounted, "secret", "k").as_deref(), Some("hush"));
    assert_eq!(read(&mounted, "about", "app").as_deref(), Some("p"));
    node.put("configmaps", "default", "settings", json!({"data": {"a": "3"}}));
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert_eq!((read(&mounted, "all", "a").as_deref(), read(&mounted, "all", "b")), (Some("3"), None));
    assert!(node.root().join("pods/uid-p").exists());
    volumes.unmount("uid-p").await.unwrap();
    assert!(!node.root().join("pods/uid-p").exists());
    volumes.unmount("uid-p").await.expect("again");
}

#[tokio::test(start_paused = true)]
async fn service_account_token_is_renewed_before_expiry() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let source = json!({"serviceAccountToken": {"path": "token", "expirationSeconds": 1000}});
    let pod = pod("p", json!([{"name": "api", "projected": {"sources": [source]}}]));
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert_eq!(mounted.resync_at, Some(node.clock.now() + jiff::SignedDuration::from_secs(800)));
    assert_eq!(read(&mounted, "api", "token").as_deref(), Some("token-1"));
    tokio::time::advance(Duration::from_secs(799)).await;
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert_eq!(read(&mounted, "api", "token").as_deref(), Some("token-1"));
    tokio::time::advance(Duration::from_secs(1)).await;
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert_eq!(read(&mounted, "api", "token").as_deref(), Some("token-2"));
    volumes.unmount("uid-p").await.unwrap();
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert_eq!(read(&mounted, "api", "token").as_deref(), Some("token-3"), "a pod that is gone has no token");
    volumes.unmount("uid-p").await.unwrap();
}

#[tokio::test]
async fn mount_error_names_volume_and_missing_source() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    node.put("configmaps", "default", "settings", json!({"data": {}}));
    let key = json!({"name": "settings", "items": [{"key": "x", "path": "x"}]});
    for (volume, expected) in [
        (json!({"configMap": {"name": "none"}}), "configmap \"none\" not found"),
        (
            json!({"projected": {"sources": [{"secret": {"name": "x"}}, {"configMap": {"name": "y"}}]}}),
            r#"[secret "x" not found, configmap "y" not found]"#,
        ),
        (json!({"secret": {"secretName": "none"}}), "secret \"none\" not found"),
        (json!({"configMap": key}), "configmap references non-existent config key: x"),
        (json!({"fc": {"wwids": ["x"]}}), "this kind of volume is not supported"),
        (json!({"persistentVolumeClaim": {"claimName": "none"}}), "NotFound"),
    ] {
        let mut volume = volume;
        volume["name"] = "v".into();
        let error = mount(&volumes, &pod("p", json!([volume]))).await.unwrap_err().to_string();
        assert!(error.starts_with("MountVolume.SetUp failed for volume \"v\" : "), "{error}");
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn empty_dir_keeps_contents_until_pod_is_removed() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let pod = pod("p", json!([{"name": "e", "emptyDir": {}}]));
    let mounted = mount(&volumes, &pod).await.unwrap();
    let path = &mounted.volumes["e"].path;
    assert_eq!(mode(&mounted, "e", "."), 0o777);
    std::fs::write(path.join("f"), "kept").unwrap();
    let mounted = mount(&volumes, &pod).await.unwrap();
    assert_eq!(read(&mounted, "e", "f").as_deref(), Some("kept"));
    volumes.unmount("uid-p").await.unwrap();
    assert!(!path.exists());
}

/// A token file is private to the pod's user or `fsGroup`, if the pod has one.
#[tokio::test]
async fn service_account_token_mode_follows_run_as_user_and_fs_group() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let source = json!({"serviceAccountToken": {"path": "token"}});
    let user = rustix::process::geteuid().as_raw();
    for (security, expected) in [
        (json!({}), 0o644),
        (json!({"runAsUser": user}), 0o600),
        (json!({"fsGroup": rustix::process::getegid().as_raw()}), 0o640),
    ] {
        let mut pod = pod("p", json!([{"name": "api", "projected": {"sources": [source]}}]));
        pod.spec.as_mut().unwrap().security_context = serde_json::from_value(security.clone()).unwrap();
        let mounted = mount(&volumes, &pod).await.unwrap();
        assert_eq!(mode(&mounted, "api", "token"), expected, "{security}");
        volumes.unmount("uid-p").await.unwrap();
    }
}

#[test]
fn empty_dir_memory_size_is_smallest_limit() {
    let fields = DownwardApiContext {
        allocatable: [("memory".to_owned(), Quantity("1Gi".to_owned()))].into(),
        ..DownwardApiContext::default()
    };
    let mut pod = pod("p", json!([]));
    let mut check = |limit: &str, resources: Value, expected: Result<Option<EmptyDirMedium>, &str>| {
        pod.spec.as_mut().unwrap().containers[0].resources = serde_json::from_value(resources).unwrap();
        let source: EmptyDirVolumeSource = serde_json::from_str(limit).unwrap();
        let found = local::empty_dir_medium(&source, &pod, &fields).map_err(|error| error.to_string());
        assert_eq!(
            found.as_ref().map_err(String::as_str),
            expected.as_ref().map_err(|text| *text),
            "{limit}"
        );
    };
    let memory = |size: i64| Ok(Some(EmptyDirMedium::Memory(Some(size))));
    let requests = |names: &[&str]| {
        let amounts: serde_json::Map<_, _> =
            names.iter().map(|name| ((*name).to_owned(), "4Mi".into())).collect();
        json!({"requests": amounts})
    };
    check("{}", json!({}), Ok(None));
    check(r#"{"medium": "Memory"}"#, json!({}), memory((1 << 30) / 3));
    check(r#"{"medium": "Memory", "sizeLimit": "1Gi"}"#, json!({}), memory((1 << 30) / 3));
    check(r#"{"medium": "Memory"}"#, json!({"limits": {"memory": "900Mi"}}), memory(900 << 20));
    check(r#"{"medium": "Memory", "sizeLimit": "1Mi"}"#, json!({}), memory(1 << 20));
    check(
        r#"{"medium": "Memory", "sizeLimit": "1Mi"}"#,
        json!({"limits": {"memory": "1Ki"}}),
        memory(1 << 10),
    );
    check(r#"{"medium": "Floppy"}"#, json!({}), Err("unknown storage medium \"Floppy\""));
    let both = requests(&["hugepages-2Mi", "hugepages-1Gi"]);
    let huge = |size: &str| Ok(Some(EmptyDirMedium::HugePages(size.to_owned())));
    check(r#"{"medium": "HugePages"}"#, requests(&["hugepages-2Mi"]), huge("2Mi"));
    check(r#"{"medium": "HugePages-1Gi"}"#, both.clone(), huge("1Gi"));
    let many = "medium: HugePages can't be used if container requests multiple huge page sizes";
    check(r#"{"medium": "HugePages"}"#, both, Err(many));
    let none =
        "medium HugePages-2Mi: hugePages storage requested, but there is no resource request for huge pages";
    check(r#"{"medium": "HugePages-2Mi"}"#, json!({}), Err(none));
}

#[tokio::test]
async fn empty_dir_tmpfs_is_mounted_once_and_unmounted() {
    if !test_support::require_root() {
        return;
    }
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let pod = pod("p", json!([{"name": "m", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]));
    let mounted = mount(&volumes, &pod).await.unwrap();
    let path = &mounted.volumes["m"].path;
    let size = rustix::fs::statvfs(path).unwrap();
    assert_eq!(size.f_blocks * size.f_frsize, 1 << 20);
    mount(&volumes, &pod).await.expect("again");
    let table = || std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert_eq!(table().matches(path.to_str().unwrap()).count(), 1, "once");
    volumes.unmount("uid-p").await.unwrap();
    assert_eq!(table().matches(path.to_str().unwrap()).count(), 0);
}

#[tokio::test]
async fn host_path_types_are_checked_or_created() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let host_dir = node.dir.path().join("host");
    let at = |name: &str, kind: &str| json!([{"name": "h", "hostPath": {"path": host_dir.join(name), "type": kind}}]);
    for (name, kind, good) in [
        ("dir", "Directory", false),
        ("dir", "DirectoryOrCreate", true),
        ("dir", "Directory", true),
        ("dir", "File", false),
        ("dir/f", "File", false),
        ("dir/f", "FileOrCreate", true),
        ("dir/f", "File", true),
        ("dir/f", "Socket", false),
        ("dir/f", "CharDevice", false),
        ("dir/f", "BlockDevice", false),
        ("none", "", true),
        ("none", "Directory", true),
        ("none", "Floppy", false),
        ("none/../dir", "", false),
    ] {
        let found = mount(&volumes, &pod("p", at(name, kind))).await;
        assert_eq!(found.is_ok(), good, "{name} as {kind}: {found:?}");
        if let Ok(mounted) = found {
            assert_eq!(mounted.volumes["h"].path, host_dir.join(name));
        }
    }
    volumes.unmount("uid-p").await.unwrap();
    assert!(host_dir.join("dir/f").exists(), "what is the host's stays");
}

#[tokio::test]
async fn memory_empty_dir_is_nosuid_and_nodev() {
    use rustix::fs::{StatVfsMountFlags, statvfs};

    if !test_support::require_root() {
        return;
    }
    let node = VolumeFixture::new();
    let pod = pod("p", json!([{"name": "e", "emptyDir": {"medium": "Memory"}}]));
    let mounted = mount(&node.volumes(Vec::new()), &pod).await.unwrap();

    let flags = statvfs(&mounted.volumes["e"].path).unwrap().f_flag;
    assert!(flags.contains(StatVfsMountFlags::NOSUID | StatVfsMountFlags::NODEV));
}

#[tokio::test]
async fn as_root_secret_tmpfs_has_size_of_pod_memory_limit() {
    if !test_support::require_root() {
        return;
    }

    let node = VolumeFixture::new();
    let mut pod = pod("p", json!([{"name": "s", "secret": {"secretName": "s", "optional": true}}]));
    let resources = json!({"limits": {"memory": "64Mi"}});
    pod.spec.as_mut().unwrap().containers[0].resources = serde_json::from_value(resources).unwrap();

    let mounted = mount(&node.volumes(Vec::new()), &pod).await.unwrap();

    let stats = rustix::fs::statvfs(&mounted.volumes["s"].path).unwrap();
    assert_eq!(stats.f_blocks * stats.f_frsize, 64 << 20);
}

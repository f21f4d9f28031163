//! Tests of volume files that come from API objects, including volumes that containers of an earlier kubelet
//! tampered with.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    time::Duration,
};

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use super::*;
use crate::storage::volumes::atomic_writer::{FileProjection, VolumePayload, write};

fn payload(files: &[(&str, &str)]) -> VolumePayload {
    let file = |data: &str| FileProjection { data: data.as_bytes().to_vec(), mode: 0o644, owner: None };
    files.iter().map(|(path, data)| (PathBuf::from(path), file(data))).collect()
}

#[test]
fn atomic_writer_replaces_all_files_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let volume = dir.path();
    let at = |s| jiff::Timestamp::from_second(s).expect("in range");
    let read = |name: &str| fs::read_to_string(volume.join(name)).ok();
    assert!(write(volume, &payload(&[("a", "1"), ("d/b", "2")]), None, at(1)).expect("written"));
    assert_eq!((read("a").as_deref(), read("d/b").as_deref()), (Some("1"), Some("2")));
    let first = fs::read_link(volume.join("..data")).unwrap();
    assert!(
        !write(volume, &payload(&[("a", "1"), ("d/b", "2")]), None, at(2)).expect("compared"),
        "nothing changed"
    );
    assert!(write(volume, &payload(&[("a", "3")]), None, at(1)).expect("written"));
    assert_eq!((read("a").as_deref(), read("d/b")), (Some("3"), None));
    assert_ne!(
        fs::read_link(volume.join("..data")).unwrap(),
        first,
        "another directory, though the time is the same"
    );
    assert_eq!(
        entry_names(volume),
        ["..1970_01_01_00_00_01.000000000_1", "..data", "a"],
        "the old files are removed"
    );
    for bad in ["../x", "/x", "..x", ""] {
        assert!(write(volume, &payload(&[(bad, "")]), None, at(4)).is_err(), "{bad:?}");
    }
    assert!(write(volume, &payload(&[]), None, at(5)).expect("emptied"));
    assert_eq!(entry_names(volume), ["..1970_01_01_00_00_05.000000000", "..data"]);
}

fn entry_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = entries.collect();
    names.sort();
    names
}

/// A way in which a container tampers with a volume, given the volume's path and a host directory.
type VolumeTamperFn = fn(&Path, &Path);

fn remove_existing(path: PathBuf) -> PathBuf {
    match fs::symlink_metadata(&path) {
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(&path).unwrap(),
        Ok(_) => fs::remove_file(&path).unwrap(),
        Err(_) => {}
    }
    path
}

fn create_special_file(path: &Path, kind: FileType, device: u64) {
    mknodat(CWD, remove_existing(path.to_owned()), kind, Mode::from_raw_mode(0o666), device).unwrap();
}

const TAMPERINGS: [(&str, VolumeTamperFn); 9] = [
    ("..data leads to a host folder", |volume, host| {
        symlink(host, remove_existing(volume.join("..data"))).unwrap()
    }),
    ("..data leads up", |volume, _| {
        symlink("../../../../../../host", remove_existing(volume.join("..data"))).unwrap()
    }),
    ("..data is the volume", |volume, _| symlink(".", remove_existing(volume.join("..data"))).unwrap()),
    ("..data is a folder", |volume, host| {
        fs::create_dir(remove_existing(volume.join("..data"))).unwrap();
        symlink(host, volume.join("..data/host")).unwrap();
    }),
    ("..data is a pipe", |volume, _| create_special_file(&volume.join("..data"), FileType::Fifo, 0)),
    ("the next link is a folder", |volume, host| {
        fs::create_dir(volume.join("..data_tmp")).unwrap();
        symlink(host, volume.join("..data_tmp/host")).unwrap();
    }),
    ("a file is a pipe", |volume, _| create_special_file(&volume.join("..data/a"), FileType::Fifo, 0)),
    ("a file is a device without end", |volume, _| {
        if test_support::require_root() {
            create_special_file(&volume.join("..data/a"), FileType::CharacterDevice, makedev(1, 5));
        }
    }),
    ("the next files are the host's already", |volume, host| {
        symlink(host.join("file"), remove_existing(volume.join("..data/a"))).unwrap();
        symlink(host, remove_existing(volume.join("..data/in"))).unwrap();
    }),
];

#[tokio::test]
async fn security_volume_update_distrusts_files_left_by_containers() {
    for (name, tamper) in TAMPERINGS {
        let node = VolumeFixture::new();
        let volumes = node.volumes(Vec::new());
        let host = node.dir.path().join("host");
        fs::create_dir(&host).unwrap();
        fs::write(host.join("file"), "2").unwrap();
        let items = json!([{"key": "a", "path": "a"}, {"key": "a", "path": "in/file"}]);
        let pod = pod("p", json!([{"name": "v", "configMap": {"name": "settings", "items": items}}]));
        node.put("configmaps", "default", "settings", json!({"data": {"a": "1"}}));
        let mounted = mount(&volumes, &pod).await.unwrap();
        tamper(&mounted.volumes["v"].path, &host);
        for content in ["2", "3"] {
            node.put("configmaps", "default", "settings", json!({"data": {"a": content}}));
            let mounting = tokio::time::timeout(Duration::from_secs(60), mount(&volumes, &pod)).await;
            let mounted = mounting.unwrap_or_else(|_| panic!("{name}: the agent waits")).unwrap();
            for file in ["a", "in/file"] {
                assert_eq!(read(&mounted, "v", file).as_deref(), Some(content), "{name}: {file}");
                let resolved = fs::canonicalize(mounted.volumes["v"].path.join(file)).unwrap();
                assert!(resolved.starts_with(node.root()), "{name}: {}", resolved.display());
            }
        }
        volumes.unmount("uid-p").await.unwrap();
        assert_eq!(
            (entry_names(&host), fs::read_to_string(host.join("file")).unwrap()),
            (vec!["file".into()], "2".into()),
            "{name}"
        );
    }
}

#[tokio::test]
async fn security_pod_directories_are_hidden_from_other_users() {
    let node = VolumeFixture::new();
    fs::create_dir_all(node.root().join("pods")).unwrap();
    let mode = |path: &str| fs::metadata(node.root().join(path)).unwrap().permissions().mode() & 0o7777;
    assert_ne!(mode("") & 0o077, 0, "it has been open");
    let volumes = node.volumes(Vec::new());
    mount(&volumes, &pod("p", json!([{"name": "e", "emptyDir": {}}]))).await.unwrap();
    assert_eq!((mode(""), mode("pods")), (0o700, 0o700));
    for path in ["pods/uid-p", "pods/uid-p/volumes", "pods/uid-p/volumes/kubernetes.io~empty-dir"] {
        assert_eq!(mode(path) & 0o007, 0, "{path}");
    }
    volumes.unmount("uid-p").await.unwrap();
}

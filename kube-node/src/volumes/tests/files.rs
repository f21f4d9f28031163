//! Files whose content comes from objects, and what containers of an earlier kubelet may have made of them.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    time::Duration,
};

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use super::*;
use crate::volumes::atomic::{File, Payload, write};

fn payload(files: &[(&str, &str)]) -> Payload {
    let file = |data: &str| File { data: data.as_bytes().to_vec(), mode: 0o644, owner: None };
    files.iter().map(|(path, data)| (PathBuf::from(path), file(data))).collect()
}

#[test]
fn files_are_replaced_all_at_once() {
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
        names(volume),
        ["..1970_01_01_00_00_01.000000000_1", "..data", "a"],
        "the old files are removed"
    );
    for bad in ["../x", "/x", "..x", ""] {
        assert!(write(volume, &payload(&[(bad, "")]), None, at(4)).is_err(), "{bad:?}");
    }
    assert!(write(volume, &payload(&[]), None, at(5)).expect("emptied"));
    assert_eq!(names(volume), ["..1970_01_01_00_00_05.000000000", "..data"]);
}

fn names(folder: &Path) -> Vec<String> {
    let entries =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = entries.collect();
    names.sort();
    names
}

/// What a container does with the volume, given a folder of the host.
type Trick = fn(&Path, &Path);

fn replace(path: PathBuf) -> PathBuf {
    match fs::symlink_metadata(&path) {
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(&path).unwrap(),
        Ok(_) => fs::remove_file(&path).unwrap(),
        Err(_) => {}
    }
    path
}

fn special(path: &Path, kind: FileType, device: u64) {
    mknodat(CWD, replace(path.to_owned()), kind, Mode::from_raw_mode(0o666), device).unwrap();
}

const TRICKS: [(&str, Trick); 9] = [
    ("..data leads to a host folder", |volume, host| symlink(host, replace(volume.join("..data"))).unwrap()),
    ("..data leads up", |volume, _| {
        symlink("../../../../../../host", replace(volume.join("..data"))).unwrap()
    }),
    ("..data is the volume", |volume, _| symlink(".", replace(volume.join("..data"))).unwrap()),
    ("..data is a folder", |volume, host| {
        fs::create_dir(replace(volume.join("..data"))).unwrap();
        symlink(host, volume.join("..data/host")).unwrap();
    }),
    ("..data is a pipe", |volume, _| special(&volume.join("..data"), FileType::Fifo, 0)),
    ("the next link is a folder", |volume, host| {
        fs::create_dir(volume.join("..data_tmp")).unwrap();
        symlink(host, volume.join("..data_tmp/host")).unwrap();
    }),
    ("a file is a pipe", |volume, _| special(&volume.join("..data/a"), FileType::Fifo, 0)),
    ("a file is a device without end", |volume, _| {
        if test_support::require_root() {
            special(&volume.join("..data/a"), FileType::CharacterDevice, makedev(1, 5));
        }
    }),
    ("the next files are the host's already", |volume, host| {
        symlink(host.join("file"), replace(volume.join("..data/a"))).unwrap();
        symlink(host, replace(volume.join("..data/in"))).unwrap();
    }),
];

#[tokio::test]
async fn security_41_nothing_that_a_container_left_in_a_volume_is_believed() {
    for (name, trick) in TRICKS {
        let node = Node::new();
        let (volumes, host) = (node.volumes(Vec::new()), node.folder.path().join("host"));
        fs::create_dir(&host).unwrap();
        fs::write(host.join("file"), "2").unwrap();
        let items = json!([{"key": "a", "path": "a"}, {"key": "a", "path": "in/file"}]);
        let pod = pod("p", json!([{"name": "v", "configMap": {"name": "settings", "items": items}}]));
        node.put("configmaps", "default", "settings", json!({"data": {"a": "1"}}));
        let mounted = mount(&volumes, &pod).await.unwrap();
        trick(&mounted.volumes["v"].path, &host);
        for content in ["2", "3"] {
            node.put("configmaps", "default", "settings", json!({"data": {"a": content}}));
            let mounting = tokio::time::timeout(Duration::from_secs(60), mount(&volumes, &pod)).await;
            let mounted = mounting.unwrap_or_else(|_| panic!("{name}: the agent waits")).unwrap();
            for file in ["a", "in/file"] {
                assert_eq!(read(&mounted, "v", file).as_deref(), Some(content), "{name}: {file}");
                let place = fs::canonicalize(mounted.volumes["v"].path.join(file)).unwrap();
                assert!(place.starts_with(node.root()), "{name}: {}", place.display());
            }
        }
        volumes.unmount("uid-p").await.unwrap();
        assert_eq!(
            (names(&host), fs::read_to_string(host.join("file")).unwrap()),
            (vec!["file".into()], "2".into()),
            "{name}"
        );
    }
}

#[tokio::test]
async fn security_43_other_users_see_nothing_of_pods() {
    let node = Node::new();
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

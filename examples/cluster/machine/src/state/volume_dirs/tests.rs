use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use kube_cluster_programs::data_dir::DataDir;
use kube_node::LocalVolumes;
use kube_node::seam::VolumeProvisioner;

use super::*;

const VOLUME: &str = "pvc-0f8fad5b-d9cb-469f-a165-70867728950e";

/// A directory that holds data directories and disks.
struct Host {
    root: PathBuf,
    _dir: tempfile::TempDir,
}

impl Host {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { root: dir.path().canonicalize().unwrap(), _dir: dir }
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    fn run(&self, script: &str) {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&self.root).status().unwrap().success());
    }

    fn start(&self, data_dir: &str, storage: Option<&str>) -> Result<VolumeDirs, Failure> {
        let mut config = MachineConfig::new(self.path(data_dir));
        config.roles.local_storage_path = storage.map(|path| self.path(path));
        fs::create_dir_all(&config.data_dir).unwrap();
        DataDir::inspect(&config.data_dir).unwrap().claim().unwrap();

        let dirs = VolumeDirs::of(&config);
        dirs.prepare().map(|()| dirs)
    }

    /// Leaves the records as a release without a path history does.
    fn start_earlier_release(&self, data_dir: &str) {
        fs::create_dir_all(self.path(data_dir)).unwrap();
        let record = serde_json::json!({"dataDirId": "1", "path": self.path(data_dir), "created": [], "preexisting": []});
        fs::write(self.path(data_dir).join("data-dir.json"), record.to_string()).unwrap();
    }

    fn add_volume(&self, dir: &str) {
        fs::create_dir_all(self.path(dir).join(VOLUME)).unwrap();
    }

    /// Returns the directory from which pods get a volume whose PersistentVolume is in `recorded`.
    async fn resolve(&self, dirs: &VolumeDirs, recorded: &str) -> Option<String> {
        let recorded = self.path(recorded).join(VOLUME);
        let used = LocalVolumes::new(dirs.folders()).resolve(VOLUME, &recorded).await.ok()?;
        Some(used.parent()?.strip_prefix(&self.root).unwrap().display().to_string())
    }
}

#[tokio::test]
async fn volume_follows_moved_or_copied_data_dir() {
    for (is_upgraded, change) in
        [(false, "mv a b"), (false, "cp -a a b"), (true, "mv a b"), (true, "cp -a a b")]
    {
        let host = Host::new();
        if is_upgraded {
            host.start_earlier_release("a");
        }
        host.start("a", None).unwrap();
        host.add_volume("a/volumes");
        host.run(change);

        // The flag names the default directory of the former path.
        for storage in [None, Some("a/volumes")] {
            let dirs = host.start("b", storage).unwrap();
            assert_eq!(dirs.current, host.path("b/volumes"));
            assert_eq!(host.resolve(&dirs, "a/volumes").await.unwrap(), "b/volumes", "{change}");
            assert!(conflicts(&host.path("b")).is_empty());
        }
    }
}

#[tokio::test]
async fn volume_that_earlier_release_has_lost_in_move_is_found() {
    let host = Host::new();
    host.start_earlier_release("b");
    host.add_volume("b/volumes");

    let dirs = host.start("b", None).unwrap();
    assert_eq!(host.resolve(&dirs, "a/volumes").await.unwrap(), "b/volumes");
}

#[tokio::test]
async fn volume_in_copy_of_earlier_release_is_conflict_until_repointed() {
    for (has_run_copy, expected) in [(true, Some("a/volumes")), (false, None)] {
        let host = Host::new();
        host.start_earlier_release("a");
        host.add_volume("a/volumes");
        host.run("cp -a a b");
        if has_run_copy {
            host.start_earlier_release("b");
        }

        host.start("b", None).unwrap();
        let dirs = host.start("b", None).unwrap();
        assert_eq!(host.resolve(&dirs, "a/volumes").await.as_deref(), expected);
        let reported = conflicts(&host.path("b")).concat();
        assert!(reported.contains("/a/volumes/pvc-") && reported.contains("/b/volumes/pvc-"), "{reported}");

        assert_eq!(host.resolve(&dirs, "b/volumes").await.unwrap(), "b/volumes");
        assert!(conflicts(&host.path("b")).is_empty());
    }
}

#[tokio::test]
async fn restored_data_dir_waits_for_own_volume_unless_path_has_no_owner() {
    let host = Host::new();
    host.start("a", None).unwrap();
    host.add_volume("a/volumes");
    host.add_volume("disk");

    let dirs = host.start("restored", None).unwrap();
    assert_eq!(host.resolve(&dirs, "disk").await.unwrap(), "disk");
    assert_eq!(host.resolve(&dirs, "a/volumes").await, None);

    host.add_volume("restored/volumes");
    assert_eq!(host.resolve(&dirs, "a/volumes").await.unwrap(), "restored/volumes");
}

#[tokio::test]
async fn volume_on_missing_disk_is_not_replaced_by_stale_copy() {
    let host = Host::new();
    host.start("a", Some("disk/volumes")).unwrap();
    host.add_volume("a/volumes");
    host.run("rm -r disk");

    let dirs = host.start("a", None).unwrap();
    assert_eq!(host.resolve(&dirs, "disk/volumes").await.unwrap(), "disk/volumes");
}

#[tokio::test]
async fn volume_below_empty_mount_point_is_not_replaced_by_stale_copy() {
    let host = Host::new();
    host.start("a", Some("disk")).unwrap();
    host.add_volume("a/volumes");
    host.run("mv disk unmounted && mkdir disk");

    let dirs = host.start("a", Some("disk")).unwrap();
    assert_eq!(host.resolve(&dirs, "disk").await.unwrap(), "disk");
}

#[tokio::test]
async fn original_takes_its_volume_back_after_its_copy_has_run() {
    let host = Host::new();
    host.start_earlier_release("a");
    host.start("a", None).unwrap();
    host.add_volume("a/volumes");
    host.run("cp -a a b");
    host.start("b", None).unwrap();

    let dirs = host.start("a", None).unwrap();
    assert_eq!(host.resolve(&dirs, "b/volumes").await.unwrap(), "a/volumes");
}

#[tokio::test]
async fn volume_follows_copy_of_data_dir_behind_symlink() {
    let host = Host::new();
    host.run("mkdir a && ln -s a link");
    host.start("link", None).unwrap();
    host.add_volume("a/volumes");
    host.run("cp -a a b");

    let dirs = host.start("b", None).unwrap();
    assert_eq!(host.resolve(&dirs, "link/volumes").await.unwrap(), "b/volumes");
}

#[tokio::test]
async fn local_storage_path_stays_with_original_and_follows_move() {
    let host = Host::new();
    host.start("a", Some("disk")).unwrap();
    host.add_volume("disk");
    host.run("cp -a a copy");

    for other in ["copy", "restored"] {
        let refusal = host.start(other, Some("disk")).unwrap_err().to_string();
        assert!(refusal.contains(&host.path("a").display().to_string()), "{refusal}");
    }

    let dirs = host.start("copy", Some("disk2")).unwrap();
    assert_eq!(host.resolve(&dirs, "disk").await, None);
    host.add_volume("disk2");
    assert_eq!(host.resolve(&dirs, "disk").await.unwrap(), "disk2");

    LocalVolumes::new(dirs.folders()).delete(VOLUME).await.unwrap();
    assert!(host.path("disk").join(VOLUME).exists() && !host.path("disk2").join(VOLUME).exists());

    host.run("mv a moved");
    let dirs = host.start("moved", Some("disk")).unwrap();
    assert_eq!(host.resolve(&dirs, "disk").await.unwrap(), "disk");
}

#[tokio::test]
async fn local_storage_path_that_earlier_release_has_shared_is_reported_and_not_reclaimed() {
    let host = Host::new();
    host.start("a", Some("disk")).unwrap();
    host.add_volume("disk");
    host.run("cp -a a b");
    host.start_earlier_release("b");

    let dirs = host.start("b", Some("disk")).unwrap();
    assert_eq!(host.resolve(&dirs, "disk").await.unwrap(), "disk");
    assert_eq!(shared(&host.path("b")).len(), 1);
    LocalVolumes::new(dirs.folders()).delete(VOLUME).await.unwrap_err();

    host.add_volume("disk2");
    let dirs = host.start("b", Some("disk2")).unwrap();
    assert_eq!(host.resolve(&dirs, "disk").await.unwrap(), "disk2");
    assert!(shared(&host.path("b")).is_empty());
}

#[test]
fn local_storage_paths_are_remembered_and_never_recreated() {
    let host = Host::new();
    for path in ["a", "b"] {
        assert!(host.start("data", Some(path)).unwrap().former.contains(&host.path("data/volumes")));
    }

    host.run("rm -r a");
    assert!(host.start("data", Some("a")).unwrap_err().to_string().contains("mount its disk"));
    assert_eq!(host.start("data", None).unwrap().former, BTreeSet::from([host.path("a"), host.path("b")]));
}

#[test]
fn local_storage_path_cannot_link_into_data_dir() {
    let host = Host::new();
    symlink(host.path("data"), host.path("link")).unwrap();

    host.start("data", Some("link")).unwrap_err();
    assert!(external(&host.path("data")).is_empty());
}
